package native

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// directKV makes the first attempt of a call without the layers of clientv3 and gRPC, which allocate
// more than all the rest. They do nothing for a call that succeeds. A call that fails goes through
// them, and they get that failure as the result of their first attempt.
type directKV struct {
	pb.KVClient
	transport *Transport
}

// firstFailure is the key of a context's *error, which is nil once it has been taken.
type firstFailure struct{}

func takeFirstFailure(ctx context.Context) (err error) {
	if failure, ok := ctx.Value(firstFailure{}).(*error); ok {
		err, *failure = *failure, nil
	}
	return err
}

// attempt returns nil after a success, and otherwise the context for the usual path.
func (d directKV) attempt(ctx context.Context, request, response interface{}, options []grpc.CallOption) context.Context {
	if err := d.transport.invoke(ctx, d.transport.client.ActiveConnection(), request, response, options); err != nil {
		failure := err
		return context.WithValue(ctx, firstFailure{}, &failure)
	}
	return nil
}

func (d directKV) Range(ctx context.Context, request *pb.RangeRequest, options ...grpc.CallOption) (*pb.RangeResponse, error) {
	response := &pb.RangeResponse{}
	if ctx = d.attempt(ctx, request, response, options); ctx == nil {
		return response, nil
	}
	return d.KVClient.Range(ctx, request, options...)
}

func (d directKV) Put(ctx context.Context, request *pb.PutRequest, options ...grpc.CallOption) (*pb.PutResponse, error) {
	response := &pb.PutResponse{}
	if ctx = d.attempt(ctx, request, response, options); ctx == nil {
		return response, nil
	}
	return d.KVClient.Put(ctx, request, options...)
}

func (d directKV) DeleteRange(ctx context.Context, request *pb.DeleteRangeRequest, options ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	response := &pb.DeleteRangeResponse{}
	if ctx = d.attempt(ctx, request, response, options); ctx == nil {
		return response, nil
	}
	return d.KVClient.DeleteRange(ctx, request, options...)
}

func (d directKV) Txn(ctx context.Context, request *pb.TxnRequest, options ...grpc.CallOption) (*pb.TxnResponse, error) {
	response := &pb.TxnResponse{}
	if ctx = d.attempt(ctx, request, response, options); ctx == nil {
		return response, nil
	}
	return d.KVClient.Txn(ctx, request, options...)
}
