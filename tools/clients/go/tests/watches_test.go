package tests

import (
	"context"
	"encoding/binary"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quoin"
)

const watchers = "etcd_debugging_mvcc_watcher_total"

// compact removes the history from which the existing watches would resume, and returns the revision.
func compact(ctx context.Context, client *clientv3.Client) (revision int64) {
	for range 3 {
		revision = must(client.Put(ctx, "other", "")).Header.Revision
	}
	must(client.Compact(ctx, revision))
	return revision
}

// expectPut checks that a new put is the next response of each watch.
func expectPut(t *testing.T, ctx context.Context, client *clientv3.Client, watches ...clientv3.WatchChan) {
	t.Helper()
	revision := must(client.Put(ctx, "k", "")).Header.Revision
	for _, responses := range watches {
		next := <-responses
		equal(t, next.Err(), nil)
		equal(t, len(next.Events), 1)
		equal(t, next.Events[0].Kv.ModRevision, revision)
	}
}

func TestAQuietWatchSurvivesANewNameOfItsMember(t *testing.T) {
	ctx, s := beginSlow(t), startServer(t)
	p := startProxy(t, s)
	client := connect(t, p.config, quoin.Native)
	changes := watch(t, ctx, client, "k")
	compact(ctx, client)
	client.SetEndpoints(s.address)
	eventually(t, func() bool { return p.open.Load() == 0 })
	expectPut(t, ctx, client, changes)

	// The next move repeats no event, and progress needs no further write.
	var hasMoved atomic.Bool
	p.onReply(func(kind byte, _ []byte, _ net.Conn) bool {
		hasMoved.CompareAndSwap(false, kind == progressReply)
		return true
	})
	client.SetEndpoints(p.config.Endpoints...)
	eventually(t, hasMoved.Load)
	expectPut(t, ctx, client, changes)
}

func TestAWatchWaitsForAPausedMemberIfNoOtherHasItsHistory(t *testing.T) {
	ctx, members := beginSlow(t), startCluster(t, 3, "")
	client := connect(t, configOf(members[0]), quoin.Native)
	changes := watch(t, ctx, client, "k")
	members[0].pause()
	compact(ctx, connect(t, configOf(members[1]), quoin.Native))
	p := startProxy(t, members[1])
	var isRefused atomic.Bool
	p.onReply(func(kind byte, _ []byte, _ net.Conn) bool {
		isRefused.CompareAndSwap(false, kind == cancelledReply || kind == errorReply)
		return true
	})
	client.SetEndpoints(members[0].address, p.config.Endpoints[0])
	eventually(t, isRefused.Load)
	members[0].resume()
	expectPut(t, ctx, client, changes)
}

func TestQuietWatchesLeaveASilentMemberUnnoticed(t *testing.T) {
	ctx, s := beginSlow(t), startServer(t)
	p := startProxy(t, s)
	client := connect(t, enableAuth(t, ctx, s, p.config), quoin.Native)
	dropped, drop := context.WithCancel(ctx)
	defer drop()
	watches := []clientv3.WatchChan{watch(t, ctx, client, "k"), watch(t, ctx, client, "k", clientv3.WithPrefix())}
	watch(t, dropped, client, "k")
	compacted := compact(ctx, client)
	var isSilent atomic.Bool
	p.onReply(func(kind byte, frame []byte, _ net.Conn) bool {
		const revisionAt = 36
		if isSilent.Load() {
			<-ctx.Done()
		} else if kind == progressReply && int64(binary.LittleEndian.Uint64(frame[revisionAt:])) >= compacted {
			isSilent.Store(true)
		}
		return true
	})
	eventually(t, isSilent.Load)
	client.SetEndpoints(slices.Concat(p.config.Endpoints, []string{s.address})...)
	// These two requests go to the silent connection.
	drop()
	watches = append(watches, watch(t, ctx, client, "k"))
	expectPut(t, ctx, client, watches...)
	eventually(t, func() bool { return s.metric(watchers) == len(watches) })
}

func TestAWatchThatKeepsUpGetsOneResponseForEachRevision(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	client := connect(t, configOf(s), quoin.Native)
	var watches []clientv3.WatchChan
	for range 2 {
		watches = append(watches, watch(t, ctx, client, "k", clientv3.WithPrefix(), clientv3.WithFragment(), clientv3.WithPrevKV()))
	}
	var writers sync.WaitGroup
	for n := range 200 {
		// With their previous values, some revisions need fragments.
		value := strings.Repeat("v", n/190*700_000)
		writers.Go(func() { must(client.Txn(ctx).Then(clientv3.OpPut("k1", value), clientv3.OpPut("k2", value)).Commit()) })
	}
	writers.Wait()
	for _, responses := range watches {
		for n := range int64(200) {
			next := <-responses
			equal(t, len(next.Events), 2)
			equal(t, next.Header.Revision, n+2)
			equal(t, next.Events[1].Kv.ModRevision, n+2)
		}
	}
}

// clientv3 would close the channel without an error, unless the server gives a compact revision.
func TestAWatchReportsARevisionThatIsTooLarge(t *testing.T) {
	ctx, s := beginSlow(t), startServer(t)
	native, usual := connect(t, configOf(s), quoin.Native), must(clientv3.New(configOf(s)))
	defer usual.Close()
	value := strings.Repeat("v", 1_500_000)
	for n := range 180 {
		must(native.Put(ctx, "k"+strconv.Itoa(n), value))
	}
	deleted := must(native.Delete(ctx, "k", clientv3.WithPrefix())).Header.Revision
	for _, client := range []*clientv3.Client{native, usual} {
		last := <-client.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(deleted))
		equal(t, last.Err() != nil, true)
		equal(t, last.CompactRevision, deleted+1)
	}
}
