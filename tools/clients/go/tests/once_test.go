package tests

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quoin"
)

// increment counts in the version of a key, and returns the count that the write itself has seen.
func increment(ctx context.Context, client *clientv3.Client, writer int) (count, revision int64) {
	if writer%2 == 0 {
		put := must(client.Put(ctx, "count", "", clientv3.WithPrevKV()))
		return put.PrevKv.Version + 1, put.Header.Revision
	}
	read := clientv3.OpGet("count")
	if writer%8 == 1 {
		read = clientv3.OpGet("count", clientv3.WithPrefix())
	}
	txn := must(client.Txn(ctx).Then(clientv3.OpPut("count", ""), read).Commit())
	return txn.Responses[1].GetResponseRange().Kvs[0].Version, txn.Header.Revision
}

// countThrough lets 32 writers and two readers work before, during and after a fault. No call may fail.
func countThrough(t *testing.T, ctx context.Context, client *clientv3.Client, name string, fault func()) {
	must(client.Delete(ctx, "count"))
	first := must(client.Put(ctx, "count", "")).Header.Revision
	var (
		isOver  atomic.Bool
		callers sync.WaitGroup
		calls   [34]atomic.Int64
		counts  [32][]int64
		longest [32]time.Duration
	)
	for i := range calls {
		callers.Go(func() {
			for ; !isOver.Load(); calls[i].Add(1) {
				if read := clientv3.OpGet("count"); i >= len(counts) {
					must(client.Do(ctx, []clientv3.Op{read, clientv3.OpTxn(nil, []clientv3.Op{read}, nil)}[i%2]))
					continue
				}
				began := time.Now()
				count, revision := increment(ctx, client, i)
				if count != revision-first+1 {
					t.Errorf("%s: the count %d does not belong to revision %d", name, count, revision)
				}
				counts[i], longest[i] = append(counts[i], count), max(longest[i], time.Since(began))
			}
		})
	}
	awaitAll := func() {
		for i := range calls {
			before := calls[i].Load()
			eventually(t, func() bool { return calls[i].Load() > before })
		}
	}
	awaitAll()
	fault()
	awaitAll()
	isOver.Store(true)
	callers.Wait()
	all := slices.Sorted(slices.Values(slices.Concat(counts[:]...)))
	for i, count := range all {
		equal(t, count, int64(i+2))
	}
	equal(t, must(client.Get(ctx, "count")).Kvs[0].Version, int64(len(all)+1))
	t.Logf("%s: %d writes; the longest took %v", name, len(all), slices.Max(longest[:]))
}

func restart(members ...*server) {
	for _, s := range members {
		s.stop(syscall.SIGKILL)
	}
	for _, s := range members {
		s.start()
	}
}

func TestNoFaultOfAClusterFailsOrDoublesAWrite(t *testing.T) {
	ctx, members := beginSlow(t), startCluster(t, 3, "")
	client := connect(t, configOf(members...), quoin.Native)
	leader := memberWith(t, members, "etcd_server_is_leader")
	countThrough(t, ctx, client, "the leader is killed", func() { leader.stop(syscall.SIGKILL) })
	leader.start()
	leader.awaitHealth()
	leader = memberWith(t, members, "etcd_server_is_leader")
	countThrough(t, ctx, client, "the leader freezes", leader.pause)
	countThrough(t, ctx, client, "it wakes up with old writes", leader.resume)
	countThrough(t, ctx, client, "all are killed", func() { restart(members...) })
	countThrough(t, ctx, client, "each restarts in turn", func() {
		for _, s := range members {
			s.awaitHealth()
			s.stop(syscall.SIGTERM)
			s.start()
			s.awaitHealth()
		}
	})
}

func enableAuth(t *testing.T, ctx context.Context, s *server, config clientv3.Config) clientv3.Config {
	client := connect(t, configOf(s), quoin.Native)
	must(client.UserAdd(ctx, "root", "secret"))
	must(client.RoleAdd(ctx, "root"))
	must(client.UserGrantRole(ctx, "root", "root"))
	must(client.AuthEnable(ctx))
	config.Username, config.Password = "root", "secret"
	return config
}

func TestARestartOfTheOnlyServerFailsAndDoublesNoWrite(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	client := connect(t, configOf(s), quoin.Native)
	countThrough(t, ctx, client, "the server is killed", func() { restart(s) })
	equal(t, s.grpcMessages(), 0)
}

