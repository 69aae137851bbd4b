package wire

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"math/rand"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

const lease = 0x0102030405060708

func golden(t *testing.T) map[string][]byte {
	page, err := os.ReadFile("../../../../../docs/reference/protocol.md")
	if err != nil {
		t.Fatal(err)
	}
	frames := map[string][]byte{}
	for _, block := range regexp.MustCompile("(?s)```golden (\\S+)\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if frames[block[1]], err = hex.DecodeString(regexp.MustCompile(`#.*|\s`).ReplaceAllString(block[2], "")); err != nil {
			t.Fatal(err)
		}
	}
	return frames
}

func b(text string) []byte { return []byte(text) }

func reader(data []byte) *bufio.Reader { return bufio.NewReader(bytes.NewReader(data)) }

func TestRequestsAreTheGoldenFrames(t *testing.T) {
	frames := golden(t)
	put := &pb.PutRequest{Key: b("foo"), Value: b("bar")}
	remove := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: b("foo")}}}
	var floor, ceiling int64 = 0, 100
	for name, message := range map[string]interface{}{
		"add":        Atomic{AddRequest{Key: "n", Delta: 5, Ceiling: &ceiling}},
		"append":     Atomic{AppendRequest{Prefix: "q/", Suffix: "-a", Value: "bar"}},
		"claim":      Atomic{ClaimRequest{Items: "q/", Marks: "m/", Lease: lease, Limit: 32}},
		"claim-wait": Atomic{ClaimWaitRequest{Items: "q/", Marks: "m/", Milliseconds: 30000}},
		"txn-atomic": Atomic{TxnRequest{Success: []interface{}{
			AddRequest{Key: "n", Delta: -1, Floor: &floor}, ClaimRequest{Items: "q/", Marks: "m/", Limit: 1, Deletes: true}}}},
		"negotiate": Features(15), "login-with-token": Token("abc.def"), "put": put,
		"login": Password{"app", "secret"},
		"nonce": Nonce, "session-close": SessionClose,
		"session-long": LongSession{ID: 0x1122334455667788, Oldest: 3, Nonces: []uint64{0x0807060504030201}},
		"trace":        TraceParent{"00-11111111111111111111111111111111-2222222222222222-01", "a=b"},
		"leader":       Leader, "cancel": Cancel, "watch-close": WatchClose, "leases": &pb.LeaseLeasesRequest{},
		"range": &pb.RangeRequest{Key: b("a"), RangeEnd: b("z"), Limit: 10, Revision: 3, MinModRevision: 2,
			SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_MOD, Serializable: true},
		"delete-range": &pb.DeleteRangeRequest{Key: b("a"), RangeEnd: b("b"), PrevKv: true},
		"txn": &pb.TxnRequest{
			Compare: []*pb.Compare{
				{Key: b("foo"), Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: b("bar")}},
				{Key: b("x"), RangeEnd: b("\x00"), Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_ModRevision{ModRevision: 9}},
			},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
			Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{remove}}}}},
		},
		"compact":          &pb.CompactionRequest{Revision: 4, Physical: true},
		"lease-grant":      &pb.LeaseGrantRequest{TTL: 60},
		"lease-revoke":     &pb.LeaseRevokeRequest{ID: lease},
		"lease-keep-alive": &pb.LeaseKeepAliveRequest{ID: lease},
		"watch-create": &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
			Key: b("a"), RangeEnd: b("b"), StartRevision: 3, WatchId: 9, PrevKv: true, Fragment: true}}},
		"watch-cancel":   &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 9}}},
		"watch-progress": &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}},
	} {
		if encoded := NewRequest(message).Seal(le.Uint64(frames[name][12:])); !bytes.Equal(encoded, frames[name]) {
			t.Errorf("%s: % x", name, encoded)
		}
	}
	if id := le.Uint64(frames["session"][12:]); id != Ticket(5, 0) || NumberOf(id+OpenMax) != 5 || OldestOf(Ticket(5, 2)) != 3 {
		t.Errorf("the ticket: %x", Ticket(5, 0))
	}
	ping, flagged := NewRequest(Kind(0x10)), frames["ping-requiring-leader"]
	if ping.RequireLeader(); !bytes.Equal(ping.Seal(le.Uint64(flagged[12:])), flagged) {
		t.Errorf("the flag: % x", ping.bytes)
	}
	if !bytes.Equal(ClientPreamble(), frames["client-preamble"]) {
		t.Errorf("preamble: % x", ClientPreamble())
	}
}

