package native

import (
	"context"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"

	"quoin/internal/wire"
)

// gRPC sends this many bytes before each message.
const messagePrefixBytes = 5

// observer reports a native call to stats handlers and to OnFinish, with the events and sizes of gRPC.
type observer struct {
	// ctx has the tags of the handlers, and trace is the parent that they have put into its metadata.
	ctx      context.Context
	trace    *wire.Request
	handlers []stats.Handler
	options  callOptions
	began    time.Time
	answered sync.Once
}

// observe reports the beginning of a call, and returns nil if nobody listens. The connection is nil if
// the call has found none.
func (s *settings) observe(ctx context.Context, method string, options *callOptions, c *connection) *observer {
	if len(s.handlers)+len(options.onFinish) == 0 {
		return nil
	}
	for _, handler := range s.handlers {
		ctx = handler.TagRPC(ctx, &stats.RPCTagInfo{FullMethodName: method, FailFast: !options.waitsForReady})
	}
	md, _ := metadata.FromOutgoingContext(ctx)
	o := &observer{ctx: ctx, trace: traceOf(md), handlers: s.handlers, options: *options, began: time.Now()}
	begin := &stats.Begin{Client: true, BeginTime: o.began, FailFast: !options.waitsForReady}
	if method == watchMethod || method == renewalMethod {
		setField(begin, "IsClientStream", true)
		setField(begin, "IsServerStream", true)
	}
	o.report(begin)
	if c != nil {
		o.report(&stats.OutHeader{Client: true, Header: md, FullMethod: method, RemoteAddr: c.peer.Addr, LocalAddr: c.socket.LocalAddr()})
	}
	return o
}

func (o *observer) report(event stats.RPCStats) {
	for _, handler := range o.handlers {
		handler.HandleRPC(o.ctx, event)
	}
}

func (o *observer) sent(message interface{}) {
	size := protobufBytes(message)
	event := &stats.OutPayload{Client: true, Payload: message, Length: size, WireLength: messagePrefixBytes + size, SentTime: time.Now()}
	setField(event, "CompressedLength", size)
	o.report(event)
}

func (o *observer) received(message interface{}) {
	o.answered.Do(func() { o.report(&stats.InHeader{Client: true, Header: metadata.MD{}}) })
	size := protobufBytes(message)
	event := &stats.InPayload{Client: true, Payload: message, Length: size, WireLength: messagePrefixBytes + size, RecvTime: time.Now()}
	setField(event, "CompressedLength", size)
	o.report(event)
}

func (o *observer) end(err error) {
	if err == nil || refusalOf(err).Code != 0 {
		o.report(&stats.InTrailer{Client: true, Trailer: metadata.MD{}})
	}
	o.report(&stats.End{Client: true, BeginTime: o.began, EndTime: time.Now(), Error: statusOf(err)})
	// Otherwise only this attempt has ended, and gRPC finishes the call.
	if err != errNotExecuted {
		o.options.reportFinish(err)
	}
}

// nativeStream is a stream that can say why its context has ended.
type nativeStream interface {
	grpc.ClientStream
	status() error
}

// wrap returns a stream that reports its messages and its end. The observer may be nil.
func (o *observer) wrap(s nativeStream) grpc.ClientStream {
	if o == nil {
		return s
	}
	go func() {
		<-s.Context().Done()
		err := s.status()
		if err == io.EOF {
			err = nil
		}
		o.end(err)
	}()
	return observedStream{s, o}
}

type observedStream struct {
	grpc.ClientStream
	observer *observer
}

func (s observedStream) SendMsg(message interface{}) error {
	err := s.ClientStream.SendMsg(message)
	if err == nil {
		s.observer.sent(message)
	}
	return err
}

func (s observedStream) RecvMsg(message interface{}) error {
	err := s.ClientStream.RecvMsg(message)
	if err == nil {
		s.observer.received(message)
	}
	return err
}

// observeConnection reports a new connection, and returns the function that reports its end.
func (s *settings) observeConnection(c *connection) func() {
	ctx := context.Background()
	for _, handler := range s.handlers {
		ctx = handler.TagConn(ctx, &stats.ConnTagInfo{RemoteAddr: c.peer.Addr, LocalAddr: c.socket.LocalAddr()})
		handler.HandleConn(ctx, &stats.ConnBegin{Client: true})
	}
	return func() {
		for _, handler := range s.handlers {
			handler.HandleConn(ctx, &stats.ConnEnd{Client: true})
		}
	}
}
