// Package queue passes items from any number of producers to any number of consumers. It uses the same keys
// as the queues of the Rust and Python clients: items below NAME/items/, and their marks below NAME/claims/.
//
// A consumer claims an item, and then completes or releases it. If the consumer dies, its lease expires, and
// another consumer gets the item. So an item is delivered at least once, and completed at most once.
//
// All calls have the requirements and the errors of quoin.Do.
package queue

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quoin"
)

// DefaultPriority is the priority that Put uses.
const DefaultPriority = 0x8000

// A consumer claims again after this time. That frees its place on the connection for other waits, and finds
// the items that a member which is behind has not seen.
const waitMax = 10 * time.Second

var (
	// ErrClosed means that a handle is closed or has lost its lease. Its items are delivered again.
	ErrClosed = errors.New("quoin: the queue's handle is closed or has lost its lease; open another one")
	// ErrClaimLost means that an item's mark is gone, so that another consumer may have the item. The call has
	// written nothing.
	ErrClaimLost = errors.New("quoin: the claim of an item is lost or has already ended; stop working on the item")
)

// Queue is a handle of a queue, with a lease for its claims. Goroutines may share it, but it sends one claim
// at a time, so consumers are fastest with a handle each.
type Queue struct {
	client       *clientv3.Client
	items, marks string
	lease        clientv3.LeaseID
	ttl          time.Duration
	// open ends with the renewals of the lease.
	open         context.Context
	stopRenewals context.CancelFunc

	// claiming holds a value from the start of a claim until a caller has its items, or they are released.
	claiming chan struct{}
	// The revision of the last claim whose items a caller has. Only the holder of claiming uses it.
	delivered int64
}

// Item is a claimed item.
type Item struct {
	Value []byte
	// Fence grows from claim to claim. If two consumers work on one item because the first has lost its claim,
	// the second has the larger fence.
	Fence int64

	key, mark string
}

// Open returns a handle of the queue with this name. If the process dies, its items are delivered again after
// ttl seconds. The context applies only to this call.
func Open(ctx context.Context, client *clientv3.Client, name string, ttl int64) (*Queue, error) {
	lease, err := client.Grant(ctx, ttl)
	if err != nil {
		return nil, err
	}
	open, stopRenewals := context.WithCancel(context.Background())
	renewals, err := client.KeepAlive(open, lease.ID)
	if err != nil {
		stopRenewals()
		return nil, err
	}
	go func() {
		for range renewals {
		}
		stopRenewals()
	}()
	return &Queue{
		client: client, items: name + "/items/", marks: name + "/claims/",
		lease: lease.ID, ttl: time.Duration(lease.TTL) * time.Second,
		open: open, stopRenewals: stopRenewals, claiming: make(chan struct{}, 1),
	}, nil
}

// Close ends the handle and its waiting calls. The items that it has claimed are delivered again: at once, or
// after the TTL if Close fails.
func (q *Queue) Close(ctx context.Context) error {
	q.stopRenewals()
	if _, err := q.client.Revoke(ctx, q.lease); err != rpctypes.ErrLeaseNotFound {
		return err
	}
	return nil
}

// Done returns a channel that is closed when the handle is closed or has lost its lease. It does not report
// that somebody has deleted a mark.
func (q *Queue) Done() <-chan struct{} { return q.open.Done() }

// Put adds an item, and returns its revision.
func (q *Queue) Put(ctx context.Context, value string) (revision int64, err error) {
	return q.PutWithPriority(ctx, DefaultPriority, value)
}

// PutWithPriority is Put with a priority. Smaller priorities are delivered first, and the items of one
// priority in the order of their revisions.
func (q *Queue) PutWithPriority(ctx context.Context, priority uint16, value string) (revision int64, err error) {
	response, err := quoin.Do(ctx, q.client, quoin.Append{Prefix: fmt.Sprintf("%s%05d/", q.items, priority), Value: value})
	if err != nil {
		return 0, err
	}
	return response.Header.Revision, nil
}

// TryClaim claims up to count items, and returns none if the queue has no unclaimed item. If it fails, also
// because the context has ended, the handle releases what the call has marked. If the outcome of the claim is
// unknown, the handle closes itself to do so.
func (q *Queue) TryClaim(ctx context.Context, count uint32) ([]Item, error) {
	for {
		response, err := q.sendClaim(ctx, q.claimOp(count))
		if err == nil {
			return q.itemsOf(response), nil
		}
		if !isNotKept(err) {
			return nil, err
		}
	}
}

// Claim is like TryClaim, but waits at the server for at least one item.
func (q *Queue) Claim(ctx context.Context, count uint32) ([]Item, error) {
	for {
		if items, err := q.TryClaim(ctx, count); err != nil || len(items) > 0 {
			return items, err
		}
		if err := q.wait(ctx); err != nil {
			return nil, err
		}
	}
}

