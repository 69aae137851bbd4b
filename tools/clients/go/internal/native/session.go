package native

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quoin/internal/wire"
)

const (
	// The cluster may have evicted a session that has been idle for this long.
	sessionIdleMax = time.Minute
	// After the cluster has refused a session, writes go without tickets for this long.
	refusalPause = time.Second
)

// errNoSession means that a write has had no effect, and has to be sent without a ticket.
var errNoSession = errors.New("the cluster offers no session")

// session makes each write of a link take effect once, on whichever connection. It follows the section
// "Sessions" of docs/reference/protocol.md. While all is well, callers send their own writes; the
// goroutine run does everything else.
type session struct {
	link    *link
	account *account
	started sync.Once
	wake    chan struct{}

	// mu is locked before that of a connection.
	mu sync.Mutex
	id wire.SessionID
	// The last number that was sent.
	number uint64
	// The connection of the last session reply, and whether it still accepts writes.
	connection  *connection
	isConfirmed bool
	// sent[i] is the write with the number oldest+i, or nil if nobody waits for it. sent[0] is never nil.
	sent   []*call
	oldest uint64
	// The writes that have no number, in their order.
	unsent []*call
	// The number of session requests since a write has last got its result.
	attempts             int
	usedAt, refusedUntil time.Time
}

// roundTrip makes a call within the session if it can, and otherwise on the given connection.
func (s *session) roundTrip(ctx context.Context, c *connection, k *call, response interface{}) error {
	if !k.request.TakesTicket() || !c.hasSessions() || isClosed(ctx.Done()) {
		return c.roundTrip(ctx, k, response)
	}
	// Such a write must fail at once, and not wait behind a session request.
	if k.request.RequiresLeader() {
		if err := c.checkLeader(ctx); err != nil {
			return err
		}
	}
	if s.add(k) {
		if err := k.await(ctx, s.cancel, response); err != errNoSession {
			return err
		}
	}
	return c.roundTrip(ctx, k, response)
}

// add reports whether the session has accepted a write.
func (s *session) add(k *call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.sent) == 0 {
		now := time.Now()
		if now.Before(s.refusedUntil) || isClosed(s.link.open.Done()) {
			return false
		}
		s.isConfirmed = s.isConfirmed && now.Sub(s.usedAt) < sessionIdleMax
		s.usedAt = now
	}
	if len(s.unsent) > 0 || !s.isConfirmed || s.send(k) != nil {
		s.unsent = append(s.unsent, k)
		s.started.Do(func() { go s.run() })
		signal(s.wake)
	}
	return true
}

// send numbers and sends a write, or returns a channel to wait for. It needs mu and a confirmation.
func (s *session) send(k *call) (retry <-chan struct{}) {
	// The caller has checked the limit of an earlier member.
	if int64(k.request.Len()) > s.connection.server.FrameBytesMax {
		k.done <- errNotExecuted
		return nil
	}
	if len(s.sent) > wire.OpenMax {
		return s.wake
	}
	k.id = wire.Ticket(s.number+1, len(s.sent))
	if retry = s.connection.sendWrite(k); retry == nil {
		s.number++
		s.oldest = s.number - uint64(len(s.sent))
		s.sent, k.isInDoubt = append(s.sent, k), true
	}
	return retry
}

// find returns the write that waits for the reply to a ticket, or nil. It needs mu.
func (s *session) find(ticket uint64) *call {
	if i := wire.NumberOf(ticket) - s.oldest; i < uint64(len(s.sent)) {
		return s.sent[i]
	}
	return nil
}

// remove takes a write out of sent. It needs mu.
func (s *session) remove(ticket uint64) {
	s.sent[wire.NumberOf(ticket)-s.oldest] = nil
	if len(s.sent) == 1 {
		// A lone caller reuses the memory.
		s.sent = s.sent[:0]
	}
	for len(s.sent) > 0 && s.sent[0] == nil {
		s.sent, s.oldest = s.sent[1:], s.oldest+1
	}
	if len(s.unsent) > 0 {
		signal(s.wake)
	}
}

// receive processes the first or a repeated reply to a write. A request for a login counts as a
// result: the write has had no effect, and its caller logs in and repeats it.
func (s *session) receive(c *connection, reply wire.Frame) {
	var refusal wire.Refusal
	if reply.Kind == wire.Error {
		if refusal = refusalOf(reply.Decode(nil)); refusal.IsUncertain() || refusal.Code == wire.NoLeader {
			s.link.reconsider(c, failing)
		}
	}
	s.mu.Lock()
	k := s.find(reply.ID)
	switch {
	case k == nil:
	case refusal.IsTemporary() && !(refusal.Code == wire.NoLeader && k.request.RequiresLeader()):
		k.isInDoubt, s.isConfirmed = refusal.IsUncertain(), false
		signal(s.wake)
		k = nil
	default:
		s.remove(reply.ID)
		s.attempts = 0
	}
	s.mu.Unlock()
	if k != nil {
		k.reply = reply
		k.done <- nil
	}
}

// cancel forgets a write whose caller has given up. It reports false if the write is done.
func (s *session) cancel(k *call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.find(k.id) == k {
		s.remove(k.id)
		s.connection.cancel(k)
		return true
	}
	for i, other := range s.unsent {
		if other == k {
			s.unsent = append(s.unsent[:i], s.unsent[i+1:]...)
			return true
		}
	}
	return false
}

