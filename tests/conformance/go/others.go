package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// Calls that do not concern keys, and sequences of several calls.

// maintains makes a call of the Maintenance service, or one about the server as a whole.
func (a *alike) maintains() {
	switch a.Intn(8) {
	case 0:
		both(a, "defragment", func(ctx context.Context, s *side) (*pb.DefragmentResponse, error) {
			return s.maintenance.Defragment(ctx, &pb.DefragmentRequest{})
		})
	case 1:
		// The hashes differ, because the storage engines do. Only the rest of the response is compared.
		both(a, "hash", func(ctx context.Context, s *side) (*pb.HashResponse, error) {
			answer, err := s.maintenance.Hash(ctx, &pb.HashRequest{})
			if answer != nil {
				answer.Hash = 0
			}
			return answer, err
		})
	case 2:
		itself := a.chance(2)
		both(a, fmt.Sprint("move leader, to itself: ", itself), func(ctx context.Context, s *side) (*pb.MoveLeaderResponse, error) {
			target := uint64(5)
			if itself {
				answer, err := s.maintenance.Status(ctx, &pb.StatusRequest{})
				if err != nil {
					return nil, err
				}
				target = answer.Leader
			}
			return s.maintenance.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: target})
		})
	case 3, 4:
		q := &pb.DowngradeRequest{Action: pb.DowngradeRequest_VALIDATE, Version: string(a.pick("3.6", "3.6.0", "3.6.9", "3.5.0", "3.7.0", "3.8.0", "4.6.0", "", "x", "v3.6"))}
		if a.chance(6) {
			q.Action = pb.DowngradeRequest_CANCEL
		} else if a.chance(4) && !strings.HasPrefix(q.Version, "3.6") {
			// Only quoin refuses a downgrade to a valid version: see docs/reference/etcd/README.md.
			q.Action = pb.DowngradeRequest_ENABLE
		}
		both(a, "downgrade "+describe(q), func(ctx context.Context, s *side) (*pb.DowngradeResponse, error) {
			return s.maintenance.Downgrade(ctx, q)
		})
	case 5:
		name := string(a.pick("", "", "etcdserverpb.KV"))
		both(a, "health of "+name, func(ctx context.Context, s *side) (*healthpb.HealthCheckResponse, error) {
			return s.health.Check(ctx, &healthpb.HealthCheckRequest{Service: name})
		})
	case 6:
		a.managesUsers()
	default:
		if a.chance(4) {
			a.snapshots()
		}
	}
}

// backup contains what must be equal in the backups of both servers.
type backup struct {
	Version string
	Whole   bool
}

// snapshots requests a backup from both servers. Its size must be valid, its checksum correct, and
// the number of remaining bytes must decrease to 0. quoin's backup also contains its revision.
func (a *alike) snapshots() {
	both(a, "snapshot", func(ctx context.Context, s *side) (*backup, error) {
		stream, err := s.maintenance.Snapshot(ctx, &pb.SnapshotRequest{})
		if err != nil {
			return nil, err
		}
		var file []byte
		said := &backup{}
		left := uint64(1 << 62)
		for {
			part, err := stream.Recv()
			if err == io.EOF {
				break
			}
			if err != nil {
				return nil, err
			}
			if part.RemainingBytes > left {
				return nil, fmt.Errorf("%s: %d bytes are left behind %d", s.name, part.RemainingBytes, left)
			}
			left, said.Version = part.RemainingBytes, part.Version
			file = append(file, part.Blob...)
		}
		size := len(file) - sha256.Size
		if size <= 0 || size%512 != 0 || left != 0 {
			return nil, fmt.Errorf("%s: a backup of %d bytes, and %d to come", s.name, size, left)
		}
		sum := sha256.Sum256(file[:size])
		said.Whole = bytes.Equal(sum[:], file[size:])
		// Both formats of docs/reference/formats.md have quoin's header.
		if at := bytes.Index(file, b("quoinsnp")); at >= 0 {
			if revision := int64(binary.LittleEndian.Uint64(file[at+16:])); revision != a.revision {
				return nil, fmt.Errorf("a backup of revision %d at revision %d", revision, a.revision)
			}
		}
		return said, nil
	})
}

