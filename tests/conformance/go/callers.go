package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

// The comparison of alike.go with authentication enabled. Each call is made as root, as a user with
// random roles, without a token, or with a wrong one. The commands are the same.

// verdicts counts the calls of users other than root that name keys.
type verdicts struct{ served, denied int }

// withToken returns a context whose calls have the current token, if there is one.
func (s *side) withToken(ctx context.Context) context.Context {
	if s.token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "token", s.token)
}

// actAs sets the token for each server, and returns a function that restores the previous ones.
func (a *alike) actAs(tokens [2]string) func() {
	before := [2]string{a.sides[0].token, a.sides[1].token}
	a.sides[0].token, a.sides[1].token = tokens[0], tokens[1]
	return func() { a.actAs(before) }
}

func (a *alike) isAnonymous() bool { return a.enabled && a.sides[0].token == "" }

// chooseCaller sets the tokens of the next calls, and returns whether they belong to a user other
// than root.
func (a *alike) chooseCaller(rootPercent int) bool {
	name, wrong := "root", string(a.pick("wrong", "abcdefghijklmnop.1", "Bearer x"))
	if a.Intn(100) >= rootPercent {
		name = a.userName()
	}
	if name == "root" {
		a.actAs(a.tokens[name])
	} else if password, ok := a.passwords[name]; ok && !a.chance(8) {
		if a.tokens[name][0] == "" || a.chance(8) {
			a.logIn(name, password)
		}
		a.actAs(a.tokens[name])
	} else if a.chance(2) {
		name = "no token"
		a.actAs([2]string{})
	} else {
		name = "a wrong token"
		a.actAs([2]string{wrong, wrong})
	}
	a.last = append(a.last, "as "+name)
	if tokens := a.tokens[name]; tokens[0] != "" && a.chance(10) {
		a.actAs([2]string{"Bearer " + tokens[0], "Bearer " + tokens[1]})
	}
	return a.enabled && name != "root" && a.tokens[name][0] != ""
}

// isRefusedEarlier returns whether both servers have refused a call, quoin for its caller and etcd
// for another reason that it checks first: see docs/reference/etcd/README.md.
func (a *alike) isRefusedEarlier(theirs, ours string) bool {
	has := func(text string, parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
	}
	isRoot := a.sides[0].token != "" && strings.HasSuffix(a.sides[0].token, a.tokens["root"][0])
	return a.enabled && !isRoot && has(ours, "permission denied", "user name is empty", "invalid auth token") &&
		has(theirs, "database space exceeded", "corrupt cluster", "password length exceeds", "RangeStream does not support")
}

// namesKeys returns whether a transaction compares, reads or writes any key.
func namesKeys(q *pb.TxnRequest) bool {
	return len(q.Compare) > 0 || slices.ContainsFunc(slices.Concat(q.Success, q.Failure), func(op *pb.RequestOp) bool {
		return op.GetRequestTxn() == nil || namesKeys(op.GetRequestTxn())
	})
}

func (a *alike) usesKeys() {
	switch n := a.Intn(20); {
	case n < 5:
		q := a.putRequest()
		q.Lease = a.someLease()
		a.invokes("KV/Put", "/kv/put", q, &pb.PutResponse{})
	case n < 8:
		a.invokes("KV/Range", "/kv/range", a.rangeRequest(), &pb.RangeResponse{})
	case n < 9:
		a.streams()
	case n < 11:
		a.invokes("KV/DeleteRange", "/kv/deleterange", a.deleteRequest(), &pb.DeleteRangeResponse{})
	case n < 17:
		q := a.txnRequest(2)
		a.leased(q.Success)
		a.leased(q.Failure)
		// etcd accepts a transaction without keys from anyone: see docs/reference/etcd/README.md.
		if namesKeys(q) || !a.isAnonymous() {
			a.invokes("KV/Txn", "/kv/txn", q, &pb.TxnResponse{})
		}
	default:
		a.watchesOnce()
	}
}

// watchesOnce creates a watch on a new stream. If that succeeds, root puts its first key, and the
// event is compared, too.
func (a *alike) watchesOnce() {
	q := &pb.WatchCreateRequest{Key: a.key(), RangeEnd: a.end(), PrevKv: a.chance(2)}
	puts := len(q.Key) > 0 && a.alarms <= 0
	both(a, "watch "+describe(q), func(ctx context.Context, s *side) (*pb.WatchResponse, error) {
		stream, err := s.watch.Watch(ctx)
		if err != nil {
			return nil, err
		}
		check(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: q}}))
		created, err := stream.Recv()
		if err != nil || created.Canceled || !puts {
			return created, err
		}
		token := a.tokens["root"][slices.Index(a.sides[:], s)]
		if _, err := s.kv.Put(metadata.NewOutgoingContext(ctx, metadata.Pairs("token", token)), &pb.PutRequest{Key: q.Key}); err != nil {
			return nil, err
		}
		return stream.Recv()
	})
}

