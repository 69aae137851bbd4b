package native

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/peer"

	"quoin/internal/wire"
)

const (
	bufferBytes = 64 << 10
	// Callers wait while this much is unsent.
	queuedBytesMax = 1 << 20
	// An empty socket accepts this much without blocking.
	directBytesMax = 4 << 10
)

// connection pipelines the requests of many goroutines to one server.
type connection struct {
	// These are atomic, and come first for their alignment. reads counts the reads from the socket.
	lastID, reads uint64
	token         atomic.Value // the string of the last successful login

	address address
	// The session is the socket, with TLS if that is used. Closing only the socket never blocks.
	socket, session net.Conn
	in              *bufio.Reader
	peer            peer.Peer
	server          wire.Preamble
	features        wire.Features
	firstLeader     wire.LeaderID

	wakeWriter chan struct{}
	// A retired connection accepts no requests, and closes after its last reply.
	retired, closed chan struct{}

	mu sync.Mutex
	// The requests in flight; nil for those that were cancelled.
	calls   map[uint64]*call
	streams map[uint64]*stream
	// The frames for the next write to the socket, and its number.
	queued []byte
	batch  uint64
	// Whether a goroutine writes to the socket, or has been woken for that.
	isWriting bool
	// If callers wait for a limit, this is closed when they should look again.
	hasRoom chan struct{}
}

func newConnection(to address, socket, session net.Conn) *connection {
	c := &connection{
		address: to, socket: socket, session: session, peer: peer.Peer{Addr: socket.RemoteAddr()},
		wakeWriter: make(chan struct{}, 1), retired: make(chan struct{}), closed: make(chan struct{}),
		calls: map[uint64]*call{}, streams: map[uint64]*stream{},
	}
	c.in = bufio.NewReaderSize(c, bufferBytes)
	return c
}

func (c *connection) start() {
	go c.writeFrames()
	go func() { c.fail(c.readFrames()) }()
}

// Read counts its calls, so that a long reply is not mistaken for silence.
func (c *connection) Read(into []byte) (int, error) {
	defer atomic.AddUint64(&c.reads, 1)
	return c.session.Read(into)
}

func (c *connection) nextID() uint64 { return atomic.AddUint64(&c.lastID, 1) }

func (c *connection) supports(options callOptions) bool {
	return !options.requiresLeader || c.features&wire.RequireLeaderFeature != 0
}

// send queues a frame. The call is nil for the frames of a watch stream.
func (c *connection) send(ctx context.Context, frame []byte, k *call) error {
	if err := c.lockWithRoom(ctx); err != nil {
		return err
	}
	// A lone caller saves the switch to the writer. The server has read all that was sent before.
	isAlone := k != nil && len(c.calls)+len(c.streams) == 0 && !c.isWriting && len(frame) <= directBytesMax
	if k != nil {
		c.calls[k.id], k.batch = k, c.batch
	}
	if isAlone {
		c.isWriting = true
		c.writeBatch(frame)
		c.isWriting, frame = false, nil
	}
	c.queue(frame)
	c.mu.Unlock()
	return nil
}

// lockWithRoom waits until the connection accepts a request. Unless it fails, it locks mu.
func (c *connection) lockWithRoom(ctx context.Context) error {
	for !isClosed(ctx.Done()) {
		c.mu.Lock()
		if isClosed(c.retired) {
			c.mu.Unlock()
			return errNotExecuted
		}
		if int64(len(c.calls)) < c.server.InFlightMax && len(c.queued) < queuedBytesMax {
			return nil
		}
		if c.hasRoom == nil {
			c.hasRoom = make(chan struct{})
		}
		hasRoom := c.hasRoom
		c.mu.Unlock()
		select {
		case <-hasRoom:
		case <-c.retired:
		case <-ctx.Done():
		}
	}
	return contextStatus(ctx)
}

// announceRoom needs mu.
func (c *connection) announceRoom() {
	if c.hasRoom != nil {
		close(c.hasRoom)
		c.hasRoom = nil
	}
}

