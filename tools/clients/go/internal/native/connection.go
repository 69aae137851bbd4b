package native

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/peer"

	"quoin/internal/wire"
)

const (
	bufferBytes = 64 << 10
	// Callers wait while this much is unsent.
	queuedBytesMax = 1 << 20
	// An empty socket accepts this much without blocking.
	directBytesMax = 4 << 10
	// A reply of this size gets the connection to itself if it takes this long to arrive.
	longReplyBytes, longReplyTime = 256 << 10, 50 * time.Millisecond
)

// pending is a request in flight.
type pending struct {
	// The call is nil if it was cancelled, or belongs to the session.
	call        *call
	isOfSession bool
	// The number of the write to the socket that contains the request.
	batch uint32
}

// connection pipelines the requests of many goroutines to one server.
type connection struct {
	// These are atomic, and come first for their alignment. reads counts the reads from the socket.
	lastID, reads uint64
	token         atomic.Value // the string of the last successful login
	// loggingIn holds a value during a login, so that an old token cannot overtake a new one.
	loggingIn  chan struct{}
	lastLeader atomic.Value // the wire.LeaderID that the member has last reported

	address address
	// conn is the socket, with TLS if that is used. Closing only the socket never blocks.
	socket      *meteredSocket
	conn        net.Conn
	in          *bufio.Reader
	peer        peer.Peer
	server      wire.Preamble
	features    wire.Features
	firstLeader wire.LeaderID
	// The session receives the replies to its writes.
	session      *session
	carriesLists bool

	// A replaced connection serves only the watch streams that it has, and is retired after the last.
	replaced   chan struct{}
	wakeWriter chan struct{}
	// A retired connection accepts no requests, and closes after its last reply.
	retired, closed chan struct{}

	mu      sync.Mutex
	calls   map[uint64]pending
	streams map[uint64]*stream
	// The frames for the next write to the socket, and its number.
	next  batch
	batch uint32
	// The memory of the previous batch and of the nonce's frame, for reuse.
	spare []byte
	nonce *wire.Request
	// Whether a goroutine writes to the socket, or has been woken for that.
	isWriting bool
	// If callers wait for a limit, this is closed when they should look again.
	hasRoom chan struct{}
}

func newConnection(to address, socket *meteredSocket, conn net.Conn) *connection {
	c := &connection{
		address: to, socket: socket, conn: conn, peer: peer.Peer{Addr: socket.RemoteAddr()},
		wakeWriter: make(chan struct{}, 1), retired: make(chan struct{}), closed: make(chan struct{}),
		calls: map[uint64]pending{}, streams: map[uint64]*stream{},
		replaced: make(chan struct{}), loggingIn: make(chan struct{}, 1),
		nonce: wire.NewRequest(wire.Nonce),
	}
	setField(&c.peer, "LocalAddr", socket.LocalAddr())
	c.in = bufio.NewReaderSize(c, bufferBytes)
	return c
}

func (c *connection) start() {
	c.lastLeader.Store(c.firstLeader)
	go c.writeFrames()
	go func() {
		c.fail(c.readFrames())
		c.session.endAppliedOn(c)
	}()
}

// Read counts its calls, so that a long reply is not mistaken for silence.
func (c *connection) Read(into []byte) (int, error) {
	defer atomic.AddUint64(&c.reads, 1)
	return c.conn.Read(into)
}

func (c *connection) nextID() uint64 { return atomic.AddUint64(&c.lastID, 1) }

// checkSupport returns an error if the server cannot accept a request.
func (c *connection) checkSupport(request *wire.Request) error {
	if request.IsAtomic() && c.features&wire.AtomicOps == 0 {
		return errNoAtomicOps
	}
	if int64(request.Len()) > c.server.FrameBytesMax {
		return leaveToGRPC(request, rpctypes.ErrGRPCRequestTooLarge)
	}
	return nil
}

// send queues a frame. The call is nil for the frames of a watch stream.
func (c *connection) send(ctx context.Context, frame []byte, k *call) error {
	var reserve int64
	if k != nil && k.request.Kind() == wire.ClaimWait {
		reserve = c.probeReserve()
	}
	if err := c.lockWithRoom(ctx, reserve); err != nil {
		return err
	}
	defer c.mu.Unlock()
	if k == nil {
		c.queue(frame)
	} else {
		c.sendCall(frame, k, pending{call: k})
	}
	return nil
}

