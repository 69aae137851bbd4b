package wire

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// resultBytes has the size of each reply's struct, without the header.
var resultBytes = [256]int{
	Reply + Range: 17, Reply + Put: 8, Reply + DeleteRange: 16, Reply + Txn: 9,
	Reply + Add: 8, Reply + Append: 8, Reply + Claim: 8, Reply + ClaimWait: 1, OutOfBounds: 17,
	Reply + LeaseGrant: 16, Reply + LeaseKeepAlive: 16, Reply + LeaseTimeToLive: 33, Reply + Leases: 8,
	Reply + WatchCreate: 16, Reply + WatchCancel: 24, Reply + WatchProgress: 8, Events: 17,
	Reply + Leader: 8, Reply + Session: 8, GoingAway: 8, Error: 10,
}

// LeaderID is the reply to Leader; 0 means none.
type LeaderID uint64

// Unanswered is the content of GoingAway: the ids of the requests that will still be answered.
type Unanswered []int64

// WatchReply is a frame of a watch stream.
type WatchReply struct {
	// Response lacks its WatchId.
	Response *pb.WatchResponse
	// Watches are the ids of its receivers. The progress of the whole stream has the id -1.
	Watches []int64
}

// Decode fills a response of etcd's API, or one of this package's types for replies.
// It returns a Refusal if the frame is an error, and ErrMalformed if it is not such a message.
func (f Frame) Decode(into interface{}) error {
	a := archive{body: f.Body}
	at := a.root(headerBytes+resultBytes[f.Kind]) + headerBytes
	switch m := into.(type) {
	case *Features:
		if f.Kind == Reply+Negotiate && a.check(len(f.Body) >= headerBytes+8) {
			*m = Features(a.number(headerBytes))
			return nil
		}
	case *Token:
		if f.Kind == Reply+Login && a.err == nil {
			*m = Token(f.Body[headerBytes:])
			return nil
		}
	}
	if f.Kind == Error {
		refusal := Refusal{le.Uint16(a.body[at+8:]), string(a.bytes(at))}
		if a.check(a.unclaimed == 0) {
			return refusal
		}
	}
	a.check(a.result(f.Kind, at, a.header(at), into, 1))
	a.check(a.unclaimed == 0)
	if txn, ok := into.(*pb.TxnResponse); ok && a.err == nil {
		setRevisions(txn.Header.Revision, func(visit opVisitor) { eachOp(txn, visit) })
	}
	if txn, ok := into.(*Result); ok && a.err == nil {
		setRevisions(txn.Header.Revision, txn.eachOp)
	}
	return a.err
}

// result reads the struct at a position, and reports whether its kind matches the target.
func (a *archive) result(kind Kind, at int, header *pb.ResponseHeader, into interface{}, depth int) (ok bool) {
	switch m := into.(type) {
	case *pb.RangeResponse:
		if ok = kind == Reply+Range; ok {
			m.Header, m.Kvs, m.Count, m.More = header, a.pairs(at), a.number(at+8), a.flag(at+16)
		}
	case *pb.PutResponse:
		if ok = kind == Reply+Put; ok {
			m.Header, m.PrevKv = header, a.optionalPair(at)
		}
	case *pb.DeleteRangeResponse:
		if ok = kind == Reply+DeleteRange; ok {
			m.Header, m.PrevKvs, m.Deleted = header, a.pairs(at), a.number(at+8)
		}
	case *pb.TxnResponse:
		if ok = kind == Reply+Txn && depth <= txnDepthMax; ok {
			m.Header, m.Responses, m.Succeeded = header, a.ops(at, depth), a.flag(at+8)
		}
	case *pb.CompactionResponse:
		m.Header, ok = header, kind == Reply+Compact
	case *pb.LeaseRevokeResponse:
		m.Header, ok = header, kind == Reply+LeaseRevoke
	case *pb.LeaseGrantResponse:
		if ok = kind == Reply+LeaseGrant; ok {
			m.Header, m.ID, m.TTL = header, a.number(at), a.number(at+8)
		}
	case *pb.LeaseKeepAliveResponse:
		if ok = kind == Reply+LeaseKeepAlive; ok {
			m.Header, m.ID, m.TTL = header, a.number(at), a.number(at+8)
		}
	case *pb.LeaseTimeToLiveResponse:
		if ok = kind == Reply+LeaseTimeToLive; ok {
			m.Header, m.ID, m.TTL, m.GrantedTTL, m.Keys = header, a.number(at+8), a.number(at+16), a.number(at+24), nil
			for keys, i := a.vector(at, 8), 0; i < keys.count; i++ {
				m.Keys = append(m.Keys, a.bytes(keys.start+8*i))
			}
		}
	case *pb.LeaseLeasesResponse:
		if ok = kind == Reply+Leases; ok {
			m.Header, m.Leases = header, nil
			for _, id := range a.numbers(at) {
				m.Leases = append(m.Leases, &pb.LeaseStatus{ID: id})
			}
		}
	case *Result:
		ok = a.atomicResult(kind, at, header, m, depth)
	case *Ready:
		if ok = kind == Reply+ClaimWait; ok {
			*m = Ready(a.flag(at))
		}
	case *LeaderID:
		if ok = kind == Reply+Leader; ok {
			*m = LeaderID(a.number(at))
		}
	case *SessionID:
		if ok = kind == Reply+Session; ok {
			*m = SessionID(a.number(at))
		}
	case *Unanswered:
		if ok = kind == GoingAway; ok {
			*m = a.numbers(at)
		}
	case *WatchReply:
		m.Response = &pb.WatchResponse{Header: header}
		m.Watches = a.watchReply(kind, at, m.Response)
		ok = len(m.Watches) > 0
	}
	return ok
}

