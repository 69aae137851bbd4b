// This file makes the calls that etcd's API lacks. They never fall back to gRPC, where they would not take
// effect exactly once.

package native

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"quoin/internal/wire"
)

// Interceptors and stats handlers see these names. No server has such methods.
const doMethod, waitMethod = "/quoin.Native/Do", "/quoin.Native/WaitForItem"

var (
	errNotNative = status.Error(codes.FailedPrecondition,
		"quoin: add, append and claim need quoin's native protocol, but this call would use gRPC: "+
			"the server is etcd or is behind a gRPC-only proxy, or an option requires gRPC")
	errNoAtomicOps = status.Error(codes.FailedPrecondition,
		"quoin: add, append and claim need a server of quoin 0.11.0 or later; upgrade it")
	errWrappedKV = status.Error(codes.FailedPrecondition,
		"quoin: add, append and claim would bypass the wrapper in Client.KV, such as a namespace; use a client without one")
	errUnencodable = status.Error(codes.InvalidArgument,
		"quoin: the transaction is nested too deeply, or has an invalid comparison, sort option or limit")
	// This is gRPC's error, whose name is deprecated.
	errClosed = status.Error(codes.Canceled, "grpc: the client connection is closing")
)

// CallAtomic sends a wire.Atomic with an operation. Its error is a status of gRPC.
func (t *Transport) CallAtomic(ctx context.Context, client *clientv3.Client, op, response interface{}) error {
	cc, request := client.ActiveConnection(), wire.Atomic{Op: op}
	switch {
	case !t.diverts(cc):
		return whyNotNative(cc)
	case client.KV != t.kv:
		return errWrappedKV
	case len(t.config.DialOptions) > 0:
		// Options may contain interceptors, which must see every call. The last one is Unary.
		return cc.Invoke(ctx, methodOf(response), request, response, t.callOptions...)
	}
	return t.invokeAtomic(ctx, cc, request, response, t.callOptions)
}

func (t *Transport) invokeAtomic(ctx context.Context, cc *grpc.ClientConn, request, response interface{}, given []grpc.CallOption) error {
	if err := t.invoke(ctx, cc, request, response, given); err != errNotExecuted {
		return statusOf(err)
	}
	return whyNotNative(cc)
}

func whyNotNative(cc *grpc.ClientConn) error {
	if cc.GetState() == connectivity.Shutdown {
		return errClosed
	}
	return errNotNative
}

// leaveToGRPC returns errNotExecuted, or the cause if gRPC cannot carry the request.
func leaveToGRPC(request *wire.Request, cause error) error {
	if request.IsAtomic() {
		return cause
	}
	return errNotExecuted
}

// ComparesOf returns the messages that clientv3 sends for comparisons.
func ComparesOf(compares []clientv3.Cmp) []*pb.Compare {
	return recordTxn(nil, compares).request.Compare
}

// RequestOf returns the message that clientv3 sends for an operation of a transaction.
func RequestOf(op clientv3.Op) *pb.RequestOp { return recordTxn(nil, nil, op).request.Success[0] }

// txnRecorder keeps a call instead of sending it. clientv3 has no other way to reveal its messages and its
// call options.
type txnRecorder struct {
	pb.KVClient
	request *pb.TxnRequest
	options []grpc.CallOption
}

func (r *txnRecorder) Txn(_ context.Context, request *pb.TxnRequest, options ...grpc.CallOption) (*pb.TxnResponse, error) {
	r.request, r.options = request, options
	return nil, nil
}

// recordTxn returns the call for a transaction. It has options only if the client is not nil.
func recordTxn(client *clientv3.Client, compares []clientv3.Cmp, ops ...clientv3.Op) *txnRecorder {
	r := &txnRecorder{}
	// The recorder returns no error.
	_, _ = clientv3.NewKVFromKVClient(r, client).Txn(context.Background()).If(compares...).Then(ops...).Commit()
	return r
}