// locks acquires a lock or wins an election, and releases it. Sometimes another client waits for
// it.
func (a *alike) locks() {
	if a.alarms > 0 {
		return
	}
	a.episodes++
	first, second := int64(1000+2*a.episodes), int64(1001+2*a.episodes)
	for _, id := range []int64{first, second} {
		a.grant(&pb.LeaseGrantRequest{ID: id, TTL: 5000})
	}
	name := a.pick("lock", "a", "election/x", "\xff")
	if a.chance(2) {
		a.lock(name, first, second)
	} else {
		a.elect(name, first, second)
	}
	for _, id := range []int64{first, second} {
		a.revoke(id)
	}
}

// ask calls the lock or election service through the gateway, because etcd's client does not
// contain their messages. tests/conformance/elections.rs tests the calls over gRPC.
func ask(ctx context.Context, s *side, path string, message map[string]any) (*said, error) {
	return s.post(ctx, "/v3"+path, b(describe(message)))
}

func (a *alike) asks(path string, message map[string]any) (*said, bool) {
	answer, ok := both(a, path+" "+describe(message), func(ctx context.Context, s *side) (*said, error) {
		return ask(ctx, s, path, message)
	})
	if ok {
		a.sawText(answer.Body)
	}
	return answer, ok && answer.Status == 200
}

func (a *alike) lock(name []byte, first, second int64) {
	by := func(lease int64) map[string]any { return map[string]any{"name": name, "lease": lease} }
	held, ok := a.asks("/lock/lock", by(first))
	if !ok {
		return
	}
	var answer struct{ Key []byte }
	check(json.Unmarshal(b(held.Body), &answer))
	key := map[string]any{"key": answer.Key}
	// The holder acquires the lock again.
	a.asks("/lock/lock", by(first))
	if a.chance(2) {
		waits := a.waiting(name, "/lock/lock", by(second))
		a.asks("/lock/unlock", key)
		waits()
	} else {
		a.asks("/lock/unlock", key)
		a.asks("/lock/lock", by(second))
	}
	a.asks("/lock/unlock", key)
	a.asks("/lock/unlock", map[string]any{"key": b("no lock at all")})
	a.asks("/lock/lock", by(999))
}

func (a *alike) elect(name []byte, first, second int64) {
	election := map[string]any{"name": name}
	by := func(lease int64) map[string]any {
		return map[string]any{"name": name, "lease": lease, "value": fmt.Append(nil, lease)}
	}
	a.asks("/election/leader", election)
	won, ok := a.asks("/election/campaign", by(first))
	if !ok {
		return
	}
	var answer struct{ Leader map[string]any }
	check(json.Unmarshal(b(won.Body), &answer))
	leader := map[string]any{"leader": answer.Leader}
	says := map[string]any{"leader": answer.Leader, "value": fmt.Append(nil, a.calls)}
	a.asks("/election/leader", election)
	a.asks("/election/proclaim", says)
	waits := a.waiting(name, "/election/campaign", by(second))
	a.asks("/election/observe", election)
	a.asks("/election/resign", leader)
	waits()
	a.asks("/election/leader", election)
	// These calls name a former leader, or no leader at all.
	a.asks("/election/proclaim", says)
	a.asks("/election/resign", leader)
	a.asks("/election/proclaim", map[string]any{"value": b("x")})
	a.asks("/election/resign", map[string]any{})
}

// waiting begins a call that has to wait on both servers, and returns when both have stored its
// key. This key is the second one under the name, after that of the holder. The returned function
// waits for the responses and compares them.
func (a *alike) waiting(name []byte, path string, message map[string]any) func() {
	ctx, cancel := context.WithTimeout(context.Background(), hurry)
	var answers [2]chan *said
	var errs [2]error
	for n, s := range a.sides {
		answers[n] = make(chan *said, 1)
		go func() {
			var answer *said
			answer, errs[n] = ask(ctx, s, path, message)
			answers[n] <- answer
		}()
	}
	q := &pb.RangeRequest{Key: append(slices.Clone(name), '/'), RangeEnd: append(slices.Clone(name), '0'), CountOnly: true}
	for _, s := range a.sides {
		for {
			answer, err := s.kv.Range(ctx, q)
			if err != nil {
				a.fault("%s: nobody waits for %q: %v", s.name, name, err)
			}
			if answer.Count == 2 {
				a.saw(answer.Header)
				break
			}
			time.Sleep(time.Millisecond)
		}
	}
	return func() {
		defer cancel()
		both(a, "what was waited for: "+path+" "+describe(message), func(_ context.Context, s *side) (*said, error) {
			n := slices.Index(a.sides[:], s)
			return <-answers[n], errs[n]
		})
	}
}

