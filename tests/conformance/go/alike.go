package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// Sends the same random histories of calls to two servers, over gRPC and through the JSON gateway.
// Every response, every error and every event must be equal. The histories contain all calls that
// quoin serves, except those that change members or enable authentication. Commands on standard input:
//
//	run N      make N more calls, and print the totals
//	restarted  both servers have been restarted
//
// Deliberate differences are listed in docs/reference/etcd/README.md. The code below removes them before it
// compares; each place names the page.

const hurry = answerIn

// heard contains the messages of a watch stream, by watch.
type heard struct {
	mu       sync.Mutex
	stream   pb.Watch_WatchClient
	cancel   context.CancelFunc
	told     map[int64][]string
	progress int64
	ended    error
}

type side struct {
	name        string
	kv          pb.KVClient
	lease       pb.LeaseClient
	watch       pb.WatchClient
	cluster     pb.ClusterClient
	maintenance pb.MaintenanceClient
	auth        pb.AuthClient
	health      healthpb.HealthClient
	endpoint    string
	heard       *heard
	conn        *grpc.ClientConn
	peerURLs    []string
	// The token of the next calls; empty for none.
	token string
}

type alike struct {
	*random
	accounts
	sides  [2]*side
	calls  int
	events int
	last   []string
	// Whether a compaction may have ended a watch of the streams: etcd then reports no progress any
	// more.
	overtaken bool
	ended     bool
	watches   int
	barriers  int64
	alarms    int
	// The revisions that were compacted since the servers started.
	compacted map[int64]bool
	// The number of locks and elections so far.
	episodes int64
	runs     int
	// The last response or error.
	outcome string
}

func newAlike(source *rand.Rand, etcd, quoin *side) *alike {
	return &alike{random: &random{Rand: source, revision: 1}, compacted: map[int64]bool{}, sides: [2]*side{etcd, quoin},
		accounts: accounts{passwords: map[string]string{}, tokens: map[string][2]string{}}}
}

func newSide(name, endpoint string) *side {
	return sideOn(name, endpoint, quick(endpoint).ActiveConnection())
}

func sideOn(name, endpoint string, conn *grpc.ClientConn) *side {
	return &side{name: name, conn: conn, kv: pb.NewKVClient(conn), lease: pb.NewLeaseClient(conn), watch: pb.NewWatchClient(conn),
		cluster: pb.NewClusterClient(conn), maintenance: pb.NewMaintenanceClient(conn), auth: pb.NewAuthClient(conn),
		health: healthpb.NewHealthClient(conn), endpoint: endpoint}
}

func (a *alike) fault(format string, args ...any) {
	for _, call := range a.last {
		fmt.Fprintln(os.Stderr, "before:", call)
	}
	fault(format, args...)
}

// plain clears the fields of a header that differ between servers, and checks that they were set.
func plain(header *pb.ResponseHeader) {
	if header != nil {
		if header.ClusterId == 0 || header.MemberId == 0 || header.RaftTerm == 0 {
			fault("a header without a cluster, a member or a term: %v", header)
		}
		header.ClusterId, header.MemberId, header.RaftTerm = 0, 0, 0
	}
}

// headerOf returns the header of a response; nil if it has none.
func headerOf(answer any) *pb.ResponseHeader {
	if headed, ok := answer.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		return headed.GetHeader()
	}
	return nil
}

// both makes a call on both servers and compares the responses. It returns true if the call
// succeeded.
func both[T any](a *alike, what string, call func(context.Context, *side) (T, error)) (T, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), hurry)
	defer cancel()
	var answers [2]T
	var texts [2]string
	var all sync.WaitGroup
	for n, s := range a.sides {
		all.Add(1)
		go func() {
			defer all.Done()
			answer, err := call(s.withToken(ctx), s)
			if err != nil {
				refusal := status.Convert(err)
				texts[n] = fmt.Sprintf("%s: %s", refusal.Code(), refusal.Message())
				return
			}
			plain(headerOf(answer))
			text, err := json.Marshal(answer)
			check(err)
			answers[n], texts[n] = answer, string(text)
		}()
	}
	all.Wait()
	a.calls++
	a.outcome = texts[0]
	if texts[0] != texts[1] && !a.isRefusedEarlier(texts[0], texts[1]) {
		a.fault("call %d, %s:\n%s: %s\n%s: %s", a.calls, what, a.sides[0].name, texts[0], a.sides[1].name, texts[1])
	}
	a.last = append(a.last, cut(what+" -> "+texts[0]))
	a.last = a.last[max(0, len(a.last)-12):]
	a.saw(headerOf(answers[0]))
	return answers[0], strings.HasPrefix(texts[0], "{")
}

