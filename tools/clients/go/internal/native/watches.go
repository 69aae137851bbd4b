package native

import (
	"io"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quoin/internal/wire"
)

const (
	// The id of a progress notification for the whole stream.
	allWatches = -1
	// Servers send at most 256 MiB of events for one revision.
	revisionBytesMax = 1 << 30
	// How long a stream that has to end waits for the progress of its watches.
	progressWait = time.Second
)

// watchStream is the call Watch on one connection. clientv3 resumes the watches when it ends with
// Unavailable.
type watchStream struct {
	*stream
	account *account
	// sending keeps any frame from following the one that closes the stream.
	sending sync.Mutex
	// Whether the caller has asked for fragments on this stream, and so joins them itself.
	callerJoinsFragments atomic.Bool

	mu sync.Mutex
	// The frames that create watches and have no reply yet.
	creating [][]byte

	// Only the receiving goroutine uses the fields below.
	// For each watch that exists, the revision at which it was created.
	live map[int64]int64
	// Each of the receivers gets all parts, one receiver after the other, because clientv3 joins the
	// fragments of all watches in one buffer. The first has got the events before nextEvent of nextPart.
	parts      []*pb.WatchResponse
	partsBytes int
	receivers  []int64
	nextPart   int
	nextEvent  int
	// Whether the first receiver gets a response for each revision.
	splits bool
	// Whether the oldest unanswered creation is a repetition.
	hasRepeated bool
	// The status with which the stream is about to end, because a watch has lost its user.
	denial error
	// Why the last creation was refused, if that concerns the user.
	lastRefusal wire.Refusal
	// The result of RecvMsg after an error. Later frames must stay unread.
	failure error
}

func newWatchStream(base *stream, account *account) *watchStream {
	s := &watchStream{stream: base, account: account, live: map[int64]int64{}}
	go func() {
		<-s.ctx.Done()
		s.sending.Lock()
		defer s.sending.Unlock()
		s.connection.mu.Lock()
		defer s.connection.mu.Unlock()
		s.connection.queue(wire.NewRequest(wire.WatchClose).Seal(s.id))
	}()
	return s
}

func (s *watchStream) SendMsg(message interface{}) error {
	m, ok := message.(*pb.WatchRequest)
	if !ok {
		return s.end(status.Errorf(codes.Internal, "quoin: %T is no request of a watch stream", message))
	}
	var request wire.Request
	if !request.Encode(message) {
		// Servers ignore an empty message.
		return nil
	}
	if size := protobufBytes(message); size > s.options.sendBytesMax || int64(request.Len()) > s.connection.server.FrameBytesMax {
		return s.end(status.Errorf(codes.ResourceExhausted, "quoin: the keys of the watch are too long (%d bytes)", size))
	}
	if request.Kind() != wire.WatchCreate {
		return s.send(request.Seal(s.id), false)
	}
	if m.GetCreateRequest().Fragment {
		s.callerJoinsFragments.Store(true)
	}
	// Only in fragments can a server send a revision that does not fit into its memory.
	request.AllowFragments()
	if s.options.requiresLeader {
		request.RequireLeader()
	}
	return s.send(request.Seal(s.id), true)
}

func (s *watchStream) send(frame []byte, creates bool) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	if creates {
		s.mu.Lock()
		s.creating = append(s.creating, frame)
		s.mu.Unlock()
	}
	if s.connection.send(s.ctx, frame, nil) != nil {
		// As in gRPC, RecvMsg reports the cause.
		return io.EOF
	}
	return nil
}

func (s *watchStream) RecvMsg(message interface{}) error {
	if s.failure == nil {
		if err := s.receive(message); err != nil {
			s.failure = s.end(err)
		}
	}
	return s.failure
}

func (s *watchStream) receive(message interface{}) error {
	m, ok := message.(*pb.WatchResponse)
	if !ok {
		return status.Errorf(codes.Internal, "quoin: %T is no response of a watch stream", message)
	}
	for len(s.receivers) == 0 {
		if s.denial != nil && len(s.live) == 0 {
			return s.denial
		}
		if err := s.readParts(); err != nil {
			return err
		}
		s.followWatches(s.parts[0])
	}
	fill(m, s.parts[s.nextPart], s.receivers[0])
	// As on etcd, only a watch that is catching up with the past gets several revisions at once.
	if s.nextPart == 0 && s.nextEvent == 0 {
		s.splits = len(m.Events) > 0 && m.Events[0].Kv.ModRevision > s.live[m.WatchId]
	}
	if s.splits {
		s.keepNextRevision(m)
	} else if len(m.Events) > 0 {
		// The frame has the store's revision, but further events up to that one may follow.
		m.Header = headerAt(m.Header, s.lastRevision())
	}
	if len(s.receivers) > 1 {
		unshare(m)
	}
	if s.nextEvent += len(m.Events); s.nextEvent == len(s.parts[s.nextPart].Events) {
		s.nextPart, s.nextEvent = s.nextPart+1, 0
	}
	if s.nextPart == len(s.parts) {
		s.receivers, s.nextPart = s.receivers[1:], 0
	}
	return s.options.checkResponse(s.partsBytes, m)
}

// keepNextRevision reduces m, which has the next part, to the events of its next revision.
func (s *watchStream) keepNextRevision(m *pb.WatchResponse) {
	events := m.Events[s.nextEvent:]
	if len(events) == 0 {
		return
	}
	revision, count := events[0].Kv.ModRevision, 1
	for count < len(events) && events[count].Kv.ModRevision == revision {
		count++
	}
	// clientv3 appends to the events of a fragment.
	m.Events, m.Header = events[:count:count], headerAt(m.Header, revision)
	if m.Fragment = m.Fragment && count == len(events); m.Fragment {
		later := s.parts[s.nextPart+1].Events
		m.Fragment = len(later) == 0 || later[0].Kv.ModRevision == revision
	}
}