func TestWritesHappenOnceAlthoughTokensBecomeInvalid(t *testing.T) {
	ctx, s := beginSlow(t), startServer(t)
	p := startProxy(t, s)
	client := connect(t, enableAuth(t, ctx, s, p.config), quoin.Native)
	invalidate := func() { must(client.UserChangePassword(ctx, "root", "secret")) }
	equal(t, p.loseReply(putReply, invalidate, func() error { return errorOf(client.Put(ctx, "k", "")) }), nil)
	equal(t, must(client.Get(ctx, "k")).Kvs[0].Version, 1)
	countThrough(t, ctx, client, "the token ends", invalidate)
	countThrough(t, ctx, client, "the token and the server end", func() { invalidate(); restart(s) })
}

func TestLostRepliesAreRepeatedUnlessTheyAreLong(t *testing.T) {
	ctx, p := begin(t), startProxy(t, startServer(t))
	client := connect(t, p.config, quoin.Native)
	var lease clientv3.LeaseID
	p.loseReply(grantReply, func() {}, func() error { lease = must(client.Grant(ctx, 600)).ID; return nil })
	equal(t, must(client.Leases(ctx)).Leases, []clientv3.LeaseStatus{{ID: lease}})
	equal(t, p.loseReply(revokeReply, func() {}, func() error { return errorOf(client.Revoke(ctx, lease)) }), nil)

	must(client.Put(ctx, "k", strings.Repeat("v", 300<<10)))
	err := p.loseReply(putReply, func() {}, func() error { return errorOf(client.Put(ctx, "k", "", clientv3.WithPrevKV())) })
	equal(t, rpctypes.ErrorDesc(err), "etcdserver: response is too large")
	equal(t, must(client.Get(ctx, "k")).Kvs[0].Version, 2)
}

func TestAWipedServerGivesAnUnknownOutcome(t *testing.T) {
	ctx, s := beginSlow(t), startServer(t)
	p := startProxy(t, s)
	client := connect(t, p.config, quoin.Native)
	wipe := func() {
		s.stop(syscall.SIGKILL)
		equal(t, os.RemoveAll(s.flags[slices.Index(s.flags, "--data-dir")+1]), nil)
		s.start()
	}
	equal(t, status.Code(p.loseReply(putReply, wipe, func() error { return errorOf(client.Put(ctx, "k", "")) })), codes.Unavailable)
	equal(t, must(client.Get(ctx, "k")).Count, 0)
	equal(t, status.Code(p.loseReply(grantReply, wipe, func() error { return errorOf(client.Grant(ctx, 600)) })), codes.Unknown)
	equal(t, len(must(client.Leases(ctx)).Leases), 0)
	equal(t, must(client.Put(ctx, "k", "")).Header.Revision, 2)
}

func TestWithoutSessionsAWriteWithoutAReplyIsNotRepeated(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	for i, lacking := range []func(*proxy) *atomic.Bool{
		func(p *proxy) *atomic.Bool { return &p.hidesSessions }, func(p *proxy) *atomic.Bool { return &p.refusesSessions },
	} {
		p := startProxy(t, s)
		lacking(p).Store(true)
		client := connect(t, p.config, quoin.Native)
		err := p.loseReply(putReply, func() {}, func() error { return errorOf(client.Put(ctx, "k", "")) })
		equal(t, status.Code(err), codes.Unavailable)
		equal(t, must(client.Get(ctx, "k")).Kvs[0].Version, int64(i+1))
	}
}

func TestRefusedAndAbandonedWritesHinderNoOthers(t *testing.T) {
	ctx, s := beginSlow(t), startServer(t)
	client := connect(t, configOf(s), quoin.Native)
	var callers sync.WaitGroup
	for i := range 32 {
		callers.Go(func() {
			for n := range 20 {
				hasty, cancel := context.WithTimeout(ctx, time.Duration(i*n)*20*time.Microsecond)
				if _, err := client.Put(hasty, fmt.Sprint("hasty/", i, "/", n), ""); err != nil && err != context.DeadlineExceeded {
					t.Error(err)
				}
				cancel()
				if _, err := client.Put(ctx, "", ""); err != rpctypes.ErrEmptyKey {
					t.Error(err)
				}
				must(client.Put(ctx, "k", strconv.Itoa(i)))
			}
		})
	}
	callers.Wait()
	equal(t, must(client.Get(ctx, "k")).Kvs[0].Version, 32*20)
	for _, kv := range must(client.Get(ctx, "hasty/", clientv3.WithPrefix())).Kvs {
		equal(t, kv.Version, 1)
	}

	s.stop(syscall.SIGKILL)
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	equal(t, errorOf(client.Put(short, "late", "")), context.DeadlineExceeded)
	s.start()
	equal(t, must(client.Delete(ctx, "late")).Deleted, 0)
}