func cut(text string) string { return text[:min(len(text), 700)] }

func (a *alike) saw(header *pb.ResponseHeader) { a.revision = max(a.revision, header.GetRevision()) }

func (a *alike) ranges() {
	q := a.rangeRequest()
	q.KeysOnly = a.chance(8)
	if a.chance(6) {
		// etcd does not specify the order of pairs with equal sort fields. So request all pairs, and
		// compare them in another order.
		q.Limit, q.SortOrder, q.SortTarget = 0, pb.RangeRequest_SortOrder(a.Intn(4)), pb.RangeRequest_SortTarget(a.Intn(6))
	}
	both(a, "range "+describe(q), func(ctx context.Context, s *side) (*pb.RangeResponse, error) {
		answer, err := s.kv.Range(ctx, q)
		normal(q, answer)
		if q.SortTarget != pb.RangeRequest_KEY {
			slices.SortFunc(answer.GetKvs(), func(a, b *mvccpb.KeyValue) int { return strings.Compare(string(a.Key), string(b.Key)) })
		}
		return answer, err
	})
}

// normal clears the leases of pairs without values, which etcd 3.7 omits.
func normal(q *pb.RangeRequest, answer *pb.RangeResponse) {
	for _, kv := range answer.GetKvs() {
		if q.KeysOnly {
			kv.Lease = 0
		}
	}
}

func (a *alike) someLease() int64 {
	if a.chance(3) {
		return int64(a.Intn(6))
	}
	return 0
}

func (a *alike) puts() {
	q := a.putRequest()
	q.Lease = a.someLease()
	q.IgnoreValue = a.chance(8)
	if a.chance(4) {
		q.Key = fmt.Appendf(nil, "k/%03d", a.Intn(400))
	}
	if a.chance(60) {
		q.Value = make([]byte, a.Intn(100000))
	}
	a.put(q)
}

func (a *alike) put(q *pb.PutRequest) {
	both(a, "put "+cut(describe(q)), func(ctx context.Context, s *side) (*pb.PutResponse, error) {
		return s.kv.Put(ctx, q)
	})
}

func (a *alike) deletes() {
	q := a.deleteRequest()
	both(a, "delete "+describe(q), func(ctx context.Context, s *side) (*pb.DeleteRangeResponse, error) {
		return s.kv.DeleteRange(ctx, q)
	})
}

func (a *alike) leased(ops []*pb.RequestOp) {
	for _, op := range ops {
		if put := op.GetRequestPut(); put != nil && a.chance(3) {
			put.Lease = a.someLease()
		}
	}
}

func (a *alike) txns() {
	q := a.txnRequest(2)
	a.leased(q.Success)
	a.leased(q.Failure)
	for _, compare := range q.Compare {
		if compare.Target == pb.Compare_LEASE {
			compare.TargetUnion = &pb.Compare_Lease{Lease: int64(a.Intn(4))}
		}
	}
	a.txn(q)
}

func (a *alike) txn(q *pb.TxnRequest) {
	both(a, "txn "+cut(describe(q)), func(ctx context.Context, s *side) (*pb.TxnResponse, error) {
		return s.kv.Txn(ctx, q)
	})
}

// big causes events that are so large that they are sent in fragments.
func (a *alike) big() {
	value := make([]byte, 700<<10)
	for range 2 {
		a.txn(&pb.TxnRequest{Success: []*pb.RequestOp{opPut(&pb.PutRequest{Key: b("a"), Value: value}), opPut(&pb.PutRequest{Key: b("b"), Value: value})}})
	}
	a.txn(&pb.TxnRequest{Success: []*pb.RequestOp{opPut(&pb.PutRequest{Key: b("a")}), opPut(&pb.PutRequest{Key: b("b")})}})
}

func (a *alike) compacts() {
	// Otherwise the compaction could cancel watches that are up to date at quoin but not yet at etcd.
	a.caughtUp()
	a.compact(&pb.CompactionRequest{Revision: a.revision - int64(a.Intn(60)) + 3, Physical: a.chance(4)})
}

func (a *alike) compact(q *pb.CompactionRequest) {
	_, ok := both(a, "compact "+describe(q), func(ctx context.Context, s *side) (*pb.CompactionResponse, error) {
		return s.kv.Compact(ctx, q)
	})
	if ok {
		a.compacted[q.Revision] = true
	}
}