// locksOnce lets root grant a lease, with which the caller tries a lock or an election. Then another
// caller tries to end it.
func (a *alike) locksOnce() {
	const lease = 1000
	name, restore := a.pick("a", "b", "ba", "c"), a.actAs(a.tokens["root"])
	a.grant(&pb.LeaseGrantRequest{ID: lease, TTL: 5000})
	if a.chance(4) {
		a.put(&pb.PutRequest{Key: a.key(), Lease: lease})
	}
	restore()
	key, request := fmt.Appendf(nil, "%s/%x", name, lease), map[string]any{"name": name, "lease": lease}
	if a.chance(2) {
		a.asks("/lock/lock", request)
		a.chooseCaller(10)
		a.asks("/lock/unlock", map[string]any{"key": key})
	} else {
		leader := map[string]any{"name": name, "key": key, "rev": 1, "lease": lease}
		if won, ok := a.asks("/election/campaign", request); ok {
			var answer struct{ Leader map[string]any }
			check(json.Unmarshal(b(won.Body), &answer))
			leader = answer.Leader
			a.asks("/election/observe", map[string]any{"name": name})
		}
		a.chooseCaller(10)
		a.asks("/election/leader", map[string]any{"name": name})
		a.asks("/election/proclaim", map[string]any{"leader": leader, "value": key})
		a.asks("/election/resign", map[string]any{"leader": leader})
	}
	a.actAs(a.tokens["root"])
	a.revoke(lease)
}

// changesMembers makes a call that even root is refused, so that the clusters stay as they are.
func (a *alike) changesMembers() {
	const unknown = 5
	kind := a.Intn(4)
	both(a, fmt.Sprint("change of members ", kind), func(ctx context.Context, s *side) (any, error) {
		switch kind {
		case 0:
			return s.cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: s.peerURLs, IsLearner: true})
		case 1:
			return s.cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: unknown, PeerURLs: s.peerURLs})
		case 2:
			return s.cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: unknown})
		default:
			return s.cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: unknown})
		}
	})
}

// administers makes a call that needs root, or any user.
func (a *alike) administers() {
	switch n := a.Intn(12); {
	case n < 4:
		a.maintains()
	case n < 6:
		a.member()
	case n < 8:
		a.changesMembers()
	case n < 9:
		a.hashes()
	case n < 10:
		a.compact(&pb.CompactionRequest{Revision: a.revision - int64(a.Intn(60)) + 3})
	default:
		a.alarm()
	}
}

// actAsRoot logs root in if it has no token. Some calls after authentication was disabled, it enables
// it again.
func (a *alike) actAsRoot() {
	if !a.enabled && a.chance(10) {
		a.addUser("root", "one", nil)
		a.grantRole("root", "root")
		a.enable()
	}
	if a.enabled && a.tokens["root"][0] == "" {
		a.logIn("root", a.passwords["root"])
		if a.tokens["root"][0] == "" {
			a.fault("root cannot log in")
		}
	}
	a.actAs(a.tokens["root"])
}

func (a *alike) stepAsSomeone(counted *verdicts) {
	switch n := a.Intn(100); {
	case n < 25:
		a.chooseCaller(75)
		a.managesUsers()
	case n < 75:
		isUser := a.chooseCaller(15)
		a.outcome = ""
		a.usesKeys()
		if isUser && strings.Contains(a.outcome, "permission denied") {
			counted.denied++
		} else if isUser && strings.Contains(a.outcome, "revision") && !strings.Contains(a.outcome, "etcdserver") {
			counted.served++
		}
	case n < 88:
		a.chooseCaller(15)
		a.leases()
	case n < 97:
		a.chooseCaller(25)
		a.administers()
	case a.alarms <= 0:
		a.chooseCaller(15)
		a.locksOnce()
	}
	a.actAsRoot()
	a.calm()
}

// bareSide connects without etcd's client, which would repeat each call that has an invalid token.
func bareSide(name, endpoint string) *side {
	again := grpc.ConnectParams{MinConnectTimeout: hurry, Backoff: backoff.Config{BaseDelay: 10 * time.Millisecond, MaxDelay: 10 * time.Millisecond}}
	s := sideOn(name, endpoint, must(grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(again), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))))
	s.awaitStart()
	s.peerURLs = must(s.cluster.MemberList(context.Background(), &pb.MemberListRequest{})).Members[0].PeerURLs
	return s
}

func (s *side) awaitStart() {
	ctx, cancel := context.WithTimeout(context.Background(), hurry)
	defer cancel()
	for {
		_, err := s.auth.AuthStatus(ctx, &pb.AuthStatusRequest{})
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			fault("%s does not serve: %v", s.name, err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func beAlikeWithUsers(endpoint, other string, seed int64) {
	a := newAlike(rand.New(rand.NewSource(seed)), bareSide("etcd", endpoint), bareSide("quoin", other))
	a.mayEnable, a.ordersEnds = true, true
	var counted verdicts
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var count int
		if n, _ := fmt.Sscanf(lines.Text(), "run %d", &count); n == 1 {
			for until := a.calls + count; a.calls < until; {
				a.stepAsSomeone(&counted)
			}
			a.invokes("KV/Range", "/kv/range", &pb.RangeRequest{Key: b("\x00"), RangeEnd: b("\x00")}, &pb.RangeResponse{})
			fmt.Printf("alike calls=%d changes=%d served=%d denied=%d\n", a.calls, a.changes, counted.served, counted.denied)
		} else if lines.Text() == "restarted" {
			a.sides[0].awaitStart()
			a.sides[1].awaitStart()
			// Only quoin's tokens survive a restart: see docs/reference/etcd/README.md.
			clear(a.tokens)
			a.actAsRoot()
			fmt.Println("back")
		} else {
			fault("unknown: %s", lines.Text())
		}
	}
}