// run sends the writes that had to wait, and confirms the session when needed, until the client closes.
func (s *session) run() {
	for open := s.link.open; open.Err() == nil; {
		var retry, retired <-chan struct{}
		s.mu.Lock()
		if s.isConfirmed = s.isConfirmed && !isClosed(s.connection.retired); s.isConfirmed {
			retired = s.connection.retired
			for len(s.unsent) > 0 && retry == nil {
				if retry = s.send(s.unsent[0]); retry == nil {
					s.unsent[0], s.unsent = nil, s.unsent[1:]
				}
			}
		}
		mustConfirm := !s.isConfirmed && len(s.sent)+len(s.unsent) > 0
		s.mu.Unlock()
		if mustConfirm {
			s.confirm(open)
			continue
		}
		select {
		case <-s.wake:
		case <-retry:
		case <-retired:
		case <-open.Done():
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// gRPC is closed, too, so it sends nothing, and gives each call the usual error.
	s.requeue(nil)
	s.release(errNotExecuted)
}

// confirm makes one attempt to continue the session on the link's connection.
func (s *session) confirm(ctx context.Context) {
	// The first replies are better than repeated ones: they include long results and refusals.
	if s.connection != nil {
		s.connection.awaitWrites()
	}
	s.mu.Lock()
	attempts := s.attempts
	s.attempts++
	s.mu.Unlock()
	if attempts > 1 {
		sleep(ctx, pauseAfter(attempts-2, retryPauseMax))
	}
	// The limit ends the searches when all callers have given up.
	waiting, cancel := context.WithTimeout(ctx, 2*searchWaitMax)
	defer cancel()
	c := s.link.connectionFor(waiting, true, true)
	if c == nil && waiting.Err() != nil || ctx.Err() != nil {
		return
	}
	id, err := wire.SessionID(0), errNoSession
	if c != nil && c.hasSessions() {
		err = s.account.asUser(ctx, c, func() error { return s.request(ctx, c, &id) })
	}
	if refusal := refusalOf(err); refusal.IsUncertain() || refusal.Code == wire.NoLeader {
		s.link.leave(ctx, c)
	}
	if ctx.Err() == nil {
		s.conclude(c, id, err)
	}
}

// request sends a session request. The kept results arrive before its reply.
func (s *session) request(ctx context.Context, c *connection, id *wire.SessionID) error {
	k := newCall()
	defer k.recycle()
	s.mu.Lock()
	s.number++
	k.id = wire.Ticket(s.number, 0)
	s.mu.Unlock()
	k.request.Encode(s.id)
	if err := c.send(ctx, k.request.Seal(k.id), k); err != nil {
		return err
	}
	return c.finish(ctx, k, id)
}

// conclude acts on the answer to a session request.
func (s *session) conclude(c *connection, id wire.SessionID, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch refusal := refusalOf(err); {
	case err == nil:
		if id != s.id {
			err = errors.New("the cluster no longer knows this client")
		}
		s.requeue(err)
		s.id, s.connection, s.isConfirmed = id, c, true
	case err == errNotExecuted, refusal.IsTemporary(), refusal.Code == wire.TooManyRequests:
	case refusal.NeedsLogin() && s.account.hasPassword():
		// The users have changed again since the login.
	case refusal.NeedsLogin():
		s.requeue(err)
		s.release(err)
	default:
		s.requeue(err)
		s.release(errNoSession)
		s.refusedUntil = time.Now().Add(refusalPause)
	}
}

// requeue puts the sent writes before the unsent ones. If the session is lost, those that may have
// taken place fail instead. It needs mu.
func (s *session) requeue(loss error) {
	var again []*call
	for _, k := range s.sent {
		switch {
		case k == nil:
		case k.isInDoubt && loss != nil:
			k.done <- unknownOutcome(k.request.Kind(), loss)
		default:
			again = append(again, k)
		}
	}
	s.sent, s.unsent = nil, append(again, s.unsent...)
}

// endWritesThatRequireLeader acts for the server, which cannot end the writes that the session holds.
func (s *session) endWritesThatRequireLeader() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range append([]*call(nil), s.sent...) {
		if k == nil || !k.request.RequiresLeader() {
			continue
		}
		s.remove(k.id)
		s.connection.cancel(k)
		if k.isInDoubt {
			k.done <- unknownOutcome(k.request.Kind(), rpctypes.ErrGRPCNoLeader)
		} else {
			k.done <- rpctypes.ErrGRPCNoLeader
		}
	}
	var patient []*call
	for _, k := range s.unsent {
		if k.request.RequiresLeader() {
			k.done <- rpctypes.ErrGRPCNoLeader
		} else {
			patient = append(patient, k)
		}
	}
	s.unsent = patient
}

// longestWrite returns the bytes of the longest write that waits for its reply.
func (s *session) longestWrite() (bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.sent {
		if k != nil && k.request.Len() > bytes {
			bytes = k.request.Len()
		}
	}
	return bytes
}

// release returns the unsent writes to their callers. It needs mu.
func (s *session) release(err error) {
	for _, k := range s.unsent {
		k.done <- err
	}
	s.unsent, s.attempts = nil, 0
}

// unknownOutcome returns an error after which clientv3 does not repeat a write of this kind.
func unknownOutcome(kind wire.Kind, cause error) error {
	code := codes.Unavailable
	if kind == wire.LeaseGrant || kind == wire.LeaseRevoke {
		code = codes.Unknown
	}
	return status.Errorf(code, "quoin: the request may have been executed, and its result is lost: %v", cause)
}