func (a *alike) leases() {
	id := int64(1 + a.Intn(5))
	switch a.Intn(6) {
	case 0, 1:
		q := &pb.LeaseGrantRequest{ID: id, TTL: []int64{5000, 70000, 9000000000, 9000000001}[a.Intn(4)]}
		a.grant(q)
	case 2:
		a.revoke(id)
	case 3:
		q := &pb.LeaseTimeToLiveRequest{ID: id, Keys: a.chance(2)}
		both(a, "left "+describe(q), func(ctx context.Context, s *side) (*pb.LeaseTimeToLiveResponse, error) {
			answer, err := s.lease.LeaseTimeToLive(ctx, q)
			if answer != nil && answer.TTL > 0 {
				// The two calls may fall into different seconds, and etcd restarts leases with their full time.
				answer.TTL = 1
			}
			slices.SortFunc(answer.GetKeys(), func(a, b []byte) int { return strings.Compare(string(a), string(b)) })
			return answer, err
		})
	case 4:
		both(a, "leases", func(ctx context.Context, s *side) (*pb.LeaseLeasesResponse, error) {
			answer, err := s.lease.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
			slices.SortFunc(answer.GetLeases(), func(a, b *pb.LeaseStatus) int { return int(a.ID - b.ID) })
			return answer, err
		})
	default:
		both(a, fmt.Sprint("keep alive ", id), func(ctx context.Context, s *side) (*pb.LeaseKeepAliveResponse, error) {
			stream, err := s.lease.LeaseKeepAlive(ctx)
			if err != nil {
				return nil, err
			}
			if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
				return nil, err
			}
			return stream.Recv()
		})
	}
}

// alarm raises an alarm for the next calls, or disarms one.
func (a *alike) alarm() {
	const member = 7
	q := &pb.AlarmRequest{Action: pb.AlarmRequest_AlarmAction(a.Intn(3)), MemberID: member, Alarm: pb.AlarmType(a.Intn(3))}
	if q.Action != pb.AlarmRequest_GET && q.Alarm == pb.AlarmType_NONE {
		q.Alarm = pb.AlarmType_NOSPACE
	}
	both(a, "alarm "+describe(q), func(ctx context.Context, s *side) (*pb.AlarmResponse, error) {
		answer, err := s.maintenance.Alarm(ctx, q)
		slices.SortFunc(answer.GetAlarms(), func(a, b *pb.AlarmMember) int { return int(a.Alarm - b.Alarm) })
		return answer, err
	})
	if q.Action == pb.AlarmRequest_ACTIVATE {
		a.alarms = 1 + a.Intn(20)
	}
}

// calm disarms the alarms that were raised some calls ago.
func (a *alike) calm() {
	if a.alarms--; a.alarms == 0 {
		for _, kind := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
			q := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: 7, Alarm: kind}
			both(a, "alarm "+describe(q), func(ctx context.Context, s *side) (*pb.AlarmResponse, error) {
				return s.maintenance.Alarm(ctx, q)
			})
		}
	}
}

func (a *alike) member() {
	switch a.Intn(3) {
	case 0:
		linearizable := a.chance(2)
		both(a, "members", func(ctx context.Context, s *side) (*pb.MemberListResponse, error) {
			answer, err := s.cluster.MemberList(ctx, &pb.MemberListRequest{Linearizable: linearizable})
			for _, member := range answer.GetMembers() {
				member.ID, member.ClientURLs, member.PeerURLs = 0, nil, nil
			}
			return answer, err
		})
	case 1:
		both(a, "status", func(ctx context.Context, s *side) (*pb.StatusResponse, error) {
			answer, err := s.maintenance.Status(ctx, &pb.StatusRequest{})
			if answer == nil {
				return nil, err
			}
			// etcd prints alarms with one space or two, depending on the build.
			for n, text := range answer.Errors {
				answer.Errors[n] = strings.Join(strings.Fields(text), " ")
			}
			slices.Sort(answer.Errors)
			return &pb.StatusResponse{Header: answer.Header, Version: answer.Version, Errors: answer.Errors, IsLearner: answer.IsLearner,
				StorageVersion: answer.StorageVersion, DowngradeInfo: answer.DowngradeInfo}, err
		})
	default:
		both(a, "auth", func(ctx context.Context, s *side) (*pb.AuthStatusResponse, error) {
			return s.auth.AuthStatus(ctx, &pb.AuthStatusRequest{})
		})
	}
}

