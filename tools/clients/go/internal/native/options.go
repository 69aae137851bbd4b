package native

import (
	"context"
	"errors"
	"io"
	"math"
	"reflect"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"quoin/internal/wire"
)

// callOptions are the options and metadata of a gRPC call that also apply to a native one.
type callOptions struct {
	sendBytesMax, receiveBytesMax int
	requiresLeader, waitsForReady bool
	peers                         []*peer.Peer
	onFinish                      []func(error)
	trace                         *wire.Request
}

// optionsOf reports false if the call asks for something that only gRPC has.
func optionsOf(ctx context.Context, given []grpc.CallOption) (callOptions, bool) {
	// These are gRPC's defaults.
	options := callOptions{sendBytesMax: math.MaxInt32, receiveBytesMax: 4 << 20}
	for _, option := range given {
		switch o := option.(type) {
		case grpc.MaxSendMsgSizeCallOption:
			options.sendBytesMax = o.MaxSendMsgSize
		case grpc.MaxRecvMsgSizeCallOption:
			options.receiveBytesMax = o.MaxRecvMsgSize
		case grpc.PeerCallOption:
			options.peers = append(options.peers, o.PeerAddr)
		case grpc.FailFastCallOption:
			options.waitsForReady = !o.FailFast
		case grpc.EmptyCallOption, grpc.MaxRetryRPCBufferSizeCallOption:
			// clientv3 gives gRPC no policy for retries.
		default:
			if !options.addByName(reflect.ValueOf(option)) {
				return options, false
			}
		}
	}
	md, _ := metadata.FromOutgoingContext(ctx)
	required := md[rpctypes.MetadataRequireLeaderKey]
	options.requiresLeader = len(required) > 0 && required[0] == rpctypes.MetadataHasLeader
	options.trace = traceOf(md)
	// A native login covers the whole connection, so it cannot serve a call with its own token.
	return options, md[rpctypes.TokenFieldNameGRPC] == nil && md[rpctypes.TokenFieldNameSwagger] == nil
}

// addByName handles the options that early versions of gRPC lack, and reports false for unknown ones.
func (o *callOptions) addByName(option reflect.Value) bool {
	switch option.Type().String() {
	case "grpc.StaticMethodCallOption":
		return true
	case "grpc.OnFinishCallOption":
		o.onFinish = append(o.onFinish, field(option, "OnFinish").Interface().(func(error)))
		return true
	}
	// Other packages define such options for their interceptors, which have already run.
	return option.Type().PkgPath() != "google.golang.org/grpc" && field(option, "EmptyCallOption").IsValid()
}

// traceOf returns the frame for W3C's headers; nil if they are absent or invalid.
func traceOf(md metadata.MD) *wire.Request {
	if parent := md["traceparent"]; len(parent) > 0 {
		trace := &wire.Request{}
		if trace.Encode(wire.TraceParent{Parent: parent[0], State: strings.Join(md["tracestate"], ",")}) {
			return trace
		}
	}
	return nil
}

func (o *callOptions) reportPeer(c *connection) {
	for _, p := range o.peers {
		if p != nil && c != nil {
			*p = c.peer
		}
	}
}

func (o *callOptions) reportFinish(err error) {
	for _, onFinish := range o.onFinish {
		onFinish(statusOf(err))
	}
}

// checkResponse applies the limit to the size that the response has in gRPC, which is never twice its
// native size.
func (o *callOptions) checkResponse(nativeBytes int, response interface{}) error {
	if nativeBytes <= o.receiveBytesMax/2 {
		return nil
	}
	if size := protobufBytes(response); size > o.receiveBytesMax {
		return status.Errorf(codes.ResourceExhausted,
			"grpc: received message larger than max (%d vs. %d)", size, o.receiveBytesMax)
	}
	return nil
}

func protobufBytes(message interface{}) int {
	// clientv3 has changed its library for protobuf in 3.7.
	if m, ok := message.(proto.Message); ok {
		return proto.Size(m)
	}
	return message.(interface{ Size() int }).Size()
}

// errNotExecuted means that a request has had no effect and will have none, so it may be sent again.
var errNotExecuted = errors.New("the client has left this server")

// refusalOf returns a refusal with the code 0 for all other errors.
func refusalOf(err error) wire.Refusal {
	refusal, _ := err.(wire.Refusal)
	return refusal
}

// statusOf converts an error for clientv3. That repeats even a write after the codes Canceled and
// DeadlineExceeded, so only the caller's own context may cause these.
func statusOf(err error) error {
	if refusal, ok := err.(wire.Refusal); ok {
		return refusal.Status()
	}
	if _, ok := status.FromError(err); ok || err == io.EOF {
		return err
	}
	if err == wire.ErrMalformed {
		return status.Errorf(codes.Internal, "quoin: %v", err)
	}
	return status.Errorf(codes.Unavailable, "quoin: %v", err)
}

func contextStatus(ctx context.Context) error { return status.FromContextError(ctx.Err()).Err() }
