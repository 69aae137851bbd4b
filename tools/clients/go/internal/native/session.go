package native

import (
	"context"
	"errors"
	"sync"
	"time"

	"quoin/internal/wire"
)

const (
	// The cluster may have evicted a session that has been idle for this long.
	sessionIdleMax = time.Minute
	// After the cluster has refused a session, writes go without tickets for this long.
	unavailableTime = time.Second
)

// errNoSession means that a write has had no effect, and has to be sent without a ticket.
var errNoSession = errors.New("the cluster offers no session")

type sessionState int

const (
	// No write may be sent.
	detached sessionState = iota
	// The client waits for the session reply.
	attaching
	// Writes get tickets.
	attached
	// Writes go without tickets.
	unavailable
)

type writeState int

const (
	// The write has no ticket, and has had no effect.
	queued writeState = iota
	sent
	// The write may have taken effect.
	inDoubt
	// The last attempt has had no effect.
	rejected
	// The write has taken effect, and only its old connection can deliver the result.
	applied
)

// session makes each write of a link take effect once, on whichever connection. It follows the section
// "Sessions" of docs/reference/protocol.md. While all is well, callers send their own writes; the
// goroutine run does everything else.
type session struct {
	link    *link
	account *account
	started sync.Once
	wake    chan struct{}
	nonces  nonceLog

	// mu is locked before that of a connection.
	mu    sync.Mutex
	state sessionState
	id    wire.SessionID
	// The last number that was sent.
	number uint64
	// The connection on which the session has last become attached or unavailable; nil if there was none.
	connection *connection
	// The queued writes, in the order of their calls.
	queued []*call
	window window
	// The applied writes, by their tickets.
	applied map[uint64]*call
	// The token that has to be replaced before the next session request; nil if there is none.
	refusedToken *string
	// The number of session requests since a write has last got its result.
	attempts                 int
	usedAt, unavailableUntil time.Time
}

func newSession(l *link, account *account) *session {
	return &session{link: l, account: account, wake: make(chan struct{}, 1), applied: map[uint64]*call{}}
}

// roundTrip makes a call within the session if it can, and otherwise on the given connection.
func (s *session) roundTrip(ctx context.Context, c *connection, k *call, response interface{}) error {
	k.state = queued
	if !k.request.TakesTicket() || isClosed(ctx.Done()) {
		return c.roundTrip(ctx, k, response)
	}
	// Such a write must fail at once, and not wait behind a session request.
	if k.request.RequiresLeader() {
		if err := c.checkLeader(ctx); err != nil {
			return err
		}
	}
	if s.add(c, k) {
		if err := k.await(ctx, s.cancel, response); err != errNoSession {
			return err
		}
	}
	return c.roundTrip(ctx, k, response)
}

// add reports whether the session has accepted a write.
func (s *session) add(current *connection, k *call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.window.len() == 0 {
		s.detachIfStale(current)
	}
	if s.state == unavailable || isClosed(s.link.open.Done()) {
		return false
	}
	if s.state == attached && len(s.queued) == 0 {
		if retry := s.send(k); retry == nil {
			return true
		}
	}
	s.queued = append(s.queued, k)
	s.started.Do(func() { go s.run() })
	signal(s.wake)
	return true
}

// detachIfStale ends a state that rests on an old answer of the cluster. It needs mu.
func (s *session) detachIfStale(current *connection) {
	now := time.Now()
	switch s.state {
	case attached:
		if now.Sub(s.usedAt) >= sessionIdleMax {
			s.state = detached
		}
	case unavailable:
		if now.After(s.unavailableUntil) || current != s.connection {
			s.state = detached
		}
	}
	s.usedAt = now
}

// send numbers and sends a write, or returns a channel to wait for. It needs mu and the state attached.
func (s *session) send(k *call) (retry <-chan struct{}) {
	// The caller has checked an earlier member.
	if err := s.connection.checkSupport(&k.request); err != nil {
		k.done <- err
		return nil
	}
	if s.window.len() > wire.OpenMax {
		return s.wake
	}
	k.id = wire.Ticket(s.number+1, s.window.len())
	if retry := s.connection.sendWrite(k); retry != nil {
		return retry
	}
	s.number++
	k.state = sent
	k.hasTransientError = false
	s.window.push(k)
	return nil
}

// sendQueued sends writes until one has to wait, and returns the channel for that. It needs mu.
func (s *session) sendQueued() (retry <-chan struct{}) {
	for len(s.queued) > 0 {
		if retry := s.send(s.queued[0]); retry != nil {
			return retry
		}
		s.queued[0] = nil
		s.queued = s.queued[1:]
	}
	return nil
}

// run sends the queued writes, and attaches the session when needed, until the client closes.
func (s *session) run() {
	defer s.endAllWrites()
	for open := s.link.open; open.Err() == nil; {
		var retry, retired <-chan struct{}
		s.mu.Lock()
		if s.state == attached && isClosed(s.connection.retired) {
			s.state = detached
		}
		if s.state == attached {
			retired = s.connection.retired
			retry = s.sendQueued()
		}
		mustAttach := s.state == detached && s.window.len()+len(s.queued) > 0
		s.mu.Unlock()
		if mustAttach {
			s.attach(open)
			continue
		}
		select {
		case <-s.wake:
		case <-retry:
		case <-retired:
		case <-open.Done():
		}
	}
}

// longestWrite returns the bytes of the longest write that waits for its reply.
func (s *session) longestWrite() (bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.window.writes() {
		if k.request.Len() > bytes {
			bytes = k.request.Len()
		}
	}
	return bytes
}