// queue needs mu.
func (c *connection) queue(frame []byte) {
	c.queued = append(c.queued, frame...)
	if len(c.queued) > 0 && !c.isWriting {
		c.isWriting = true
		signal(c.wakeWriter)
	}
}

// writeBatch needs mu, and releases it meanwhile.
func (c *connection) writeBatch(frames []byte) {
	c.batch++
	c.mu.Unlock()
	_, err := c.session.Write(frames)
	c.mu.Lock()
	if err != nil {
		// The reader finds the error, too, after the replies that have arrived before it.
		c.retireLocked(c.isRepeatable)
	}
}

func (c *connection) writeFrames() {
	var frames []byte
	for {
		select {
		case <-c.wakeWriter:
		case <-c.closed:
			return
		}
		// Callers that are ready to run add their requests to this write.
		runtime.Gosched()
		c.mu.Lock()
		if frames, c.queued = c.queued, frames[:0]; len(frames) > 0 {
			c.announceRoom()
			c.writeBatch(frames)
		}
		c.isWriting = false
		c.queue(nil)
		c.mu.Unlock()
		if cap(frames) > queuedBytesMax {
			frames = nil
		}
	}
}

func (c *connection) readFrames() error {
	for {
		frame, err := wire.ReadFrame(c.in)
		if err == nil && frame.ID == 0 {
			err = c.goAway(frame)
		}
		if err != nil {
			return err
		}
		c.mu.Lock()
		k, s := c.calls[frame.ID], c.streams[frame.ID]
		c.remove(frame.ID)
		c.mu.Unlock()
		if k != nil {
			k.reply = frame
			k.done <- nil
		} else if s != nil {
			s.inbox.add(frame, s.ctx.Done())
		}
	}
}

// goAway processes a frame about the whole connection.
func (c *connection) goAway(frame wire.Frame) error {
	var ids wire.Unanswered
	if err := frame.Decode(&ids); err != nil {
		return err
	}
	accepted := make(map[uint64]bool, len(ids))
	for _, id := range ids {
		accepted[uint64(id)] = true
	}
	c.retire(func(k *call) bool { return !accepted[k.id] })
	return nil
}

// cancel ends the wait for a reply. It reports false if the call is done.
func (c *connection) cancel(k *call) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls[k.id] != k {
		return false
	}
	c.calls[k.id] = nil
	c.queue(wire.NewRequest(wire.Cancel).Seal(k.id))
	if isClosed(c.retired) {
		c.remove(k.id)
	}
	return true
}

// remove needs mu.
func (c *connection) remove(id uint64) {
	delete(c.calls, id)
	c.announceRoom()
	if len(c.calls) == 0 && isClosed(c.retired) {
		c.socket.Close()
	}
}

// isRepeatable reports whether a call is harmless, or has not reached the socket. It needs mu.
func (c *connection) isRepeatable(k *call) bool {
	return k.request.Kind().IsRepeatable() || k.batch == c.batch
}

// retire ends the streams, and frees the calls that may move to another connection. These must
// include all that have not reached the socket. The others keep waiting for their replies.
func (c *connection) retire(mayMove func(*call) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retireLocked(mayMove)
}

func (c *connection) retireLocked(mayMove func(*call) bool) {
	if !isClosed(c.retired) {
		close(c.retired)
	}
	c.queued = nil
	for _, s := range c.streams {
		s.end(errNotExecuted)
	}
	for id, k := range c.calls {
		if k == nil || mayMove(k) {
			delete(c.calls, id)
			if k != nil {
				k.done <- errNotExecuted
			}
		}
	}
	if len(c.calls) == 0 {
		c.socket.Close()
	}
}

// fail closes the connection. The writes that wait have an unknown outcome.
func (c *connection) fail(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if isClosed(c.closed) {
		return
	}
	close(c.closed)
	c.retireLocked(c.isRepeatable)
	// The cause is not wrapped: an error of the connection is no refusal of these requests.
	err := fmt.Errorf("the connection to %s has ended, and the request may have been executed: %v", c.address.name, cause)
	for id, k := range c.calls {
		c.remove(id)
		k.done <- err
	}
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}

// signal wakes the receiver of a channel that has room for one value.
func signal(channel chan<- struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}
