package native

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quoin/internal/wire"
)

// The lease of a grant that takes longer may have expired.
const grantTimeMax = time.Second

// completeGrant is complete for the grant of a lease. The reply to a grant that was slow or in doubt may be
// older than the TTL, so this renews the lease, and grants another if it has expired.
func (t *Transport) completeGrant(ctx context.Context, c *connection, k *call, options *callOptions, lease *pb.LeaseGrantResponse) error {
	for {
		began := time.Now()
		if err := t.complete(ctx, t.calls, c, k, options, lease); err != nil {
			return err
		}
		if k.state != inDoubt && k.state != applied && time.Since(began) <= grantTimeMax {
			return nil
		}
		isAlive, err := t.renew(ctx, lease.ID, options)
		switch {
		case isAlive:
			return nil
		case ctx.Err() != nil:
			return contextStatus(ctx)
		case err != nil:
			return unknownOutcome(wire.LeaseGrant, err)
		}
		if c, err = t.calls.route(ctx, k, options); err != nil {
			return err
		}
	}
}

// renew renews a lease once, on whichever member.
func (t *Transport) renew(ctx context.Context, id int64, options *callOptions) (isAlive bool, err error) {
	k := newCall()
	defer k.recycle()
	k.request.Encode(&pb.LeaseKeepAliveRequest{ID: id})
	if options.requiresLeader {
		k.request.RequireLeader()
	}
	for failures := 0; ; failures++ {
		c, err := t.renewals.route(ctx, k, options)
		if err != nil {
			return false, err
		}
		var renewal pb.LeaseKeepAliveResponse
		err = t.complete(ctx, t.renewals, c, k, options, &renewal)
		if err == nil {
			return renewal.TTL > 0, nil
		}
		if err != errNotExecuted || !sleep(ctx, pauseAfter(failures, retryPauseMax)) {
			return false, err
		}
	}
}