// branch reads the results of a transaction's operations. next returns the target for one.
func (a *archive) branch(at, depth int, next func(Kind) interface{}) {
	for all, i := a.vector(at, opBytes), 0; i < all.count && a.err == nil; i++ {
		at := all.start + opBytes*i
		nested, kind := archive{body: a.bytes(at)}, Kind(a.body[at+8])
		a.check(nested.result(kind, nested.root(resultBytes[kind]), &pb.ResponseHeader{}, next(kind), depth+1))
		a.check(nested.check(nested.unclaimed == 0))
	}
}

func (a *archive) ops(at, depth int) (ops []*pb.ResponseOp) {
	a.branch(at, depth, func(kind Kind) (into interface{}) {
		op := &pb.ResponseOp{}
		switch kind {
		case Reply + Range:
			m := &pb.RangeResponse{}
			into, op.Response = m, &pb.ResponseOp_ResponseRange{ResponseRange: m}
		case Reply + Put:
			m := &pb.PutResponse{}
			into, op.Response = m, &pb.ResponseOp_ResponsePut{ResponsePut: m}
		case Reply + DeleteRange:
			m := &pb.DeleteRangeResponse{}
			into, op.Response = m, &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: m}
		case Reply + Txn:
			m := &pb.TxnResponse{}
			into, op.Response = m, &pb.ResponseOp_ResponseTxn{ResponseTxn: m}
		}
		ops = append(ops, op)
		return into
	})
	return ops
}

// opVisitor gets the header of an operation's result, and whether the operation has changed a key.
type opVisitor func(header *pb.ResponseHeader, changes bool)

// setRevisions completes the headers within a transaction, which the protocol omits. In etcd they
// have the revision before the transaction until its first change, and then its own.
func setRevisions(revision int64, walk func(opVisitor)) {
	var beforeChange []*pb.ResponseHeader
	hasChanged := false
	walk(func(header *pb.ResponseHeader, changes bool) {
		header.Revision = revision
		if hasChanged = hasChanged || changes; !hasChanged {
			beforeChange = append(beforeChange, header)
		}
	})
	if hasChanged {
		for _, header := range beforeChange {
			header.Revision--
		}
	}
}

func eachOp(txn *pb.TxnResponse, visit opVisitor) {
	for _, op := range txn.Responses {
		switch m := op.Response.(type) {
		case *pb.ResponseOp_ResponseRange:
			visit(m.ResponseRange.Header, false)
		case *pb.ResponseOp_ResponsePut:
			visit(m.ResponsePut.Header, true)
		case *pb.ResponseOp_ResponseDeleteRange:
			visit(m.ResponseDeleteRange.Header, m.ResponseDeleteRange.Deleted > 0)
		case *pb.ResponseOp_ResponseTxn:
			eachOp(m.ResponseTxn, visit)
		}
	}
}

// watchReply returns the watches that receive the response.
func (a *archive) watchReply(kind Kind, at int, m *pb.WatchResponse) []int64 {
	switch kind {
	case Reply + WatchCreate:
		m.CancelReason = string(a.bytes(at))
		m.Created, m.Canceled = true, m.CancelReason != ""
		return []int64{a.number(at + 8)}
	case Reply + WatchCancel:
		m.Canceled, m.CancelReason, m.CompactRevision = true, string(a.bytes(at)), a.number(at+16)
		return []int64{a.number(at + 8)}
	case Reply + WatchProgress:
		if watches := a.numbers(at); len(watches) > 0 {
			return watches
		}
		return []int64{-1}
	case Events:
		events := a.vector(at, eventBytes)
		m.Events, m.Fragment = make([]*mvccpb.Event, events.count), a.flag(at+16)
		for i := range m.Events {
			at := events.start + eventBytes*i
			a.check(a.body[at+56] <= 1)
			m.Events[i] = &mvccpb.Event{
				Kv: a.pair(at), PrevKv: a.optionalPair(at + 48), Type: mvccpb.Event_EventType(a.body[at+56]),
			}
		}
		return a.numbers(at + 8)
	}
	return nil
}
