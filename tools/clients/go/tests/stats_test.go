package tests

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"quoin"
)

const traceID, spanID = "a trace of a put", "its span"

// recorder is a stats handler that adds a trace to each call, as that of OpenTelemetry does.
type recorder struct {
	mu     sync.Mutex
	events []string
}

type methodKey struct{}

func (*recorder) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (*recorder) HandleConn(context.Context, stats.ConnStats) {}

func (*recorder) TagRPC(ctx context.Context, info *stats.RPCTagInfo) context.Context {
	ctx = context.WithValue(ctx, methodKey{}, info.FullMethodName)
	return metadata.AppendToOutgoingContext(ctx, "traceparent", fmt.Sprintf("00-%x-%x-01", traceID, spanID))
}

func (r *recorder) HandleRPC(ctx context.Context, event stats.RPCStats) {
	var detail any
	switch e := event.(type) {
	case *stats.Begin:
		detail = e.FailFast
	case *stats.OutHeader:
		detail = e.RemoteAddr
	case *stats.OutPayload:
		detail = e.WireLength
	case *stats.InPayload:
		detail = e.Length
	case *stats.End:
		detail = status.Code(e.Error)
	default:
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, fmt.Sprintf("%s %T %v", ctx.Value(methodKey{}), event, detail))
}

func (r *recorder) sorted() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(slices.Values(r.events))
}

func (r *recorder) configFor(s *server) clientv3.Config {
	config := configOf(s)
	config.DialOptions = []grpc.DialOption{grpc.WithStatsHandler(r)}
	return config
}

func TestStatsHandlersGetTheEventsOfGRPC(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	eventsOf := func(r *recorder, client *clientv3.Client) []string {
		defer client.Close()
		must(client.Put(ctx, "k", "v"))
		client.Put(ctx, "", "")
		client.KeepAliveOnce(ctx, 1)
		watch(t, ctx, client, "k")
		client.Watcher.Close()
		// Each of the four calls has five events, but one has no response.
		eventually(t, func() bool { return len(r.sorted()) >= 19 })
		return r.sorted()
	}
	native, usual := &recorder{}, &recorder{}
	got := eventsOf(native, connect(t, native.configFor(s), quoin.Native))
	equal(t, s.grpcMessages(), 0)
	if want := eventsOf(usual, must(clientv3.New(usual.configFor(s)))); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestATraceReachesTheServer(t *testing.T) {
	ctx, listener := beginSlow(t), must(net.Listen("tcp", "127.0.0.1:0"))
	var hasSpan atomic.Bool
	collector := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		export := &emptypb.Empty{}
		stream.RecvMsg(export)
		has := func(text string) bool { return bytes.Contains(export.ProtoReflect().GetUnknown(), []byte(text)) }
		hasSpan.CompareAndSwap(false, has(traceID) && has(spanID) && has("quoin.Native/Put"))
		return stream.SendMsg(&emptypb.Empty{})
	}))
	go collector.Serve(listener)
	defer collector.Stop()
	s := startServer(t, "--enable-distributed-tracing", "--distributed-tracing-address", listener.Addr().String())
	client := connect(t, new(recorder).configFor(s), quoin.Native)
	eventually(t, func() bool {
		must(client.Put(ctx, "k", ""))
		return hasSpan.Load()
	})
}
