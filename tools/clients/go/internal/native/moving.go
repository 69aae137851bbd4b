package native

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"quoin/internal/wire"
)

const (
	// A stream asks this often for its progress, so that a quiet watch needs no old history to move.
	progressInterval = 2 * time.Second
	moveTimeout      = 10 * time.Second
)

var errCannotMove = errors.New("the watches cannot continue on this member")

// movingStream is the call Watch. When the link replaces its connection, the stream creates its watches
// on the new one, and leaves the old one only if all of them can continue. clientv3 would resume each
// watch at its last event, which may be compacted, so it must not see the move.
type movingStream struct {
	link *link
	// ctx ends with the stream.
	ctx context.Context
	// sending keeps the order of requests during a move. It is locked before mu.
	sending sync.Mutex

	mu      sync.Mutex
	current *watchStream
	watches map[int64]*position
	// The creations that have no reply yet.
	creating []*pb.WatchCreateRequest
	// The responses that have arrived on the current stream before the move was complete.
	early []*pb.WatchResponse
	// The number of responses so far, and the cluster that has sent them.
	received, cluster uint64
	// An id above all that were used. After a move, the server would use old ones again.
	nextID                 int64
	hasMoved, isInFragment bool
	// Whether the program asks for progress. Replies name no request, so the stream then does not ask.
	showsProgress bool
	// Whether the last such request of the program has no reply.
	awaitsProgress bool
}

// position is what a watch needs to continue elsewhere.
type position struct {
	request *pb.WatchCreateRequest
	// The first revision that the watch has not received.
	next int64
	// The watch has received the events up to this revision before its last move.
	repeated     int64
	isCancelling bool
}

func (p *position) advance(received int64) {
	if received >= p.next {
		p.next = received + 1
	}
}

// start returns the revision at which the watch continues. That is the last one that it has received,
// because a watch whose start does not exist yet gets no progress notifications.
func (p *position) start() int64 {
	if p.next == p.request.StartRevision {
		return p.next
	}
	return p.next - 1
}

func newMovingStream(caller context.Context, l *link, c *connection, options callOptions, account *account) *movingStream {
	ctx, cancel := context.WithCancel(caller)
	s := &movingStream{link: l, ctx: ctx, watches: map[int64]*position{}}
	s.current = newWatchStream(newStream(caller, c, options, wire.WatchCreate), account)
	go func() {
		defer cancel()
		s.follow()
	}()
	return s
}

func (s *movingStream) stream() *watchStream {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

func (s *movingStream) status() error { return s.stream().end(contextStatus(s.ctx)) }

func (s *movingStream) Context() context.Context { return s.ctx }

func (s *movingStream) Header() (metadata.MD, error) { return s.stream().Header() }

func (s *movingStream) Trailer() metadata.MD { return s.stream().Trailer() }

// CloseSend does nothing, because watches outlive the last request.
func (s *movingStream) CloseSend() error { return nil }

func (s *movingStream) SendMsg(message interface{}) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	s.mu.Lock()
	switch m, _ := message.(*pb.WatchRequest); {
	case m.GetCreateRequest() != nil:
		message = s.noteCreation(m.GetCreateRequest())
	case m.GetProgressRequest() != nil:
		s.showsProgress, s.awaitsProgress = true, true
	case m.GetCancelRequest() != nil:
		if p := s.watches[m.GetCancelRequest().WatchId]; p != nil {
			p.isCancelling = true
		}
	}
	current := s.current
	s.mu.Unlock()
	return current.SendMsg(message)
}

// noteCreation records the creation of a watch, and returns the request to send. It needs mu.
func (s *movingStream) noteCreation(m *pb.WatchCreateRequest) *pb.WatchRequest {
	id := m.WatchId
	if id == 0 && s.hasMoved {
		id = s.nextID
		s.nextID++
	}
	request := creation(m, id, m.StartRevision)
	s.creating = append(s.creating, request.GetCreateRequest())
	return request
}

// creation returns a copy of a request, with another id and start.
func creation(m *pb.WatchCreateRequest, id, start int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: m.Key, RangeEnd: m.RangeEnd, StartRevision: start, WatchId: id,
		ProgressNotify: m.ProgressNotify, Filters: m.Filters, PrevKv: m.PrevKv, Fragment: m.Fragment,
	}}}
}

func (s *movingStream) RecvMsg(message interface{}) error {
	m, ok := message.(*pb.WatchResponse)
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		if ok && len(s.early) > 0 {
			fill(m, s.early[0], s.early[0].WatchId)
			s.early[0], s.early = nil, s.early[1:]
		} else {
			current := s.current
			s.mu.Unlock()
			err := current.RecvMsg(message)
			s.mu.Lock()
			if current != s.current {
				continue
			} else if err != nil {
				return err
			}
		}
		if s.noteResponse(m) {
			return nil
		}
	}
}