// replies returns what the golden replies mean.
func replies() map[string]interface{} {
	h := &pb.ResponseHeader{ClusterId: 0x0123456789abcdef, MemberId: 0xfedcba9876543210, Revision: 42, RaftTerm: 7}
	nested := &pb.ResponseHeader{Revision: 42}
	kvs := []*mvccpb.KeyValue{{Key: b("foo"), Value: b("bar"), CreateRevision: 2, ModRevision: 5, Version: 3}}
	changed := &mvccpb.KeyValue{Key: b("foo"), Value: b("bar"), CreateRevision: 40, ModRevision: 41, Version: 2}
	features, token, leader := Features(15), Token("abc.def"), LeaderID(h.MemberId)
	session, ready := SessionID(0x1122334455667788), Ready(true)
	item := &mvccpb.KeyValue{Key: b("q/1"), Value: b("bar"), CreateRevision: 2, ModRevision: 5, Version: 3}
	return map[string]interface{}{
		"add-reply":        &Result{Kind: Reply + Add, Header: h, Number: 12, size: 40},
		"out-of-bounds":    &Result{Kind: OutOfBounds, Header: h, Key: b("n"), Number: 98, AboveCeiling: true, size: 50},
		"append-reply":     &Result{Kind: Reply + Append, Header: h, Key: b("q/000000000000002a-a"), size: 60},
		"claim-reply":      &Result{Kind: Reply + Claim, Header: h, Items: []*mvccpb.KeyValue{item}, size: 94},
		"claim-wait-reply": &ready,
		"txn-atomic-reply": &Result{Kind: Reply + Txn, Header: h, Succeeded: true, size: 75, Results: []*Result{
			{Kind: Reply + Add, Header: nested, Number: 11, size: 8}, {Kind: Reply + Claim, Header: nested, size: 8}}},
		"session-reply":   &session,
		"negotiate-reply": &features, "login-reply": &token, "leader-reply": &leader, "going-away": &Unanswered{2, 4},
		"range-reply":         &pb.RangeResponse{Header: h, Kvs: kvs, Count: 7, More: true},
		"put-reply":           &pb.PutResponse{Header: h},
		"put-reply-with-pair": &pb.PutResponse{Header: h, PrevKv: kvs[0]},
		"delete-range-reply":  &pb.DeleteRangeResponse{Header: h, Deleted: 1},
		"txn-reply": &pb.TxnResponse{Header: h, Succeeded: true, Responses: []*pb.ResponseOp{
			{Response: &pb.ResponseOp_ResponsePut{ResponsePut: &pb.PutResponse{Header: nested}}},
			{Response: &pb.ResponseOp_ResponseRange{ResponseRange: &pb.RangeResponse{Header: nested, Kvs: kvs, Count: 7, More: true}}},
		}},
		"compact-reply":            &pb.CompactionResponse{Header: h},
		"lease-grant-reply":        &pb.LeaseGrantResponse{Header: h, ID: lease, TTL: 60},
		"lease-keep-alive-reply":   &pb.LeaseKeepAliveResponse{Header: h, ID: lease, TTL: 60},
		"lease-revoke-reply":       &pb.LeaseRevokeResponse{Header: h},
		"lease-time-to-live-reply": &pb.LeaseTimeToLiveResponse{Header: h, ID: lease, TTL: 45, GrantedTTL: 60, Keys: [][]byte{b("foo"), b("x")}},
		"leases-reply":             &pb.LeaseLeasesResponse{Header: h, Leases: []*pb.LeaseStatus{{ID: lease}, {ID: 1}}},
		"watch-created":            &WatchReply{&pb.WatchResponse{Header: h, Created: true}, []int64{9}},
		"watch-refused": &WatchReply{
			&pb.WatchResponse{Header: h, Created: true, Canceled: true, CancelReason: "mvcc: watcher range is empty"}, []int64{-1}},
		"watch-cancelled":  &WatchReply{&pb.WatchResponse{Header: h, Canceled: true, CompactRevision: 40}, []int64{9}},
		"watch-progressed": &WatchReply{&pb.WatchResponse{Header: h}, []int64{0, 9}},
		"watch-events": &WatchReply{&pb.WatchResponse{Header: h, Events: []*mvccpb.Event{
			{Kv: changed}, {Type: 1, Kv: &mvccpb.KeyValue{Key: b("foo"), ModRevision: 42}, PrevKv: changed}}}, []int64{0, 9}},
	}
}

func emptyLike(message interface{}) interface{} {
	return reflect.New(reflect.TypeOf(message).Elem()).Interface()
}

func frameOf(t *testing.T, data []byte) Frame {
	frame, err := ReadFrame(reader(data))
	if err != nil {
		t.Fatal(err)
	}
	return frame
}

