package native

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"quoin/internal/wire"
)

// movesMax is the number of connections that a call outside of a session tries before gRPC.
const movesMax = 4

// invoke makes a call, or returns errNotExecuted to leave it to gRPC.
func (t *Transport) invoke(ctx context.Context, cc *grpc.ClientConn, request, response interface{}, given []grpc.CallOption) error {
	options, ok := optionsOf(ctx, given)
	if !ok || !t.diverts(cc) {
		return errNotExecuted
	}
	k := newCall()
	defer k.recycle()
	if !k.request.Encode(request) {
		return leaveToGRPC(&k.request, errUnencodable)
	}
	if k.request.Len() > options.sendBytesMax && protobufBytes(request) > options.sendBytesMax {
		return leaveToGRPC(&k.request, rpctypes.ErrGRPCRequestTooLarge)
	}
	if options.requiresLeader {
		k.request.RequireLeader()
	}
	l := t.linkFor(&k.request)
	c, err := l.route(ctx, k, &options)
	if err == errNotExecuted {
		return err
	}
	k.trace = options.trace
	observer := t.settings.observe(ctx, methodOf(response), &options, c)
	if err == nil {
		if observer != nil {
			k.trace = observer.trace
			observer.sent(request)
		}
		if lease, isGrant := response.(*pb.LeaseGrantResponse); isGrant {
			err = t.completeGrant(ctx, c, k, &options, lease)
		} else {
			err = t.complete(ctx, l, c, k, &options, response)
		}
		options.reportPeer(k.connection)
	}
	if observer != nil {
		if err == nil {
			observer.received(response)
		}
		observer.end(err)
	}
	return err
}

func (t *Transport) linkFor(request *wire.Request) *link {
	switch {
	case request.Kind() == wire.ClaimWait:
		return t.waits
	case !request.IsList():
		return t.calls
	case request.IsWrite():
		return t.listingWrites
	}
	return t.lists
}

// route returns a connection that can carry a call, or errNotExecuted if only gRPC can.
func (l *link) route(ctx context.Context, k *call, options *callOptions) (*connection, error) {
	var c *connection
	if k.request.IsWrite() || k.request.IsAtomic() {
		c = l.connectionForWrite(ctx, options.waitsForReady)
	} else {
		c = l.connectionFor(ctx, options.waitsForReady, false)
	}
	if c == nil && ctx.Err() != nil {
		return nil, l.outageStatus(ctx)
	}
	if c == nil {
		return nil, l.unusableStatus()
	}
	if err := c.checkSupport(&k.request); err != nil {
		return nil, err
	}
	return c, nil
}

// complete repeats a call, beginning on the given connection, for as long as that is safe and may help.
func (t *Transport) complete(ctx context.Context, l *link, c *connection, k *call, options *callOptions, response interface{}) error {
	for moves, failures := 0, 0; ; {
		// The error of a login says nothing about the write.
		isHarmless := true
		err := t.account.asUser(ctx, c, func() error {
			err := l.session.roundTrip(ctx, c, k, response)
			isHarmless = !k.request.IsWrite() || refusalOf(err).NeedsLogin()
			return err
		})
		refusal := refusalOf(err)
		switch code := refusal.Code; {
		case err == nil && k.request.IsAtomic() && !k.request.IsAnsweredBy(k.reply.Kind):
			return wire.ErrMalformed
		case err == nil:
			return options.checkResponse(len(k.reply.Body), response)
		case err == errNotExecuted, code == wire.NoLeader && l.leave(ctx, c):
			if moves++; moves >= movesMax && !k.request.TakesTicket() && !k.request.IsAtomic() {
				return errNotExecuted
			}
		case refusal.IsTemporary():
			if refusal.IsUncertain() {
				l.reconsider(c, failing)
			}
			if !isHarmless || code == wire.NoLeader && options.requiresLeader {
				return err
			}
			sleep(ctx, pauseAfter(failures, retryPauseMax))
			failures++
		case code == wire.NotImplemented || code >= wire.FirstViolation:
			return leaveToGRPC(&k.request, err)
		case k.request.Kind() == wire.Range && (code == wire.ResponseTooLarge || code == wire.TooManyRequests):
			// Over gRPC, the server sends a long range without holding all of it in memory.
			return leaveToGRPC(&k.request, err)
		default:
			return err
		}
		if c, err = l.route(ctx, k, options); err != nil {
			return err
		}
	}
}
