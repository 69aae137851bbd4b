// This file gives each claimed item to a caller, or releases it. Otherwise its mark would hide the item for as
// long as the handle renews its lease.

package queue

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quoin"
)

type outcome struct {
	response *quoin.Response
	err      error
}

// sendClaim executes an operation that marks items. The request outlives its caller, because a cancelled write
// may take effect at any later time.
func (q *Queue) sendClaim(ctx context.Context, op quoin.Op) (*quoin.Response, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	select {
	case q.claiming <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	outcomes := make(chan outcome)
	go func() {
		defer func() { <-q.claiming }()
		response, err := quoin.Do(withValues{q.open, ctx}, q.client, op)
		if err != nil {
			err = q.cleanUpAfter(err)
		}
		select {
		case outcomes <- outcome{response, err}:
			if err == nil {
				q.delivered = response.Header.Revision
			}
		case <-ctx.Done():
			if err == nil && len(q.itemsOf(response)) > 0 {
				q.abandonAfter(q.releaseUndelivered())
			}
		}
	}()
	select {
	case o := <-outcomes:
		return o.response, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// withValues is a context with the values of another one, such as a trace.
type withValues struct {
	context.Context
	values context.Context
}

func (c withValues) Value(key interface{}) interface{} { return c.values.Value(key) }

// cleanUpAfter releases the items that a failed claim may have marked, and returns the error for its caller.
func (q *Queue) cleanUpAfter(err error) error {
	switch code := codeOf(err); {
	case q.open.Err() != nil, err == rpctypes.ErrLeaseNotFound:
		q.stopRenewals()
		return ErrClosed
	case err == rpctypes.ErrNoLeader, err == rpctypes.ErrLeaderChanged, err == rpctypes.ErrNoSpace:
		// The claim has had no effect.
	case code == codes.ResourceExhausted:
		// A result that was not kept, or exceeds MaxCallRecvMsgSize, has this code.
		q.abandonAfter(q.releaseUndelivered())
	case code == codes.Unavailable, code == codes.Internal:
		// The claim may still take effect, and only the end of the lease prevents that.
		q.abandonAfter(err)
	}
	return err
}

// releaseUndelivered deletes the marks of the last claim. It needs claiming.
func (q *Queue) releaseUndelivered() error {
	marks, err := q.client.Get(q.open, q.marks, clientv3.WithPrefix(), clientv3.WithMinModRev(q.delivered+1))
	if err != nil {
		return err
	}
	for _, mark := range marks.Kvs {
		if clientv3.LeaseID(mark.Lease) != q.lease {
			continue
		}
		if err := q.releaseIfHeld(Item{Fence: mark.CreateRevision, mark: string(mark.Key)}); err != nil {
			return err
		}
	}
	return nil
}

func (q *Queue) releaseIfHeld(item Item) error {
	if err := q.Release(q.open, item); err != ErrClaimLost {
		return err
	}
	return nil
}

// abandonAfter closes the handle if there is an error, which releases all its items.
func (q *Queue) abandonAfter(err error) {
	if err == nil {
		return
	}
	q.stopRenewals()
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), q.ttl)
		defer cancel()
		// If this fails, the lease expires.
		_ = q.Close(ctx)
	}()
}

// isNotKept reports whether a write has taken effect, and a failover has lost its result.
func isNotKept(err error) bool {
	return err != nil && rpctypes.ErrorDesc(err) == "etcdserver: response is too large"
}

func codeOf(err error) codes.Code {
	if known, ok := err.(rpctypes.EtcdError); ok {
		return known.Code()
	}
	return status.Code(err)
}