// sendWrite sends a write of the session. If it cannot, it returns a channel that is closed when the
// session should look again.
func (c *connection) sendWrite(k *call) (retry <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if isClosed(c.retired) {
		return c.retired
	}
	if c.isFull(c.probeReserve()) {
		return c.nextRoom()
	}
	c.nextID() // The monitor recognizes a connection in use by its ids.
	c.reserveNonce(k.id)
	c.sendCall(k.request.Seal(k.id), k, pending{isOfSession: true})
	return nil
}

// sendCall needs mu.
func (c *connection) sendCall(frame []byte, k *call, p pending) {
	if k.trace != nil {
		frame = append(k.trace.Seal(k.id), frame...)
	}
	// A lone caller saves the switch to the writer. The server has read all that was sent before.
	isAlone := len(c.calls)+len(c.streams) == 0 && !c.isWriting && len(frame) <= directBytesMax
	p.batch, k.connection = c.batch, c
	c.calls[k.id] = p
	c.next.add(frame)
	if isAlone {
		c.flush()
	} else {
		c.scheduleFlush()
	}
}

// probeReserve is the number of places that slow requests leave for the one that shows that the member is
// alive. Writes may wait for a disk, and consumers for an item.
func (c *connection) probeReserve() int64 { return c.server.InFlightMax / 128 }

// isFull needs mu.
func (c *connection) isFull(reserve int64) bool {
	return int64(len(c.calls))+reserve >= c.server.InFlightMax || len(c.next.frames) >= queuedBytesMax
}

// nextRoom needs mu.
func (c *connection) nextRoom() <-chan struct{} {
	if c.hasRoom == nil {
		c.hasRoom = make(chan struct{})
	}
	return c.hasRoom
}

// awaitRoom waits for announceRoom, or until a channel is closed. It needs mu, and releases it meanwhile.
func (c *connection) awaitRoom(ended <-chan struct{}) {
	hasRoom := c.nextRoom()
	c.mu.Unlock()
	defer c.mu.Lock()
	select {
	case <-hasRoom:
	case <-ended:
	}
}

// awaitWrites returns when the writes of the session have their replies, or the connection is retired.
func (c *connection) awaitWrites() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.hasOpenWrites() && !isClosed(c.retired) {
		c.awaitRoom(c.retired)
	}
}

// hasOpenWrites needs mu.
func (c *connection) hasOpenWrites() bool {
	for _, p := range c.calls {
		if p.isOfSession {
			return true
		}
	}
	// A session request must also list the nonce of a cancelled write, so that has to be drawn first.
	return c.next.lastTicket != 0
}

