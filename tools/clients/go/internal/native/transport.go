// Package native diverts the gRPC calls of a clientv3.Client to quoin's native protocol.
//
// A Transport intercepts the calls. Each of its links keeps one connection to a healthy member, and
// has a session that makes writes take effect once. A call that has no native form, or whose servers
// lack the native protocol, continues on gRPC exactly as it does without this package.
package native

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"quoin/internal/wire"
)

// Transport holds the native connections of one client.
type Transport struct {
	config  clientv3.Config
	account account
	// isAttached becomes 1 when the fields below are set. clientv3.New makes calls before that.
	isAttached int32
	client     *clientv3.Client
	settings   *settings
	// A long frame delays those after it, so each kind of traffic has a connection of its own.
	calls, lists, watches, renewals *link
	// Writes that return a list must neither wait behind other lists nor delay short calls.
	listingWrites *link
	// Consumers that wait for items must not use up the requests in flight of other calls.
	waits *link
	// The client's KV before the program could wrap it, and the options that clientv3 gives each call.
	kv          clientv3.KV
	callOptions []grpc.CallOption
}

// NewTransport returns a transport that diverts nothing until it is attached.
func NewTransport(config clientv3.Config) *Transport {
	return &Transport{config: config, account: account{name: config.Username, password: config.Password}}
}

// Attach begins to divert the calls of a client, until that is closed.
func (t *Transport) Attach(client *clientv3.Client) {
	cc := client.ActiveConnection()
	t.account.attach(client)
	t.settings = settingsOf(t.config, cc)
	if option := t.settings.unsupported(t.account.exists()); len(t.config.DialOptions) > 0 && option != "" {
		client.GetLogger().Info("quoin: using gRPC, because DialOptions set " + option)
		return
	}
	// The client's own context may end long before the client is closed.
	open, closed := context.WithCancel(context.Background())
	go func() {
		for state := cc.GetState(); state != connectivity.Shutdown; state = cc.GetState() {
			cc.WaitForStateChange(open, state)
		}
		closed()
	}()
	t.client = client
	hasSeenSessions := new(int32)
	newLink := func(carries traffic) *link {
		l := &link{open: open, client: client, settings: t.settings, carries: carries, hasSeenSessions: hasSeenSessions}
		l.session = newSession(l, &t.account)
		return l
	}
	t.calls, t.lists, t.watches, t.renewals = newLink(shortCalls), newLink(lists), newLink(streams), newLink(streams)
	t.listingWrites, t.waits = newLink(lists), newLink(shortCalls)
	client.Lease = closeHook{Lease: client.Lease, transport: t}
	// Options may contain interceptors, which must see every call.
	if len(t.config.DialOptions) == 0 {
		client.KV = clientv3.NewKVFromKVClient(directKV{clientv3.RetryKVClient(client), t}, client)
	}
	t.kv, t.callOptions = client.KV, recordTxn(client, nil).options
	atomic.StoreInt32(&t.isAttached, 1)
}

// diverts is false for the connections of Client.Dial, which lead to one chosen member.
func (t *Transport) diverts(cc *grpc.ClientConn) bool {
	return atomic.LoadInt32(&t.isAttached) == 1 && cc == t.client.ActiveConnection() &&
		(t.client.Ctx().Err() == nil || cc.GetState() != connectivity.Shutdown)
}

// IsNative reports whether the next put on a gRPC connection would be diverted.
func (t *Transport) IsNative(cc *grpc.ClientConn) bool {
	return t.diverts(cc) && t.calls.connection(context.Background(), true) != nil
}

// Unary is a grpc.UnaryClientInterceptor.
func (t *Transport) Unary(ctx context.Context, method string, request, response interface{},
	cc *grpc.ClientConn, next grpc.UnaryInvoker, given ...grpc.CallOption,
) error {
	if _, isAtomic := request.(wire.Atomic); isAtomic {
		return t.invokeAtomic(ctx, cc, request, response, given)
	}
	if method == methodOf(response) {
		err := takeFirstFailure(ctx)
		if err == nil {
			err = t.invoke(ctx, cc, request, response, given)
		}
		if err != errNotExecuted {
			return statusOf(err)
		}
	}
	err := next(ctx, method, request, response, cc, given...)
	if err == nil {
		t.account.observe(request, response)
	}
	return err
}

// methodOf returns the method with this type of response, if it has a native form.
func methodOf(response interface{}) string {
	switch response.(type) {
	case *pb.RangeResponse:
		return "/etcdserverpb.KV/Range"
	case *pb.PutResponse:
		return "/etcdserverpb.KV/Put"
	case *pb.DeleteRangeResponse:
		return "/etcdserverpb.KV/DeleteRange"
	case *pb.TxnResponse:
		return "/etcdserverpb.KV/Txn"
	case *pb.CompactionResponse:
		return "/etcdserverpb.KV/Compact"
	case *pb.LeaseGrantResponse:
		return "/etcdserverpb.Lease/LeaseGrant"
	case *pb.LeaseRevokeResponse:
		return "/etcdserverpb.Lease/LeaseRevoke"
	case *pb.LeaseTimeToLiveResponse:
		return "/etcdserverpb.Lease/LeaseTimeToLive"
	case *pb.LeaseLeasesResponse:
		return "/etcdserverpb.Lease/LeaseLeases"
	case *wire.Result:
		return doMethod
	case *wire.Ready:
		return waitMethod
	}
	return ""
}

const watchMethod, renewalMethod = "/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive"

// Stream is a grpc.StreamClientInterceptor.
func (t *Transport) Stream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
	next grpc.Streamer, given ...grpc.CallOption,
) (grpc.ClientStream, error) {
	options, ok := optionsOf(ctx, given)
	if !ok || !t.diverts(cc) || method != watchMethod && method != renewalMethod {
		return next(ctx, desc, cc, method, given...)
	}
	t.account.readFixedToken()
	if stream := t.openStream(ctx, method, options); stream != nil {
		return stream, nil
	}
	grpcCtx, cancel := context.WithCancel(ctx)
	fallback, err := next(grpcCtx, desc, cc, method, given...)
	if err != nil {
		cancel()
		return nil, err
	}
	// The callbacks of OnFinish now belong to gRPC's stream, and may run only once.
	if len(options.onFinish) > 0 {
		return grpcStream{fallback, cancel}, nil
	}
	// gRPC may have waited for a server behind a proxy to start, and a stream keeps its protocol for long.
	if stream := t.openStream(ctx, method, options); stream != nil {
		cancel()
		return stream, nil
	}
	return grpcStream{fallback, cancel}, nil
}

// openStream returns nil to leave the stream to gRPC.
func (t *Transport) openStream(ctx context.Context, method string, options callOptions) grpc.ClientStream {
	link := t.renewals
	if method == watchMethod {
		link = t.watches
	}
	c := link.connectionFor(ctx, options.waitsForReady, true)
	if c == nil || ctx.Err() != nil {
		return nil
	}
	if _, err := t.account.logIn(ctx, c); err != nil {
		return nil
	}
	options.reportPeer(c)
	observer := t.settings.observe(ctx, method, &options, c)
	if method == watchMethod {
		return observer.wrap(newMovingStream(ctx, link, c, options, &t.account))
	}
	return observer.wrap(newRenewalStream(newStream(ctx, c, options, wire.LeaseKeepAlive)))
}

// grpcStream releases its context when it ends.
type grpcStream struct {
	grpc.ClientStream
	cancel context.CancelFunc
}

func (s grpcStream) RecvMsg(message interface{}) error {
	err := s.ClientStream.RecvMsg(message)
	if err != nil {
		s.cancel()
	}
	return err
}
