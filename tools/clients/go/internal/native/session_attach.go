// This file takes a session from the state detached to the next one.

package native

import (
	"context"
	"errors"
	"time"

	"quoin/internal/wire"
)

// A session sends this many requests without a pause.
const immediateAttempts = 2

var (
	errSessionLost   = errors.New("the cluster no longer knows this client")
	errSessionCopied = errors.New("a copy of this process has used its session")
)

// attach makes one attempt to continue the session on the link's connection.
func (s *session) attach(ctx context.Context) {
	// On one connection, a repeated error 20 could overtake the first reply, and be taken for it.
	if s.connection != nil {
		s.connection.awaitWrites()
	}
	s.markSentInDoubt()
	s.pause(ctx)
	// The limit ends the searches when all callers have given up.
	waiting, cancel := context.WithTimeout(ctx, 2*searchWaitMax)
	defer cancel()
	c := s.link.connectionForWrite(waiting, true)
	if c == nil && waiting.Err() != nil || ctx.Err() != nil {
		return
	}
	id, err := s.requestAsUser(ctx, c)
	if refusalOf(err).ConcernsMember() {
		s.link.leave(ctx, c)
	}
	if ctx.Err() == nil {
		s.conclude(c, id, err)
	}
}

func (s *session) markSentInDoubt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.window.writes() {
		if k.state == sent {
			k.state = inDoubt
		}
	}
}

// pause counts an attempt, and delays it if the earlier ones have not helped.
func (s *session) pause(ctx context.Context) {
	s.mu.Lock()
	earlier := s.attempts
	s.attempts++
	s.mu.Unlock()
	if earlier >= immediateAttempts {
		sleep(ctx, pauseAfter(earlier-immediateAttempts, retryPauseMax))
	}
}

// requestAsUser logs in and sends a session request. The connection is nil if only gRPC works.
func (s *session) requestAsUser(ctx context.Context, c *connection) (wire.SessionID, error) {
	if c == nil {
		return 0, errNoSession
	}
	if token := s.takeRefusedToken(); token != nil {
		err := s.account.renewToken(ctx, c, *token)
		if err != nil && refusalOf(err).Code != wire.AuthNotEnabled {
			return 0, err
		}
	}
	var id wire.SessionID
	err := s.account.asUser(ctx, c, func() error { return s.request(ctx, c, &id) })
	return id, err
}

func (s *session) takeRefusedToken() *string {
	s.mu.Lock()
	defer s.mu.Unlock()
	token := s.refusedToken
	s.refusedToken = nil
	return token
}

// request sends a session request. The kept results arrive before its reply.
func (s *session) request(ctx context.Context, c *connection, id *wire.SessionID) error {
	k := s.beginAttaching()
	defer k.recycle()
	if err := c.send(ctx, k.request.Seal(k.id), k); err != nil {
		return err
	}
	return c.finish(ctx, k, id)
}

// beginAttaching returns the next session request.
func (s *session) beginAttaching() *call {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = attaching
	s.number++
	k := newCall()
	k.id = wire.Ticket(s.number, 0)
	oldest := s.number
	if s.window.len() > 0 {
		oldest = s.window.oldest
	}
	k.request.Encode(wire.LongSession{ID: s.id, Oldest: oldest, Nonces: s.nonces.since(oldest)})
	return k
}

// conclude acts on the answer to a session request.
func (s *session) conclude(c *connection, id wire.SessionID, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch refusal := refusalOf(err); {
	case err == nil && id == 0:
		s.abandonToCopy()
	case err == nil:
		s.becomeAttached(c, id)
	case err == errNotExecuted, refusal.IsTemporary(), refusal.Code == wire.TooManyRequests:
		s.state = detached
	case refusal.NeedsLogin() && s.account.hasPassword():
		// The users have changed again since the login.
		s.state = detached
	case refusal.NeedsLogin():
		// Only the program can supply another token.
		s.endWritesWithoutSession(err, err)
		s.state = detached
	default:
		s.becomeUnavailable(c, err)
	}
}

// abandonToCopy gives up a session that a copy of this process has used. It needs mu.
func (s *session) abandonToCopy() {
	s.failWrites(inDoubt, errSessionCopied)
	// The copy may have sent these writes again.
	s.failWrites(rejected, errSessionCopied)
	for len(s.queued) > 0 && s.queued[0].isRequeued {
		k := s.queued[0]
		s.queued = s.queued[1:]
		k.done <- unknownOutcome(k.request.Kind(), errSessionCopied)
	}
	s.state = detached
	s.id = 0
}

// becomeAttached needs mu.
func (s *session) becomeAttached(c *connection, id wire.SessionID) {
	if id != s.id {
		s.failWrites(inDoubt, errSessionLost)
	}
	s.requeue()
	s.state = attached
	s.id = id
	s.connection = c
}

// becomeUnavailable needs mu.
func (s *session) becomeUnavailable(c *connection, cause error) {
	s.endWritesWithoutSession(cause, errNoSession)
	s.state = unavailable
	s.connection = c
	s.unavailableUntil = time.Now().Add(unavailableTime)
}

// endWritesWithoutSession fails the writes in doubt, and returns the others to their callers. It needs mu.
func (s *session) endWritesWithoutSession(cause, resultOfOthers error) {
	s.failWrites(inDoubt, cause)
	s.requeue()
	s.endQueued(resultOfOthers)
}

// requeue puts the writes of the window before the queued ones. It needs mu.
func (s *session) requeue() {
	writes := s.window.writes()
	for _, k := range writes {
		k.connection.forget(k.id)
		k.state = queued
		k.isRequeued = true
	}
	s.window = window{}
	s.queued = append(writes, s.queued...)
}