func TestGoldenRepliesAreDecoded(t *testing.T) {
	frames := golden(t)
	for name, expected := range replies() {
		decoded := emptyLike(expected)
		if err := frameOf(t, frames[name]).Decode(decoded); err != nil || !reflect.DeepEqual(decoded, expected) {
			t.Errorf("%s: %v, %v", name, decoded, err)
		}
	}
	for name, expected := range map[string]Refusal{
		"error-reply":        {9, "etcdserver: mvcc: required revision has been compacted"},
		"unknown-kind-reply": {19, "etcdserver: not implemented"},
		"connection-error":   {0x8004, "bad checksum"},
		"auth-error-reply":   {259, "etcdserver: permission denied"},
	} {
		if err := frameOf(t, frames[name]).Decode(&pb.PutResponse{}); err != expected {
			t.Errorf("%s: %v", name, err)
		}
	}
	if p, err := ReadPreamble(reader(frames["server-preamble"])); err != nil || p != (Preamble{2 << 20, 1024, 0xfedcba9876543210}) {
		t.Errorf("preamble: %v, %v", p, err)
	}
}

func allocatedBy(work func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	work()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestChangedBodiesCauseNoPanicAndLittleAllocation(t *testing.T) {
	const rounds = 5000
	frames := golden(t)
	for name, message := range replies() {
		valid, refused, random := frameOf(t, frames[name]), 0, rand.New(rand.NewSource(1))
		allocated := allocatedBy(func() {
			for round := 0; round < rounds; round++ {
				frame := Frame{Kind: valid.Kind, Body: append([]byte(nil), valid.Body...)}
				for n := random.Intn(4); n >= 0; n-- {
					frame.Body[random.Intn(len(frame.Body))] = []byte{0, 0xff, 0x7f, byte(random.Int())}[random.Intn(4)]
				}
				switch cut := random.Intn(len(frame.Body)); random.Intn(8) {
				case 0:
					frame.Body = frame.Body[cut:]
				case 1:
					frame.Body = frame.Body[:cut]
				case 2:
					frame.Kind = Kind(random.Int())
				}
				if frame.Decode(emptyLike(message)) != nil {
					refused++
				}
			}
		})
		if refused < rounds/5 || allocated > rounds*4096 {
			t.Errorf("%s: %d refused, %d bytes allocated", name, refused, allocated)
		}
	}
}

func TestDamagedFramesAreRefused(t *testing.T) {
	valid := golden(t)["range-reply"]
	for at := range valid {
		damaged := append([]byte(nil), valid...)
		// In the length, this bit makes up to 512 MiB.
		damaged[at] ^= 0x20
		var err error
		if allocated := allocatedBy(func() { _, err = ReadFrame(reader(damaged)) }); err == nil || allocated > 2*trustedBytes {
			t.Errorf("byte %d: %v, %d bytes allocated", at, err, allocated)
		}
	}
}

// nestedReply returns a transaction in which each level refers to the next one several times.
func nestedReply(depth, references int) Frame {
	r := &Request{}
	for level := 1; level <= depth; level++ {
		ops := span{start: len(r.bytes)}
		for ; level > 1 && ops.count < references; ops.count++ {
			r.vectors(span{0, ops.start})
			r.bytes = append(r.bytes, byte(Reply+Txn))
		}
		if level == depth {
			r.numbers(0, 0, 0, 0)
		}
		r.vectors(ops)
		r.options(true)
	}
	return Frame{Kind: Reply + Txn, Body: r.bytes}
}

func TestNestingIsBounded(t *testing.T) {
	for shape, expected := range map[[2]int]error{{128, 1}: nil, {129, 1}: ErrMalformed, {100, 2}: ErrMalformed} {
		if err := nestedReply(shape[0], shape[1]).Decode(&pb.TxnResponse{}); err != expected {
			t.Errorf("%v: %v", shape, err)
		}
		if err := nestedReply(shape[0], shape[1]).Decode(&Result{}); err != expected {
			t.Errorf("%v as a Result: %v", shape, err)
		}
	}
}

func TestAtomicRequestsCountTheDepthOfBothKindsOfTransaction(t *testing.T) {
	var op interface{} = &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{}}}
	for depth := 1; depth <= txnDepthMax+2; depth++ {
		if isEncoded := new(Request).Encode(Atomic{op}); isEncoded != (depth <= txnDepthMax) {
			t.Errorf("depth %d: %v", depth, isEncoded)
		}
		op = TxnRequest{Failure: []interface{}{op}}
	}
}
