package main

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// A catch-up with at most this much history, of any keys, must arrive exactly as it does from etcd.
const (
	shortHistoryEvents = 16
	shortHistoryBytes  = 8 << 10
)

func (w *watch) matches(event *mvccpb.Event) bool {
	key, first, end := event.Kv.Key, w.request.Key, w.request.RangeEnd
	filter := pb.WatchCreateRequest_NOPUT
	if event.Type == mvccpb.Event_DELETE {
		filter = pb.WatchCreateRequest_NODELETE
	}
	if slices.Contains(w.request.Filters, filter) {
		return false
	}
	if len(end) == 0 {
		return bytes.Equal(key, first)
	}
	return bytes.Compare(key, first) >= 0 && (bytes.Equal(end, []byte{0}) || bytes.Compare(key, end) < 0)
}

func (c *comparison) historyFrom(revision int64) []*mvccpb.Event {
	at := len(c.history)
	for at > 0 && c.history[at-1].Kv.ModRevision >= revision {
		at--
	}
	return c.history[at:]
}

// compareEvents compares the responses with all events that a watch has yet to receive.
func (c *comparison) compareEvents(stream *watchStream, w *watch) {
	history := c.historyFrom(w.next)
	maySplit := w.isCatchingUp && !isShort(history)
	w.next, w.isCatchingUp = max(w.next, c.revision+1), false
	last := lastRevision(slices.DeleteFunc(slices.Clone(history), func(e *mvccpb.Event) bool { return !w.matches(e) }))
	if last == 0 {
		return
	}
	ofEtcd, ofQuoin := takeEvents(stream.etcd, w.id, last), takeEvents(stream.quoin, w.id, last)
	c.dropCompactedPrevKVs(eventsOf(ofEtcd), eventsOf(ofQuoin))
	if slices.EqualFunc(ofEtcd, ofQuoin, func(a, b *pb.WatchResponse) bool { return areEqual(a, b) }) {
		return
	}
	areSame := func(a, b *mvccpb.Event) bool { return proto.Equal(a, b) }
	if !maySplit || !slices.EqualFunc(eventsOf(ofEtcd), eventsOf(ofQuoin), areSame) || !c.isValidSplit(w, ofQuoin) {
		stream.differ(describe(ofEtcd...), describe(ofQuoin...))
	}
	splitCatchUp.met()
}

func isShort(history []*mvccpb.Event) bool {
	size := 0
	for _, event := range history {
		size += proto.Size(event)
	}
	return len(history) <= shortHistoryEvents && size <= shortHistoryBytes
}

func takeEvents(s *stream, id, last int64) []*pb.WatchResponse {
	var all []*pb.WatchResponse
	for {
		message := s.take(concerns(id))
		response, _ := message.(*pb.WatchResponse)
		if len(response.GetEvents()) == 0 {
			fail("%s owes watch %d the events up to revision %d, but has sent %s", s.server.name, id, last, describe(message))
		}
		if all = append(all, response); !response.Fragment && lastRevision(response.Events) >= last {
			return all
		}
	}
}

func eventsOf(responses []*pb.WatchResponse) []*mvccpb.Event {
	var events []*mvccpb.Event
	for _, response := range responses {
		events = append(events, response.Events...)
	}
	return events
}

func (c *comparison) dropCompactedPrevKVs(ofEtcd, ofQuoin []*mvccpb.Event) {
	for at, event := range ofQuoin[:min(len(ofEtcd), len(ofQuoin))] {
		if event.Kv.ModRevision <= c.compacted && event.PrevKv != nil && ofEtcd[at].PrevKv == nil {
			event.PrevKv = nil
			prevKVAtCompaction.met()
		}
	}
}

// isValidSplit returns whether responses keep each revision whole, and claim no revision whose events are still owed.
func (c *comparison) isValidSplit(w *watch, responses []*pb.WatchResponse) bool {
	var received int64
	for len(responses) > 0 {
		count := 1 + slices.IndexFunc(responses, func(r *pb.WatchResponse) bool { return !r.Fragment })
		fragments := responses[:count]
		responses = responses[count:]
		events := eventsOf(fragments)
		if events[0].Kv.ModRevision <= received || count > 1 && !w.request.Fragment {
			return false
		}
		received = lastRevision(events)
		header := normalizedHeader(received)
		if len(responses) == 0 && fragments[0].Header.Revision == c.revision {
			header = normalizedHeader(c.revision)
		}
		for _, fragment := range fragments {
			expected := &pb.WatchResponse{Header: header, WatchId: w.id, Fragment: fragment.Fragment, Events: fragment.Events}
			if !areEqual(expected, fragment) {
				return false
			}
		}
	}
	return true
}
