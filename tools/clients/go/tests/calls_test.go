package tests

import (
	"context"
	"fmt"
	"math"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/namespace"
	"google.golang.org/grpc"

	"quoin"
)

func errorOf[T any](_ T, err error) error { return err }

// watch returns a watch that the server has created.
func watch(t *testing.T, ctx context.Context, w clientv3.Watcher, key string, options ...clientv3.OpOption) clientv3.WatchChan {
	t.Helper()
	responses := w.Watch(ctx, key, append(options, clientv3.WithCreatedNotify())...)
	first := <-responses
	equal(t, first.Err(), nil)
	equal(t, first.Created, true)
	return responses
}

// useEverything makes each kind of call that has a native form.
func useEverything(t *testing.T, ctx context.Context, client *clientv3.Client) {
	t.Helper()
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	changes := watch(t, ctx, client, "a")
	session := must(concurrency.NewSession(client))
	equal(t, concurrency.NewMutex(session, "lock").Lock(ctx), nil)
	revision := must(client.Put(ctx, "a", "1", clientv3.WithLease(session.Lease()))).Header.Revision
	equal(t, (<-changes).Events[0].Kv.ModRevision, revision)
	equal(t, string(must(client.Get(ctx, "a")).Kvs[0].Value), "1")
	equal(t, must(client.KeepAliveOnce(ctx, session.Lease())).TTL, 60)
	equal(t, len(must(client.TimeToLive(ctx, session.Lease(), clientv3.WithAttachedKeys())).Keys), 2)
	equal(t, must(client.Leases(ctx)).Leases, []clientv3.LeaseStatus{{ID: session.Lease()}})
	equal(t, must(client.Delete(ctx, "a")).Deleted, 1)
	must(client.Compact(ctx, revision))
	equal(t, session.Close(), nil)
}

func TestKeysWatchesAndLeasesAvoidGRPC(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	client := connect(t, configOf(s), quoin.Native)
	useEverything(t, ctx, client)
	equal(t, len(must(client.MemberList(ctx)).Members), 1)
	eventually(t, func() bool { return s.metric("grpc_server_msg_received_total") > 0 })
	equal(t, s.grpcMessages(), 0)
	eventually(t, func() bool { return s.metric("etcd_debugging_mvcc_watch_stream_total") == 0 })
}

func TestMoreCallersThanAConnectionTakesGetTheirOwnReplies(t *testing.T) {
	ctx, s := begin(t), startServer(t, "--election-timeout=30000")
	client := connect(t, configOf(s), quoin.Native)
	var callers sync.WaitGroup
	for i := range 5000 {
		callers.Go(func() {
			key := strconv.Itoa(i)
			hasty, cancel := context.WithTimeout(ctx, time.Duration(i)*time.Microsecond)
			defer cancel()
			if _, err := client.Get(hasty, "other"); err != nil && err != context.DeadlineExceeded {
				t.Error(err)
			}
			revision := must(client.Put(ctx, key, key)).Header.Revision
			if kv := must(client.Get(ctx, key)).Kvs[0]; string(kv.Value) != key || kv.ModRevision != revision || kv.Version != 1 {
				t.Errorf("%s at %d: %v", key, revision, kv)
			}
		})
	}
	callers.Wait()
}

func TestLimitsAndOddRequestsGiveTheResultsOfGRPC(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	config := configOf(s)
	config.MaxCallSendMsgSize, config.MaxCallRecvMsgSize = 3<<20, 8<<20
	native, usual := connect(t, config, quoin.Native), must(clientv3.New(config))
	equal(t, quoin.ProtocolOf(usual), quoin.GRPC)
	for i := range 9 {
		must(native.Put(ctx, strconv.Itoa(i), strings.Repeat("v", 1<<20)))
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	results := func(c *clientv3.Client) string {
		raw := pb.NewKVClient(c.ActiveConnection())
		return fmt.Sprintln(
			errorOf(c.Put(ctx, "k", strings.Repeat("v", 1600<<10))), errorOf(c.Put(ctx, "k", strings.Repeat("v", 2500<<10))),
			errorOf(c.Put(ctx, "k", strings.Repeat("v", 4<<20))), errorOf(c.Get(ctx, "0", clientv3.WithFromKey())),
			len(must(c.Get(ctx, "2", clientv3.WithFromKey())).Kvs),
			len(must(c.Get(ctx, "2", clientv3.WithFromKey(), clientv3.WithLimit(math.MinInt64))).Kvs),
			errorOf(raw.Range(ctx, &pb.RangeRequest{Key: []byte("k"), SortOrder: 256})),
			errorOf(raw.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{}}})),
			errorOf(raw.Put(ctx, &pb.PutRequest{})), errorOf(c.Put(ended, "k", "")),
			c.Close(), errorOf(c.Put(ctx, "k", "")))
	}
	if got, want := results(native), results(usual); got != want {
		t.Errorf("got  %swant %s", got, want)
	}
}

