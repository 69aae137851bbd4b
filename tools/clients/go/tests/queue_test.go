package tests

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quoin"
	"quoin/queue"
)

func openQueue(ctx context.Context, client *clientv3.Client, values ...string) *queue.Queue {
	jobs := must(queue.Open(ctx, client, "jobs", 600))
	for _, value := range values {
		must(jobs.Put(ctx, value))
	}
	return jobs
}

func valuesOf(items []queue.Item) (values []string) {
	for _, item := range items {
		values = append(values, string(item.Value))
	}
	return values
}

func TestAQueueHasTheKeysOfTheRustClient(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	// Rust 0.10.0 has written such keys.
	const old = "32768/0000000000000001/0000000000000001-7b"
	must(client.Put(ctx, "jobs/items/"+old, "old"))
	jobs := openQueue(ctx, client, "new")
	urgent := must(jobs.PutWithPriority(ctx, 9, "urgent"))
	items := must(jobs.Claim(ctx, 10))
	equal(t, valuesOf(items), []string{"urgent", "old", "new"})
	marks := must(client.Get(ctx, "jobs/claims/", clientv3.WithPrefix())).Kvs
	equal(t, string(marks[0].Key), fmt.Sprintf("jobs/claims/00009/%016x", urgent))
	equal(t, string(marks[1].Key), "jobs/claims/"+old)
	equal(t, marks[1].CreateRevision, items[1].Fence)
	equal(t, jobs.Complete(ctx, items...), nil)
	equal(t, countKeys(ctx, client, "jobs/"), 0)
}

func TestOnlyTheLatestClaimCompletesAnItem(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	first, second := openQueue(ctx, client, "a", "b", "c"), openQueue(ctx, client)
	stale := must(first.Claim(ctx, 1))
	equal(t, first.Release(ctx, stale[0]), nil)
	held := must(second.Claim(ctx, 1))
	equal(t, valuesOf(held), []string{"a"})
	equal(t, held[0].Fence > stale[0].Fence, true)
	add := quoin.Add{Key: "n", Delta: 1}
	equal(t, first.Complete(ctx, stale...), queue.ErrClaimLost)
	equal(t, first.Release(ctx, stale[0]), queue.ErrClaimLost)
	equal(t, errorOf(first.CompleteWith(ctx, stale[0], add)), queue.ErrClaimLost)
	equal(t, errorOf(first.CompleteAndClaim(ctx, stale, 1)), queue.ErrClaimLost)

	held = must(second.CompleteAndClaim(ctx, held, 1))
	equal(t, valuesOf(held), []string{"b"})
	equal(t, must(second.CompleteWith(ctx, held[0], add)).Responses[0].Sum, 1)
	equal(t, string(must(first.Take(ctx))), "c")
	equal(t, len(must(first.TryClaim(ctx, 1))), 0)
	equal(t, countKeys(ctx, client, "jobs/"), 0)
}

func TestTheEndOfAHandleEndsItsWaitsAndItsClaims(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	first, second := openQueue(ctx, client, "a"), openQueue(ctx, client)
	must(first.Claim(ctx, 1))
	ended, passed := make(chan error), make(chan []queue.Item)
	go func() { ended <- errorOf(first.Claim(ctx, 1)) }()
	go func() { passed <- must(second.Claim(ctx, 1)) }()
	equal(t, first.Close(ctx), nil)
	<-first.Done()
	equal(t, <-ended, queue.ErrClosed)
	equal(t, valuesOf(<-passed), []string{"a"})

	must(client.Revoke(ctx, must(client.Leases(ctx)).Leases[0].ID))
	equal(t, errorOf(second.Claim(ctx, 1)), queue.ErrClosed)
	equal(t, second.Close(ctx), nil)
}

