// This file passes the frames of a connection to its socket.

package native

import (
	"context"
	"runtime"
	"time"
)

// batch is the content of one write to the socket.
type batch struct {
	frames         []byte
	hasLongRequest bool
	// The ticket of the last write that needs a nonce; 0 if there is none.
	lastTicket uint64
	// The position of the space for the nonce's frame.
	nonceAt int
}

// reserveNonce leaves space for a nonce before the first write of a batch. The nonce itself must be
// drawn after the call of the last write has begun. It needs mu.
func (c *connection) reserveNonce(ticket uint64) {
	if c.next.lastTicket == 0 {
		c.next.nonceAt = len(c.next.frames)
		c.next.frames = append(c.next.frames, make([]byte, c.nonce.Len())...)
	}
	c.next.lastTicket = ticket
}

func (b *batch) add(frame []byte) {
	b.frames = append(b.frames, frame...)
	if len(frame) >= longRequestBytes {
		b.hasLongRequest = true
	}
}

// queue needs mu.
func (c *connection) queue(frame []byte) {
	c.next.add(frame)
	c.scheduleFlush()
}

// scheduleFlush needs mu.
func (c *connection) scheduleFlush() {
	if len(c.next.frames) > 0 && !c.isWriting {
		c.isWriting = true
		signal(c.wakeWriter)
	}
}

func (c *connection) writeFrames() {
	for {
		select {
		case <-c.wakeWriter:
		case <-c.closed:
			return
		}
		// Callers that are ready to run add their requests to this write.
		runtime.Gosched()
		c.mu.Lock()
		c.flush()
		c.mu.Unlock()
	}
}

// flush writes the next batch. It needs mu, and releases it meanwhile.
func (c *connection) flush() {
	c.isWriting = true
	if len(c.next.frames) > 0 {
		b := c.takeBatch()
		c.mu.Unlock()
		err := c.writeBatch(b)
		c.mu.Lock()
		if err != nil {
			// The reader finds the error, too, after the replies that have arrived before it.
			c.retireLocked(c.isRepeatable)
		}
		if cap(b.frames) <= queuedBytesMax {
			c.spare = b.frames[:0]
		}
	}
	c.isWriting = false
	c.scheduleFlush()
	if !c.isWriting {
		c.announceRoom()
	}
}

// takeBatch completes the next batch, and begins another. It needs mu.
func (c *connection) takeBatch() batch {
	b := c.next
	if b.lastTicket != 0 {
		copy(b.frames[b.nonceAt:], c.nonce.Seal(c.session.nonces.draw(b.lastTicket)))
	}
	c.next = batch{frames: c.spare}
	c.spare = nil
	c.batch++
	c.announceRoom()
	return b
}

func (c *connection) writeBatch(b batch) error {
	if b.hasLongRequest {
		c.socket.beginLongRequest()
		defer c.socket.endLongRequest()
	}
	_, err := c.conn.Write(b.frames)
	return err
}

// sendAndFlush returns when the socket has accepted a frame, or the time has passed.
func (c *connection) sendAndFlush(frame []byte, waitMax time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queue(frame)
	for c.isWriting && !isClosed(c.retired) && ctx.Err() == nil {
		c.awaitRoom(ctx.Done())
	}
}