func (q *Queue) wait(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-q.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	_, err := quoin.WaitForItem(ctx, q.client, q.items, q.marks, waitMax)
	if q.open.Err() != nil {
		return ErrClosed
	}
	return err
}

// Take waits for an item, removes it, and returns its value. The item is delivered at most once: it is lost if
// the process dies, and may be lost if the call fails.
//
// Take also works while the NOSPACE alarm is raised. It then sends a quoin.DeletingClaim, whose item a failover
// can lose.
func (q *Queue) Take(ctx context.Context) ([]byte, error) {
	for {
		// A deleting claim would save a request, but a failover could lose an item that no session keeps.
		items, err := q.Claim(ctx, 1)
		if err == rpctypes.ErrNoSpace {
			// A full store refuses marks, and taking items is the way to free its space.
			taken, err := quoin.Do(ctx, q.client, quoin.DeletingClaim{Items: q.items, Marks: q.marks, Limit: 1})
			if err != nil {
				return nil, err
			}
			if len(taken.Items) > 0 {
				return taken.Items[0].Value, nil
			}
			if err := q.wait(ctx); err != nil {
				return nil, err
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		err = q.Complete(ctx, items[0])
		if err == nil {
			return items[0].Value, nil
		}
		if err != ErrClaimLost {
			go func() { q.abandonAfter(q.releaseIfHeld(items[0])) }()
			return nil, err
		}
	}
}

// Complete removes claimed items in one transaction. With the default of --max-txn-ops, these may be 63.
// After ErrClaimLost it has removed none, so complete or release them one by one.
func (q *Queue) Complete(ctx context.Context, items ...Item) error {
	_, err := ifHeld(quoin.Do(ctx, q.client, completion(items)))
	return err
}

// CompleteWith completes an item in one transaction with the results of its work, whose responses come first.
// However many consumers have claimed the item, at most one such transaction takes effect.
func (q *Queue) CompleteWith(ctx context.Context, item Item, ops ...quoin.Op) (*quoin.Response, error) {
	return ifHeld(quoin.Do(ctx, q.client, completion([]Item{item}, ops...)))
}

// CompleteAndClaim is Complete and TryClaim in one request. After ErrClaimLost it has done neither. If a failover
// loses the new items, it releases them and returns none.
func (q *Queue) CompleteAndClaim(ctx context.Context, items []Item, count uint32) ([]Item, error) {
	response, err := ifHeld(q.sendClaim(ctx, completion(items, q.claimOp(count))))
	if isNotKept(err) {
		// Only the branch that completes has a result that may be too long.
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return q.itemsOf(response), nil
}

// Release gives a claimed item back. It is delivered again before later items.
func (q *Queue) Release(ctx context.Context, item Item) error {
	_, err := ifHeld(quoin.Do(ctx, q.client, quoin.Txn{If: []clientv3.Cmp{item.isHeld()}, Then: []quoin.Op{deleteOp(item.mark)}}))
	return err
}

func (q *Queue) claimOp(count uint32) quoin.Op {
	return quoin.Claim{Items: q.items, Marks: q.marks, Limit: count, Lease: q.lease}
}

// itemsOf returns the items of a claim, or of a transaction that begins with one.
func (q *Queue) itemsOf(response *quoin.Response) (items []Item) {
	pairs := response.Items
	if len(response.Responses) > 0 {
		pairs = response.Responses[0].Items
	}
	for _, pair := range pairs {
		key := string(pair.Key)
		mark := q.marks + strings.TrimPrefix(key, q.items)
		items = append(items, Item{Value: pair.Value, Fence: response.Header.Revision, key: key, mark: mark})
	}
	return items
}

// completion returns the transaction that executes operations, and then removes items.
func completion(items []Item, ops ...quoin.Op) quoin.Txn {
	txn := quoin.Txn{Then: append([]quoin.Op(nil), ops...)}
	for _, item := range items {
		txn.If = append(txn.If, item.isHeld())
		txn.Then = append(txn.Then, deleteOp(item.key), deleteOp(item.mark))
	}
	return txn
}

// isHeld is true while the item has the mark of this claim.
func (item Item) isHeld() clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(item.mark), "=", item.Fence)
}

func deleteOp(key string) quoin.Op { return quoin.EtcdOp(clientv3.OpDelete(key)) }

// ifHeld turns a transaction whose comparisons have failed into an error.
func ifHeld(response *quoin.Response, err error) (*quoin.Response, error) {
	if err == nil && !response.Succeeded {
		return nil, ErrClaimLost
	}
	return response, err
}
