package native

import (
	"context"
	"sync"

	"google.golang.org/grpc/metadata"

	"quoin/internal/wire"
)

// stream is the part of a grpc.ClientStream that watches and renewals share.
type stream struct {
	connection *connection
	id         uint64
	// The kind of the request that opens the stream.
	kind    wire.Kind
	options callOptions
	inbox   inbox
	// ctx ends with the stream; caller is its parent.
	caller, ctx context.Context
	cancel      context.CancelFunc
	ended       sync.Once
	err         error
}

func newStream(caller context.Context, c *connection, options callOptions, kind wire.Kind) *stream {
	s := &stream{connection: c, id: c.nextID(), kind: kind, options: options, caller: caller}
	s.inbox.added, s.inbox.taken = make(chan struct{}, 1), make(chan struct{}, 1)
	s.ctx, s.cancel = context.WithCancel(caller)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.streams[s.id] = s
	if isClosed(c.retired) {
		s.end(errNotExecuted)
	}
	go func() {
		<-s.ctx.Done()
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.streams, s.id)
		if len(c.streams) == 0 && isClosed(c.replaced) {
			c.retireLocked(c.isRepeatable)
		}
	}()
	return s
}

// end ends the stream, and returns the status of the first cause.
func (s *stream) end(cause error) error {
	s.ended.Do(func() { s.err = statusOf(cause) })
	s.cancel()
	return s.err
}

// status returns why the stream's context has ended.
func (s *stream) status() error { return s.end(contextStatus(s.ctx)) }

func (s *stream) Context() context.Context { return s.ctx }

func (s *stream) Header() (metadata.MD, error) { return metadata.MD{}, nil }

func (s *stream) Trailer() metadata.MD { return nil }

// unreadBytesMax bounds an inbox. clientv3 reads all the time, so only other readers reach it.
const unreadBytesMax = 32 << 20

// inbox holds the unread frames of a stream.
type inbox struct {
	mu           sync.Mutex
	frames       []wire.Frame
	bytes        int
	added, taken chan struct{}
}

// add appends a frame. While the inbox is full, it then waits, and with it the whole connection.
func (b *inbox) add(frame wire.Frame, ended <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.frames, b.bytes = append(b.frames, frame), b.bytes+memoryOf(frame)
	signal(b.added)
	for b.bytes > unreadBytesMax && !isClosed(ended) {
		b.waitFor(b.taken, ended)
	}
}

// take returns the next frame, or false if there is none and the stream has ended.
func (b *inbox) take(ended <-chan struct{}) (frame wire.Frame, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.frames) == 0 {
		if isClosed(ended) {
			return frame, false
		}
		b.waitFor(b.added, ended)
	}
	frame, b.frames[0] = b.frames[0], wire.Frame{}
	b.frames, b.bytes = b.frames[1:], b.bytes-memoryOf(frame)
	signal(b.taken)
	return frame, true
}

func (b *inbox) waitFor(change, ended <-chan struct{}) {
	b.mu.Unlock()
	defer b.mu.Lock()
	select {
	case <-change:
	case <-ended:
	}
}

func memoryOf(frame wire.Frame) int { return 64 + len(frame.Body) }