// lockWithRoom waits until the connection accepts a request. Unless it fails, it locks mu.
func (c *connection) lockWithRoom(ctx context.Context, reserve int64) error {
	for !isClosed(ctx.Done()) {
		c.mu.Lock()
		if isClosed(c.retired) {
			c.mu.Unlock()
			return errNotExecuted
		}
		if !c.isFull(reserve) {
			return nil
		}
		hasRoom := c.nextRoom()
		c.mu.Unlock()
		select {
		case <-hasRoom:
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

func (c *connection) readFrames() error {
	for {
		frame, err := c.readFrame()
		if err == nil && frame.ID == 0 {
			err = c.goAway(frame)
		}
		if err != nil {
			return err
		}
		c.mu.Lock()
		k, s := c.calls[frame.ID].call, c.streams[frame.ID]
		c.remove(frame.ID)
		c.mu.Unlock()
		if k != nil {
			k.reply = frame
			k.done <- nil
		} else if s != nil {
			s.inbox.add(frame, s.ctx.Done())
		} else if wire.IsTicket(frame.ID) {
			c.session.receive(c, frame)
		}
	}
}

// readFrame moves the other reads away from a list that arrives slowly. If the caller of that list
// gives up, the connection closes, which ends the transfer.
func (c *connection) readFrame() (wire.Frame, error) {
	if c.carriesLists {
		long, length, err := wire.PeekFrame(c.in)
		if err != nil {
			return wire.Frame{}, err
		}
		if length >= longReplyBytes {
			arrived := make(chan struct{})
			defer close(arrived)
			defer time.AfterFunc(longReplyTime, func() { c.makeWay(long, arrived) }).Stop()
		}
	}
	return wire.ReadFrame(c.in)
}

// makeWay retires the connection once a long reply delays another call, or has lost its caller. A
// program that reads one page after another keeps its connection.
func (c *connection) makeWay(long uint64, arrived <-chan struct{}) {
	for isInTheWay := false; !isInTheWay && !isClosed(arrived); time.Sleep(longReplyTime) {
		c.mu.Lock()
		for id, p := range c.calls {
			isAwaited := p.isOfSession || p.call != nil && p.call.request.Kind() != wire.Leader
			isAbandoned, isDelayed := id == long && !isAwaited, id != long && isAwaited
			isInTheWay = isInTheWay || isAbandoned || isDelayed
		}
		// A repeated result has no request here, and would be repeated on the next connection, too.
		if _, isRequested := c.calls[long]; isInTheWay && isRequested {
			c.retireLocked(func(id uint64) bool { return id != long && c.isRepeatable(id) })
		}
		c.mu.Unlock()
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
	var unlisted []uint64
	c.mu.Lock()
	for id, p := range c.calls {
		if p.isOfSession && !accepted[id] {
			unlisted = append(unlisted, id)
		}
	}
	c.retireLocked(func(id uint64) bool { return !accepted[id] })
	c.mu.Unlock()
	c.session.reject(unlisted)
	return nil
}

// cancel ends the wait for a reply. It reports false if the call is done.
func (c *connection) cancel(k *call) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.calls[k.id]; p.call != k && !p.isOfSession {
		return false
	}
	c.calls[k.id] = pending{}
	c.queue(wire.NewRequest(wire.Cancel).Seal(k.id))
	if isClosed(c.retired) {
		c.remove(k.id)
	}
	return true
}

// forget stops waiting for the reply to a write of the session, so that a retired connection can close.
func (c *connection) forget(ticket uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(ticket)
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
func (c *connection) isRepeatable(id uint64) bool {
	p := c.calls[id]
	return p.batch == c.batch || p.call != nil && !p.call.request.IsWrite()
}

// isRecoverable reports whether another member can complete a call. It needs mu.
func (c *connection) isRecoverable(id uint64) bool { return wire.IsTicket(id) || c.isRepeatable(id) }

// replace retires a connection unless it has watches, which move only if they lose nothing by that.
func (c *connection) replace() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !isClosed(c.replaced) {
		close(c.replaced)
	}
	for _, s := range c.streams {
		if s.kind == wire.WatchCreate {
			c.free(c.isRepeatable)
			return
		}
	}
	c.retireLocked(c.isRepeatable)
}

// retire ends the streams, and frees the calls that may move to another connection. These must
// include all that have not reached the socket. The others keep waiting for their replies.
func (c *connection) retire(mayMove func(id uint64) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retireLocked(mayMove)
}

func (c *connection) retireLocked(mayMove func(id uint64) bool) {
	if !isClosed(c.retired) {
		close(c.retired)
	}
	c.next = batch{}
	for _, s := range c.streams {
		s.end(errNotExecuted)
	}
	c.free(mayMove)
	if len(c.calls) == 0 {
		c.socket.Close()
	}
}

// free removes the calls that are cancelled or may move. It needs mu.
func (c *connection) free(mayMove func(id uint64) bool) {
	for id, p := range c.calls {
		if p.call == nil && !p.isOfSession || mayMove(id) {
			delete(c.calls, id)
			if p.call != nil {
				p.call.done <- errNotExecuted
			}
		}
	}
	c.announceRoom()
}

// fail closes the connection. The waiting writes without a ticket have an unknown outcome.
func (c *connection) fail(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if isClosed(c.closed) {
		return
	}
	close(c.closed)
	c.retireLocked(c.isRecoverable)
	// The cause is not wrapped: an error of the connection is no refusal of these requests.
	err := fmt.Errorf("the connection to %s has ended, and the request may have been executed: %v", c.address.name, cause)
	for id, p := range c.calls {
		c.remove(id)
		p.call.done <- err
	}
}