func TestASlowListDelaysNoOtherCallAndEndsWithItsCaller(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	p := startProxy(t, s)
	client := connect(t, p.config, quoin.Native)
	must(client.Put(ctx, "long/1", strings.Repeat("v", 1<<20)))
	var transfers atomic.Int64
	p.onReply(func(_ byte, frame []byte, to net.Conn) bool {
		if len(frame) < 1<<20 {
			return true
		}
		transfers.Add(1)
		defer transfers.Add(-1)
		for ; errorOf(to.Write(frame[:20])) == nil; frame = frame[20:] {
			time.Sleep(10 * time.Millisecond)
		}
		return false
	})
	list := clientv3.OpGet("long/", clientv3.WithPrefix())
	for _, op := range []clientv3.Op{list, clientv3.OpTxn(nil, []clientv3.Op{list}, nil),
		clientv3.OpDelete("long/", clientv3.WithPrefix(), clientv3.WithPrevKV())} {
		listing, cancel := context.WithCancel(ctx)
		go client.Do(listing, op)
		eventually(t, func() bool { return transfers.Load() > 0 })
		equal(t, errorOf(client.Put(ctx, "k", "")), nil)
		equal(t, must(client.Get(ctx, "k", clientv3.WithPrefix())).Count, 1)
		cancel()
		eventually(t, func() bool { return transfers.Load() == 0 })
	}
	equal(t, s.grpcMessages(), 0)
}

func TestDeadlinesAndCloseEndCallsToAPausedServer(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	p := startProxy(t, s)
	client := connect(t, p.config, quoin.Native)
	useEverything(t, ctx, client)
	s.pause()
	waiting := make(chan error)
	go func() { waiting <- errorOf(client.Put(ctx, "k", "")) }()
	// These fill the socket, too.
	for range 30 {
		short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
		equal(t, errorOf(client.Put(short, "k", strings.Repeat("v", 1<<20))), context.DeadlineExceeded)
		cancel()
	}
	client.Close()
	equal(t, clientv3.IsConnCanceled(<-waiting), true)
	s.resume()
	eventually(t, func() bool { return p.open.Load() == 0 })
}

func TestWatchesOfOneStreamGetWholeRevisionsOfTheirOwn(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	client := connect(t, configOf(s), quoin.Native)
	for i := range 8 {
		must(client.Put(ctx, "n/"+strconv.Itoa(i), strings.Repeat("v", 1<<20)))
	}
	// A namespace cuts its prefix off the events that it receives.
	var watches []clientv3.WatchChan
	for range 3 {
		watches = append(watches, watch(t, ctx, namespace.NewWatcher(client.Watcher, "n/"), "",
			clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithFragment()))
	}
	must(client.Delete(ctx, "n/", clientv3.WithPrefix()))
	for _, responses := range watches {
		keys := ""
		for _, event := range (<-responses).Events {
			keys += string(event.Kv.Key)
		}
		equal(t, keys, "01234567")
	}
}

func TestAStreamWithoutFragmentsGetsALargeRevisionInOneMessage(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	client := connect(t, configOf(s), quoin.Native)
	for i := range 8 {
		must(client.Put(ctx, "n/"+strconv.Itoa(i), strings.Repeat("v", 1<<20)))
	}
	stream := must(pb.NewWatchClient(client.ActiveConnection()).Watch(ctx, grpc.MaxCallRecvMsgSize(16<<20)))
	create := &pb.WatchCreateRequest{Key: []byte("n/"), RangeEnd: []byte("n0"), PrevKv: true}
	equal(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}), nil)
	equal(t, must(stream.Recv()).Created, true)
	must(client.Delete(ctx, "n/", clientv3.WithPrefix()))
	response := must(stream.Recv())
	equal(t, len(response.Events), 8)
	equal(t, response.Fragment, false)
}

func TestWhatRequiresALeaderEndsWithoutOne(t *testing.T) {
	ctx, members := begin(t), startCluster(t, 2, "")
	client, required := connect(t, configOf(members[0]), quoin.Native), clientv3.WithRequireLeader(ctx)
	strict, lenient := watch(t, required, client, "k"), watch(t, ctx, client, "k")
	renewals := must(client.KeepAlive(required, must(client.Grant(ctx, 6000)).ID))
	<-renewals
	members[1].stop(syscall.SIGKILL)
	// This one is sent before the member misses its leader.
	equal(t, errorOf(client.Put(required, "other", "")) != nil, true)
	equal(t, ctx.Err(), nil)
	last := <-strict
	equal(t, last.Err(), rpctypes.ErrNoLeader)
	for range renewals {
	}
	equal(t, errorOf(client.Put(required, "k", "")), rpctypes.ErrNoLeader)
	members[1].start()
	eventually(t, func() bool { return errorOf(client.Put(ctx, "k", "back")) == nil })
	equal(t, string((<-lenient).Events[0].Kv.Value), "back")
	equal(t, members[0].grpcMessages(), 0)
}
