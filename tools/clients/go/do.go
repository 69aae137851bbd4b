// This file has the calls that etcd's API lacks, and their results.

package quoin

import (
	"context"
	"fmt"
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quoin/internal/native"
	"quoin/internal/wire"
)

// Response is the result of an Op. Beside Header, it has only the fields of that operation.
type Response struct {
	Header *pb.ResponseHeader
	// Sum is the value that an Add has written.
	Sum int64
	// Key is the key that an Append has written.
	Key string
	// Items are those that a claim has chosen, in the order of their keys.
	Items []*mvccpb.KeyValue
	// Succeeded reports whether the comparisons of a transaction were true.
	Succeeded bool
	// Responses has a response for each operation of a transaction that has run.
	Responses []*Response
	// An EtcdOp has one of these.
	Get    *clientv3.GetResponse
	Put    *clientv3.PutResponse
	Delete *clientv3.DeleteResponse
}

// OutOfBoundsError means that the sum of an Add would have passed a bound. Nothing was written, not even by
// the other operations of its transaction.
type OutOfBoundsError struct {
	Key string
	// Value is the number that the key still has; 0 if it is missing.
	Value int64
	// AboveCeiling is false if the sum would have been below the floor.
	AboveCeiling bool
}

func (e *OutOfBoundsError) Error() string {
	bound := "below the floor"
	if e.AboveCeiling {
		bound = "above the ceiling"
	}
	return fmt.Sprintf("quoin: cannot add to %q, which is %d: the sum would be %s", e.Key, e.Value, bound)
}

// Do executes an operation. Like a put, it takes effect exactly once, and its errors are those of clientv3.
//
// The client must come from New. Do never uses gRPC, and fails with FailedPrecondition where a put would:
// with etcd, for example. It also fails in that way if the server is older than quoin 0.11.0, or if the
// program has replaced Client.KV, because Do would bypass a wrapper such as a namespace.
//
// Interceptors and stats handlers see the method /quoin.Native/Do, whose messages are not protobuf.
func Do(ctx context.Context, client *clientv3.Client, op Op) (*Response, error) {
	var result wire.Result
	if err := call(ctx, client, op.message(), &result); err != nil {
		return nil, err
	}
	if result.Kind == wire.OutOfBounds {
		return nil, &OutOfBoundsError{Key: string(result.Key), Value: result.Number, AboveCeiling: result.AboveCeiling}
	}
	return responseOf(&result), nil
}

func responseOf(result *wire.Result) *Response {
	response := &Response{
		Header: result.Header, Sum: result.Number, Key: string(result.Key), Items: result.Items, Succeeded: result.Succeeded,
		Get:    (*clientv3.GetResponse)(result.Range),
		Put:    (*clientv3.PutResponse)(result.Put),
		Delete: (*clientv3.DeleteResponse)(result.DeleteRange),
	}
	for _, nested := range result.Results {
		response.Responses = append(response.Responses, responseOf(nested))
	}
	return response
}

// WaitForItem waits at the server until a Claim with these prefixes could succeed. It reports false if the
// time has passed, or the server has ended the wait early. The time begins again after a failover.
//
// This is a read, so it delays no write and reserves nothing: the claim that follows may be empty. It has
// the requirements of Do, and the method /quoin.Native/WaitForItem. A client sends about 4000 waits at a
// time; a further one begins when one of these has ended.
func WaitForItem(ctx context.Context, client *clientv3.Client, items, marks string, wait time.Duration) (bool, error) {
	request := wire.ClaimWaitRequest{Items: items, Marks: marks}
	if milliseconds := wait.Milliseconds(); milliseconds > math.MaxUint32 {
		request.Milliseconds = math.MaxUint32
	} else if milliseconds > 0 {
		request.Milliseconds = uint32(milliseconds)
	}
	var ready wire.Ready
	err := call(ctx, client, request, &ready)
	return bool(ready), err
}

// call converts its error as clientv3 does.
func call(ctx context.Context, client *clientv3.Client, request, response interface{}) error {
	transport, ok := client.Ctx().Value(transportKey{}).(*native.Transport)
	if !ok {
		return status.Error(codes.FailedPrecondition, "quoin: add, append and claim need a client from quoin.New")
	}
	err := transport.CallAtomic(ctx, client, request, response)
	if code := status.Code(err); (code == codes.Canceled || code == codes.DeadlineExceeded) && ctx.Err() != nil {
		return ctx.Err()
	}
	return rpctypes.Error(err)
}