func (a *alike) grant(q *pb.LeaseGrantRequest) {
	both(a, "grant "+describe(q), func(ctx context.Context, s *side) (*pb.LeaseGrantResponse, error) {
		return s.lease.LeaseGrant(ctx, q)
	})
}

func (a *alike) revoke(id int64) {
	both(a, fmt.Sprint("revoke ", id), func(ctx context.Context, s *side) (*pb.LeaseRevokeResponse, error) {
		return s.lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
	})
}

// expires lets several leases expire, which deletes their keys. The order of the leases is not
// specified. So it compares the events of each key in order, and the revisions of all events
// together, but not which key was deleted at which revision. Then it compacts the history up to
// that point, because later reads of it could differ.
func (a *alike) expires() {
	for a.alarms > 0 {
		a.calm()
	}
	a.listen()
	const id = 77
	q := &pb.WatchCreateRequest{Key: b("\x00"), RangeEnd: b("\x00"), WatchId: id, PrevKv: true}
	a.send("watch of what expires", &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: q}})
	a.barrier()
	// All three leases get the shortest time to live. One has no keys.
	leases := map[int64]int64{50: 2, 51: 0, 52: -1}
	for _, lease := range []int64{50, 51, 52} {
		a.grant(&pb.LeaseGrantRequest{ID: lease, TTL: leases[lease]})
	}
	// The server chooses the id.
	both(a, "grant without an id", func(ctx context.Context, s *side) (*pb.LeaseGrantResponse, error) {
		answer, err := s.lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 5000})
		if err != nil || answer.ID <= 0 {
			return answer, err
		}
		_, err = s.lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: answer.ID})
		answer.ID = 1
		return answer, err
	})
	for n := range 2 + a.Intn(6) {
		a.put(&pb.PutRequest{Key: a.pick("a", "ab", "expires/a", "expires/b", "expires/c"), Value: b("x"), Lease: 50 + int64(n%2)})
	}
	a.put(&pb.PutRequest{Key: b("expires/last"), Lease: 50})
	deadline := time.Now().Add(hurry)
	for _, s := range a.sides {
		for _, lease := range []int64{50, 51, 52} {
			for {
				ctx, cancel := context.WithTimeout(context.Background(), hurry)
				answer, err := s.lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lease})
				cancel()
				if err == nil && answer.TTL == -1 {
					break
				}
				if time.Now().After(deadline) {
					a.fault("%s: lease %d does not expire: %v, %v", s.name, lease, answer, err)
				}
				time.Sleep(20 * time.Millisecond)
			}
		}
	}
	a.put(&pb.PutRequest{Key: b("expires/mark")})
	var told [2]string
	for {
		var whole [2]bool
		for n, s := range a.sides {
			told[n], whole[n] = byKey(s.heard.take()[id])
		}
		if whole[0] && whole[1] {
			break
		}
		if time.Now().After(deadline) {
			a.fault("not told of the mark: %v\n%s\n%s", whole, told[0], told[1])
		}
		time.Sleep(5 * time.Millisecond)
	}
	if told[0] != told[1] {
		a.fault("what expired is told in different ways:\netcd:  %s\nquoin: %s", told[0], told[1])
	}
	a.events += strings.Count(told[0], "\n")
	a.compact(&pb.CompactionRequest{Revision: a.revision, Physical: true})
	a.listen()
}

// byKey sorts events by key, removes the revisions of deletes, and appends the revisions of all
// events. It also returns whether the key written last is among them.
func byKey(lines []string) (string, bool) {
	type told struct{ key, line string }
	var all []told
	var revisions []int64
	whole := false
	for _, line := range lines {
		var event mvccpb.Event
		if json.Unmarshal(b(line), &event) != nil || event.Kv == nil {
			continue
		}
		whole = whole || string(event.Kv.Key) == "expires/mark"
		revisions = append(revisions, event.Kv.ModRevision)
		if event.Type == mvccpb.DELETE {
			event.Kv.ModRevision = 0
		}
		all = append(all, told{string(event.Kv.Key), describe(&event)})
	}
	slices.SortStableFunc(all, func(a, b told) int { return strings.Compare(a.key, b.key) })
	slices.Sort(revisions)
	var text strings.Builder
	for _, event := range all {
		fmt.Fprintln(&text, event.line)
	}
	// All deletes of one lease share a revision, so each revision is listed once.
	fmt.Fprintln(&text, slices.Compact(revisions))
	return text.String(), whole
}
