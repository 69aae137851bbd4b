package wire

import (
	"hash/crc32"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Request is a frame for the server. Encoding another one reuses its memory.
type Request struct {
	bytes []byte
	// Whether the message has a part for which the protocol has no form.
	isUnencodable       bool
	isWrite, isPhysical bool
	isAtomic            bool
	// The most pairs that the reply can have. Each unbounded part counts as manyPairs.
	pairs int64
}

// manyPairs is the number of pairs from which a reply counts as a list.
const manyPairs = 8

// SessionID names a session, and is the reply to a session request.
type SessionID uint64

// LongSession is the request that continues a session, or with the ID 0 opens one. Its other fields
// let the cluster detect a copy of the client.
type LongSession struct {
	ID SessionID
	// Oldest is the number of the oldest write without a result, or else that of this request.
	Oldest uint64
	// Nonces are those of all writes from Oldest on.
	Nonces []uint64
}

// Password is the message that logs in and gets a new Token.
type Password struct{ User, Secret string }

// Token is the message that logs in.
type Token string

// Features is the message that negotiates.
type Features int64

// NewRequest encodes a message that always has a native form.
func NewRequest(message interface{}) *Request {
	r := &Request{}
	r.Encode(message)
	return r
}

// Encode replaces the request by a message of etcd's API, one of this package, or a Kind that has
// no body. It reports whether the protocol can express the message.
func (r *Request) Encode(message interface{}) bool {
	var header [frameHeaderBytes]byte
	*r = Request{bytes: append(r.bytes[:0], header[:]...)}
	kind := r.body(message)
	r.bytes[8] = byte(kind)
	return !r.isUnencodable
}

// Kind returns the kind of the frame.
func (r *Request) Kind() Kind { return Kind(r.bytes[8]) }

// IsWrite reports whether the request may change the store. All others may be executed twice.
func (r *Request) IsWrite() bool { return r.isWrite }

// TakesTicket reports whether the request is a write that a session can contain.
func (r *Request) TakesTicket() bool { return r.isWrite && !r.isPhysical }

// IsList reports whether the reply may have many keys or leases.
func (r *Request) IsList() bool { return r.pairs >= manyPairs }

// RequiresLeader reports whether RequireLeader was called.
func (r *Request) RequiresLeader() bool { return r.bytes[9] == 1 }

// Len returns the size of the frame in bytes.
func (r *Request) Len() int { return len(r.bytes) }

// RequireLeader makes a server without a leader refuse the request.
func (r *Request) RequireLeader() { r.bytes[9] = 1 }

// AllowFragments sets that option of a WatchCreate, whose last byte has the options.
func (r *Request) AllowFragments() { r.bytes[len(r.bytes)-1] |= 1 << 2 }

// Seal returns the frame with an id. It is valid until the request changes.
func (r *Request) Seal(id uint64) []byte {
	le.PutUint32(r.bytes[4:], uint32(len(r.bytes)-frameHeaderBytes))
	le.PutUint64(r.bytes[12:], id)
	le.PutUint32(r.bytes, crc32.ChecksumIEEE(r.bytes[4:]))
	return r.bytes
}

func (r *Request) body(message interface{}) Kind {
	switch m := message.(type) {
	case *pb.RangeRequest:
		return r.rangeOf(m)
	case *pb.PutRequest:
		r.vectors(r.elements(m.GetKey()), r.elements(m.GetValue()))
		r.numbers(m.GetLease())
		r.options(m.GetPrevKv(), m.GetIgnoreValue(), m.GetIgnoreLease())
		r.expectPairs(m.GetPrevKv(), nil, 0)
		r.isWrite = true
		return Put
	case *pb.DeleteRangeRequest:
		r.vectors(r.elements(m.GetKey()), r.elements(m.GetRangeEnd()))
		r.options(m.GetPrevKv())
		r.expectPairs(m.GetPrevKv(), m.GetRangeEnd(), 0)
		r.isWrite = true
		return DeleteRange
	case *pb.TxnRequest:
		return r.txn(m, 1)
	case *pb.CompactionRequest:
		r.numbers(m.GetRevision())
		r.options(m.GetPhysical())
		r.isWrite, r.isPhysical = true, m.GetPhysical()
		return Compact
	case *pb.LeaseGrantRequest:
		r.numbers(m.GetTTL(), m.GetID())
		r.isWrite = true
		return LeaseGrant
	case *pb.LeaseRevokeRequest:
		r.numbers(m.GetID())
		r.isWrite = true
		return LeaseRevoke
	case *pb.LeaseKeepAliveRequest:
		r.numbers(m.GetID())
		return LeaseKeepAlive
	case *pb.LeaseTimeToLiveRequest:
		r.vectors(r.elements(nil))
		r.numbers(m.GetID(), 0)
		r.options(m.GetKeys())
		if m.GetKeys() {
			r.pairs = manyPairs
		}
		return LeaseTimeToLive
	case *pb.LeaseLeasesRequest:
		r.pairs = manyPairs
		return Leases
	case *pb.WatchRequest:
		return r.watch(m)
	case Atomic:
		r.isAtomic = true
		return r.atomicOp(m.Op, 0)
	case Token:
		r.bytes = append(append(r.bytes, 1, 0, 0), m...)
		return Login
	case Password:
		r.bytes = append(append(r.bytes, 0, byte(len(m.User)), byte(len(m.User)>>8)), m.User+m.Secret...)
		return Login
	case LongSession:
		r.numbers(int64(m.ID), int64(m.Oldest))
		for _, nonce := range m.Nonces {
			r.numbers(int64(nonce))
		}
		return Session
	case TraceParent:
		return r.trace(m)
	case Features:
		r.numbers(int64(m))
		return Negotiate
	case Kind:
		return m
	}
	return r.unencodable()
}

func (r *Request) unencodable() Kind {
	r.isUnencodable = true
	return 0
}

// expectPairs adds the pairs that one operation may return.
func (r *Request) expectPairs(returnsPairs bool, rangeEnd []byte, limit int64) {
	switch {
	case !returnsPairs:
	case len(rangeEnd) == 0:
		r.pairs++
	case 0 < limit && limit < manyPairs:
		r.pairs += limit
	default:
		r.pairs += manyPairs
	}
}

func (r *Request) rangeOf(m *pb.RangeRequest) Kind {
	// This limit would ask for one page.
	if m == nil || m.Limit == math.MinInt64 {
		return r.unencodable()
	}
	r.vectors(r.elements(m.Key), r.elements(m.RangeEnd))
	r.numbers(m.Limit, m.Revision, m.MinModRevision, m.MaxModRevision, m.MinCreateRevision, m.MaxCreateRevision)
	r.enum(int32(m.SortOrder), int32(pb.RangeRequest_DESCEND))
	r.enum(int32(m.SortTarget), int32(pb.RangeRequest_VALUE))
	r.options(m.Serializable, m.KeysOnly, m.CountOnly)
	r.expectPairs(!m.CountOnly, m.RangeEnd, m.Limit)
	return Range
}

func (r *Request) txn(m *pb.TxnRequest, depth int) Kind {
	if depth > txnDepthMax {
		return r.unencodable()
	}
	r.vectors(r.compares(m.GetCompare()), r.ops(m.GetSuccess(), depth), r.ops(m.GetFailure(), depth))
	return Txn
}

func (r *Request) compares(compares []*pb.Compare) span {
	spans := make([]span, 0, 12)
	for _, c := range compares {
		var value []byte
		if c.GetTarget() == pb.Compare_VALUE {
			value = c.GetValue()
		}
		spans = append(spans, r.elements(c.GetKey()), r.elements(c.GetRangeEnd()), r.elements(value))
	}
	all := span{len(r.bytes), len(compares)}
	for i, c := range compares {
		r.vectors(spans[3*i:][:3]...)
		r.numbers(operand(c))
		r.enum(int32(c.GetTarget()), int32(pb.Compare_LEASE))
		r.enum(int32(c.GetResult()), int32(pb.Compare_NOT_EQUAL))
	}
	return all
}

// operand ignores, like etcd, a number that does not match the target.
func operand(c *pb.Compare) int64 {
	switch c.GetTarget() {
	case pb.Compare_VERSION:
		return c.GetVersion()
	case pb.Compare_CREATE:
		return c.GetCreateRevision()
	case pb.Compare_MOD:
		return c.GetModRevision()
	case pb.Compare_LEASE:
		return c.GetLease()
	}
	return 0
}

func (r *Request) ops(ops []*pb.RequestOp, depth int) span {
	return r.branch(len(ops), func(i int) Kind { return r.op(ops[i], depth) })
}

// branch appends the operations of a transaction's branch. encode appends the body of one.
func (r *Request) branch(count int, encode func(i int) Kind) span {
	bodies, kinds := make([]span, 0, 4), make([]Kind, 0, 4)
	for i := 0; i < count; i++ {
		start := len(r.bytes)
		kinds = append(kinds, encode(i))
		bodies = append(bodies, span{start, len(r.bytes) - start})
	}
	all := span{len(r.bytes), count}
	for i, body := range bodies {
		r.vectors(body)
		r.bytes = append(r.bytes, byte(kinds[i]))
	}
	return all
}

func (r *Request) op(op *pb.RequestOp, depth int) Kind {
	switch {
	case op.GetRequestRange() != nil:
		return r.body(op.GetRequestRange())
	case op.GetRequestPut() != nil:
		return r.body(op.GetRequestPut())
	case op.GetRequestDeleteRange() != nil:
		return r.body(op.GetRequestDeleteRange())
	case op.GetRequestTxn() != nil:
		return r.txn(op.GetRequestTxn(), depth+1)
	}
	return r.unencodable()
}

func (r *Request) watch(m *pb.WatchRequest) Kind {
	switch create := m.GetCreateRequest(); {
	case create != nil:
		var noPut, noDelete bool
		for _, filter := range create.Filters {
			noPut = noPut || filter == pb.WatchCreateRequest_NOPUT
			noDelete = noDelete || filter == pb.WatchCreateRequest_NODELETE
		}
		r.vectors(r.elements(create.Key), r.elements(create.RangeEnd))
		r.numbers(create.StartRevision, create.WatchId)
		r.options(create.PrevKv, create.ProgressNotify, create.Fragment, noPut, noDelete)
		return WatchCreate
	case m.GetCancelRequest() != nil:
		r.numbers(m.GetCancelRequest().WatchId)
		return WatchCancel
	case m.GetProgressRequest() != nil:
		return WatchProgress
	}
	return r.unencodable()
}

// span locates the elements of a vector.
type span struct{ start, count int }

func (r *Request) elements(bytes []byte) span {
	r.bytes = append(r.bytes, bytes...)
	return span{len(r.bytes) - len(bytes), len(bytes)}
}

func (r *Request) vectors(spans ...span) {
	for _, s := range spans {
		r.numbers(int64(s.count)<<32 | int64(uint32(s.start-len(r.bytes))))
	}
}

func (r *Request) numbers(numbers ...int64) {
	for _, number := range numbers {
		r.bytes = append(r.bytes, 0, 0, 0, 0, 0, 0, 0, 0)
		le.PutUint64(r.bytes[len(r.bytes)-8:], uint64(number))
	}
}

func (r *Request) enum(value, highest int32) {
	if value < 0 || highest < value {
		r.unencodable()
	}
	r.bytes = append(r.bytes, byte(value))
}

// options appends one byte, with the first option as its lowest bit.
func (r *Request) options(options ...bool) {
	var bits byte
	for i, isSet := range options {
		if isSet {
			bits |= 1 << i
		}
	}
	r.bytes = append(r.bytes, bits)
}