// lastRevision returns the revision of the last event in the parts.
func (s *watchStream) lastRevision() (revision int64) {
	for _, part := range s.parts {
		if count := len(part.Events); count > 0 {
			revision = part.Events[count-1].Kv.ModRevision
		}
	}
	return revision
}

func headerAt(h *pb.ResponseHeader, revision int64) *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: h.ClusterId, MemberId: h.MemberId, Revision: revision, RaftTerm: h.RaftTerm}
}

// fill makes m the given response for one watch.
func fill(m, part *pb.WatchResponse, watch int64) {
	m.WatchId, m.Header, m.Events, m.Fragment = watch, part.Header, part.Events, part.Fragment
	m.Created, m.Canceled, m.CancelReason, m.CompactRevision = part.Created, part.Canceled, part.CancelReason, part.CompactRevision
}

// readParts reads one frame, or all fragments of a revision.
func (s *watchStream) readParts() error {
	for s.parts, s.partsBytes = nil, 0; ; {
		frame, ok := s.inbox.take(s.ctx.Done())
		if !ok || s.caller.Err() != nil {
			<-s.ctx.Done()
			return contextStatus(s.ctx)
		}
		var reply wire.WatchReply
		if err := frame.Decode(&reply); err != nil {
			return err
		}
		continues := frame.Kind == wire.Events && s.partsBytes < revisionBytesMax
		if len(s.parts) > 0 && !(continues && reflect.DeepEqual(reply.Watches, s.receivers)) {
			return wire.ErrMalformed
		}
		if len(s.parts) == 1 && !s.callerJoinsFragments.Load() {
			s.parts[0].Events = append(s.parts[0].Events, reply.Response.Events...)
			s.parts[0].Fragment = reply.Response.Fragment
		} else {
			s.parts = append(s.parts, reply.Response)
		}
		s.partsBytes += len(frame.Body)
		s.receivers = reply.Watches
		if !reply.Response.Fragment {
			return nil
		}
	}
}

// followWatches records which watches exist, and adapts the responses that concern their user.
func (s *watchStream) followWatches(m *pb.WatchResponse) {
	watch := s.receivers[0]
	refusal, isDenied := wire.Denial(m.CancelReason)
	switch {
	case m.Created:
		s.lastRefusal = refusal
		if s.repeatCreation(refusal.NeedsLogin()) {
			s.receivers = nil
		} else if isDenied {
			m.CancelReason = refusal.Status().Error()
		} else if !m.Canceled {
			s.live[watch] = m.Header.Revision
		}
	case m.Canceled:
		delete(s.live, watch)
		if isDenied {
			s.receivers = nil
			s.beginToEnd(refusal)
		} else if m.CancelReason != "" && m.CompactRevision == 0 {
			// The server cannot send the next events. clientv3 reports such an end only as a compaction.
			m.CompactRevision = m.Header.Revision + 1
		}
	case watch == allWatches && len(m.Events) == 0 && s.denial != nil:
		// The denied watches have not reached this revision.
		s.receivers = nil
		for id := range s.live {
			s.receivers = append(s.receivers, id)
			delete(s.live, id)
		}
	}
}

// repeatCreation notes the reply to the oldest creation. If only a new token is missing, it gets one
// and creates the watch again, unless that would change the order of replies.
func (s *watchStream) repeatCreation(needsLogin bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hasRepeated = needsLogin && !s.hasRepeated && len(s.creating) == 1 && s.account.hasPassword() && s.denial == nil
	if s.hasRepeated {
		go func(frame []byte) {
			// If this fails, the second refusal reaches the caller.
			_ = s.account.renewToken(s.ctx, s.connection, s.account.currentToken())
			_ = s.send(frame, false)
		}(s.creating[0])
	} else if len(s.creating) > 0 {
		s.creating = s.creating[1:]
	}
	// A stream that is about to end leaves the watch to the next one.
	return s.hasRepeated || needsLogin && s.denial != nil
}

// beginToEnd ends the whole stream, as the server does over gRPC: clientv3 would close the channel of
// a cancelled watch without an error, while on a new stream it logs in and reports refusals. The other
// watches get their progress first, because the revision of their last event may be compacted.
func (s *watchStream) beginToEnd(refusal wire.Refusal) {
	if s.denial == nil {
		denial := status.Error(codes.Unavailable, refusal.Message)
		s.denial = denial
		time.AfterFunc(progressWait, func() { s.end(denial) })
		_ = s.send(wire.NewRequest(wire.WatchProgress).Seal(s.id), false)
	}
}

// unshare copies the contents of a response, because its receiver may change them.
func unshare(m *pb.WatchResponse) {
	m.Header = headerAt(m.Header, m.Header.Revision)
	m.Events = append([]*mvccpb.Event(nil), m.Events...)
	for i, event := range m.Events {
		m.Events[i] = &mvccpb.Event{Type: event.Type, Kv: copyPair(event.Kv), PrevKv: copyPair(event.PrevKv)}
	}
}

func copyPair(kv *mvccpb.KeyValue) *mvccpb.KeyValue {
	if kv == nil {
		return nil
	}
	return &mvccpb.KeyValue{
		Key: append([]byte(nil), kv.Key...), Value: append([]byte(nil), kv.Value...),
		CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision, Version: kv.Version, Lease: kv.Lease,
	}
}