func (a *alike) step() {
	switch n := a.Intn(200); {
	case n < 42:
		a.puts()
	case n < 56:
		a.gateway()
	case n < 59:
		a.maintains()
	case n < 60:
		a.locks()
	case n < 86:
		a.ranges()
	case n < 90:
		a.streams()
	case n < 105:
		a.deletes()
	case n < 150:
		a.txns()
	case n < 170:
		a.leases()
	case n < 185:
		a.watchSomething()
	case n < 190:
		a.compacts()
	case n < 193:
		a.member()
	case n < 194:
		a.hashes()
	case n < 196:
		a.alarm()
	case n < 197 && a.chance(4):
		a.big()
	default:
		a.askProgress()
	}
	a.calm()
}

func (a *alike) run(count int) {
	for until := a.calls + count; a.calls < until; {
		a.step()
	}
	a.same()
	// This takes some seconds, so it does not happen in every run.
	if a.runs%3 == 0 {
		a.expires()
	}
	a.runs++
	q := &pb.RangeRequest{Key: b("\x00"), RangeEnd: b("\x00")}
	both(a, "all", func(ctx context.Context, s *side) (*pb.RangeResponse, error) {
		return s.kv.Range(ctx, q, grpc.MaxCallRecvMsgSize(1<<30))
	})
	fmt.Printf("alike calls=%d events=%d revision=%d\n", a.calls, a.events, a.revision)
}

func beAlike(endpoint, other string, seed int64) {
	a := newAlike(rand.New(rand.NewSource(seed)), newSide("etcd", endpoint), newSide("quoin", other))
	a.listen()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var count int
		if n, _ := fmt.Sscanf(lines.Text(), "run %d", &count); n == 1 {
			a.run(count)
		} else if lines.Text() == "restarted" {
			a.again()
		} else {
			fault("unknown: %s", lines.Text())
		}
	}
}

// again waits until both servers respond after a restart, and opens new watch streams.
func (a *alike) again() {
	deadline := time.Now().Add(hurry)
	for _, s := range a.sides {
		s.heard.cancel()
		for {
			ctx, cancel := context.WithTimeout(context.Background(), hurry)
			_, err := s.kv.Range(ctx, &pb.RangeRequest{Key: b("a")})
			cancel()
			if err == nil {
				break
			}
			if time.Now().After(deadline) {
				fault("%s does not come back: %v", s.name, err)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	a.listen()
	fmt.Println("back")
}

// hashes compares the hashes of the history up to a revision.
func (a *alike) hashes() {
	revision := a.revision - int64(a.Intn(4))
	if a.chance(3) {
		revision = 0
	}
	at := revision
	if at == 0 {
		at = a.revision
	}
	// At compacted revisions the hashes may differ: see docs/reference/etcd/README.md.
	if a.compacted[at] {
		return
	}
	both(a, fmt.Sprint("hash at ", revision), func(ctx context.Context, s *side) (*pb.HashKVResponse, error) {
		return s.maintenance.HashKV(ctx, &pb.HashKVRequest{Revision: revision})
	})
}

// streams requests a range as a stream of messages. The messages may be split anywhere. Merged,
// they must equal the response to the range, and only the last one contains the count.
func (a *alike) streams() {
	q := a.rangeRequest()
	if a.chance(2) {
		q = &pb.RangeRequest{Key: b("k"), RangeEnd: b("l"), Limit: int64(a.Intn(3) * 40), KeysOnly: a.chance(4)}
	}
	q.Serializable = false
	if q.SortOrder == pb.RangeRequest_NONE && a.chance(20) {
		// This is refused, or has the order of the keys.
		q.SortOrder = pb.RangeRequest_DESCEND
	}
	if q.Revision < 0 {
		// etcd reads each message at the revision that is newest at that time: see docs/reference/etcd/README.md.
		q.Revision = 0
	}
	both(a, "stream "+describe(q), func(ctx context.Context, s *side) (*pb.RangeResponse, error) {
		stream, err := s.kv.RangeStream(ctx, q)
		if err != nil {
			return nil, err
		}
		whole := &pb.RangeResponse{}
		for {
			piece, err := stream.Recv()
			if err == io.EOF {
				normal(q, whole)
				return whole, nil
			}
			if err != nil {
				return nil, err
			}
			part := piece.RangeResponse
			if whole.Header != nil {
				return nil, fmt.Errorf("%s told more behind its last piece", s.name)
			}
			if part.Header == nil && (part.Count != 0 || part.More) {
				return nil, fmt.Errorf("%s told a count before its last piece", s.name)
			}
			whole.Kvs = append(whole.Kvs, part.Kvs...)
			whole.Header, whole.Count, whole.More = part.Header, part.Count, part.More
		}
	})
}