// noteResponse updates the positions, and reports whether the response is for the program. It needs mu.
func (s *movingStream) noteResponse(m *pb.WatchResponse) bool {
	s.received, s.isInFragment = s.received+1, m.Fragment
	switch p := s.watches[m.WatchId]; {
	case m.Created && len(s.creating) > 0:
		p, s.creating = &position{request: s.creating[0], next: s.creating[0].StartRevision}, s.creating[1:]
		if p.next == 0 {
			p.advance(m.Header.Revision)
		}
		if !m.Canceled {
			s.watches[m.WatchId], s.cluster = p, m.Header.ClusterId
		}
		if m.WatchId >= s.nextID {
			s.nextID = m.WatchId + 1
		}
	case m.Canceled:
		delete(s.watches, m.WatchId)
	case m.WatchId == allWatches && len(m.Events) == 0:
		for _, p := range s.watches {
			p.advance(m.Header.Revision)
		}
		s.awaitsProgress = false
		return s.showsProgress
	case p == nil:
	case len(m.Events) > 0:
		p.advance(m.Events[len(m.Events)-1].Kv.ModRevision)
		for len(m.Events) > 0 && m.Events[0].Kv.ModRevision <= p.repeated {
			m.Events = m.Events[1:]
		}
		return len(m.Events) > 0
	default:
		p.advance(m.Header.Revision)
	}
	return true
}

// follow keeps the positions recent and moves the stream, until it ends. Only this goroutine changes
// current.
func (s *movingStream) follow() {
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	for replaced := s.current.connection.replaced; ; {
		select {
		case <-s.current.ctx.Done():
			return
		case <-replaced:
			replaced = nil
		case <-ticker.C:
		}
		hasMoved := replaced == nil && s.move() == nil
		if hasMoved {
			replaced = s.current.connection.replaced
		}
		s.mu.Lock()
		asks := !s.showsProgress || hasMoved && s.awaitsProgress
		s.mu.Unlock()
		if asks {
			_ = s.current.send(wire.NewRequest(wire.WatchProgress).Seal(s.current.id), false)
		}
	}
}

// move makes one attempt to continue on the link's connection.
func (s *movingStream) move() error {
	old := s.current
	c := s.link.connection(old.ctx, true)
	if c == nil {
		return errCannotMove
	}
	return old.account.asUser(old.ctx, c, func() error {
		next := newWatchStream(newStream(old.caller, c, old.options, wire.WatchCreate), old.account)
		timeout := time.AfterFunc(moveTimeout, func() { next.end(errCannotMove) })
		received, early, err := s.recreate(next)
		if timeout.Stop() && err == nil && s.changeTo(next, received, early) {
			return nil
		}
		next.end(errCannotMove)
		if next.lastRefusal.NeedsLogin() {
			return next.lastRefusal
		} else if err != nil {
			return err
		}
		return errCannotMove
	})
}

// recreate creates all watches on another stream. It returns the number of responses from which their
// positions result, and the first events.
func (s *movingStream) recreate(next *watchStream) (received uint64, early []*pb.WatchResponse, err error) {
	var requests []*pb.WatchRequest
	s.mu.Lock()
	for id, p := range s.watches {
		// The id 0 lets the server choose, and its first choice is 0.
		requests = append(requests, creation(p.request, id, p.start()))
	}
	received, cluster := s.received, s.cluster
	s.mu.Unlock()
	if err := checkHistory(next, requests); err != nil {
		return 0, nil, err
	}
	for _, request := range requests {
		_ = next.SendMsg(request) // RecvMsg reports the cause.
	}
	for missing := len(requests); missing > 0; {
		m := &pb.WatchResponse{}
		switch err := next.RecvMsg(m); {
		case err != nil:
			return 0, nil, err
		case m.Canceled, m.Header.ClusterId != cluster:
			return 0, nil, errCannotMove
		case m.Created:
			missing--
		default:
			early = append(early, m)
		}
	}
	return received, early, nil
}

// checkHistory fails if the start of a watch is compacted. The server would first create that watch,
// and cancel it only later.
func checkHistory(s *watchStream, requests []*pb.WatchRequest) error {
	if len(requests) == 0 {
		return nil
	}
	oldest := requests[0].GetCreateRequest()
	for _, request := range requests {
		if m := request.GetCreateRequest(); m.StartRevision < oldest.StartRevision {
			oldest = m
		}
	}
	read := &pb.RangeRequest{Key: oldest.Key, Revision: oldest.StartRevision, CountOnly: true, Serializable: true}
	if len(read.Key) == 0 {
		read.Key = []byte{0}
	}
	if err := s.connection.ask(s.ctx, read, &pb.RangeResponse{}); refusalOf(err).Code != wire.FutureRevision {
		return err
	}
	return nil
}

// changeTo completes a move, unless the old stream has delivered more meanwhile, or has ended.
func (s *movingStream) changeTo(next *watchStream, received uint64, early []*pb.WatchResponse) bool {
	s.sending.Lock()
	defer s.sending.Unlock()
	s.mu.Lock()
	old, creating := s.current, s.creating
	if s.received != received || s.isInFragment || old.ctx.Err() != nil {
		s.mu.Unlock()
		return false
	}
	s.current, s.early, s.creating, s.hasMoved = next, early, nil, true
	var unanswered []*pb.WatchRequest
	for id, p := range s.watches {
		p.repeated = p.next - 1
		if p.isCancelling {
			cancel := &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}
			unanswered = append(unanswered, &pb.WatchRequest{RequestUnion: cancel})
		}
	}
	for _, m := range creating {
		unanswered = append(unanswered, s.noteCreation(m))
	}
	s.mu.Unlock()
	old.end(errNotExecuted)
	for _, request := range unanswered {
		_ = next.SendMsg(request) // RecvMsg reports the cause.
	}
	return true
}
