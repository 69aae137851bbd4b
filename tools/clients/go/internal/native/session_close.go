// This file ends the sessions of a client that is closed.

package native

import (
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quoin/internal/wire"
)

// Closing a session waits this long for a full socket to accept the frame.
const closeWaitMax = 50 * time.Millisecond

// closeHook closes the sessions within Client.Close, because a program may exit right after that.
// clientv3 has no callback for this, but cancels its context and then closes its Lease.
type closeHook struct {
	clientv3.Lease
	transport *Transport
}

func (h closeHook) Close() error {
	if h.transport.client.Ctx().Err() != nil {
		h.transport.calls.session.close()
		h.transport.listingWrites.session.close()
	}
	return h.Lease.Close()
}

// close lets the cluster free the results of an attached session. It waits for no reply.
func (s *session) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state != attached {
		return
	}
	s.number++
	s.connection.sendAndFlush(wire.NewRequest(wire.SessionClose).Seal(wire.Ticket(s.number, 0)), closeWaitMax)
	s.state = detached
	s.id = 0
}