func TestALostResultHidesNoItemAndEndsNoOtherClaim(t *testing.T) {
	ctx, p := begin(t), startProxy(t, startServer(t))
	client := connect(t, p.config, quoin.Native)
	// A session does not keep a result with this item.
	long := strings.Repeat("v", 300<<10)
	jobs := openQueue(ctx, client, "held", long, long, "completed", long)
	held := must(jobs.Claim(ctx, 1))

	var items []queue.Item
	var taken []byte
	lose := func(reply byte, call func() error) { equal(t, p.loseReply(reply, func() {}, call), nil) }
	lose(claimReply, func() (err error) { items, err = jobs.TryClaim(ctx, 1); return err })
	equal(t, valuesOf(items), []string{long})
	equal(t, jobs.Complete(ctx, items...), nil)
	lose(claimReply, func() (err error) { taken, err = jobs.Take(ctx); return err })
	equal(t, string(taken), long)

	completed := must(jobs.Claim(ctx, 1))
	lose(txnReply, func() (err error) { items, err = jobs.CompleteAndClaim(ctx, completed, 1); return err })
	equal(t, len(items), 0)
	equal(t, countKeys(ctx, client, "jobs/items/"), 2)
	equal(t, countKeys(ctx, client, "jobs/claims/"), 1)
	equal(t, jobs.Complete(ctx, held...), nil)
}

func TestTheItemsOfACancelledClaimAreReleased(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	p, other := startProxy(t, s), openQueue(ctx, connect(t, configOf(s), quoin.Native), "held", "a", "b", "c")
	jobs := openQueue(ctx, connect(t, p.config, quoin.Native))
	held := must(jobs.Claim(ctx, 1))
	hasty, cancel := context.WithCancel(ctx)
	returned := make(chan struct{})
	var foreign []queue.Item
	equal(t, p.loseReply(claimReply, func() {
		foreign = must(other.Claim(ctx, 1))
		cancel()
		<-returned
	}, func() error {
		defer close(returned)
		return errorOf(jobs.Claim(hasty, 2))
	}), context.Canceled)
	equal(t, valuesOf(must(jobs.TryClaim(ctx, 5))), []string{"a", "b"})
	equal(t, jobs.Complete(ctx, held...), nil)
	equal(t, other.Complete(ctx, foreign...), nil)
}

func TestAFullStoreCanBeDrained(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	jobs := openQueue(ctx, client, "a")
	member := must(client.Get(ctx, "a")).Header.MemberId
	raise := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: member, Alarm: pb.AlarmType_NOSPACE}
	must(pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(ctx, raise))
	equal(t, errorOf(jobs.TryClaim(ctx, 1)), rpctypes.ErrNoSpace)
	equal(t, string(must(jobs.Take(ctx))), "a")
	equal(t, countKeys(ctx, client, "jobs/"), 0)
}

func TestEachItemIsCompletedOnceThroughKills(t *testing.T) {
	const total = 300
	ctx, members := beginSlow(t), startCluster(t, 3, "")
	client := connect(t, configOf(members...), quoin.Native)
	working, stop := context.WithCancel(ctx)
	defer stop()
	var consumers sync.WaitGroup
	for range 8 {
		jobs := openQueue(ctx, client)
		consumers.Go(func() {
			for working.Err() == nil {
				items, err := jobs.Claim(working, 1)
				if err == nil {
					_, err = jobs.CompleteWith(ctx, items[0], quoin.Add{Key: "done/" + string(items[0].Value), Delta: 1})
				}
				if err != nil && working.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	producer := openQueue(ctx, client)
	for i := range total {
		must(producer.Put(ctx, strconv.Itoa(i)))
		if i%100 == 50 {
			victim := members[i/100]
			victim.stop(syscall.SIGKILL)
			victim.start()
			victim.awaitHealth()
		}
	}
	eventually(t, func() bool { return t.Failed() || countKeys(ctx, client, "jobs/") == 0 })
	stop()
	consumers.Wait()
	done := must(client.Get(ctx, "done/", clientv3.WithPrefix())).Kvs
	equal(t, len(done), total)
	for _, kv := range done {
		equal(t, string(kv.Value), "1")
	}
}
