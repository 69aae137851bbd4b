// This file has the messages of the atomic operations, which etcd's API lacks.

package wire

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Atomic is the message of a request that needs the feature AtomicOps. Op is one of the requests below,
// or a *pb.RequestOp. The reply to a ClaimWaitRequest is a Ready, and all others are a Result.
type Atomic struct{ Op interface{} }

// Size stands in for the size in protobuf, to which gRPC's limits and statistics refer.
func (m Atomic) Size() int { return NewRequest(m).Len() - frameHeaderBytes }

// AddRequest adds to a number. A bound that is nil does not apply.
type AddRequest struct {
	Key            string
	Delta, Lease   int64
	Floor, Ceiling *int64
}

// AppendRequest puts a value at a key that contains its revision.
type AppendRequest struct {
	Prefix, Suffix, Value string
	Lease                 int64
}

// ClaimRequest marks or deletes items. If it deletes, Lease must be 0.
type ClaimRequest struct {
	Items, Marks string
	Lease        int64
	Limit        uint32
	Deletes      bool
}

// ClaimWaitRequest waits for an item without a mark. It is no operation of a transaction.
type ClaimWaitRequest struct {
	Items, Marks string
	Milliseconds uint32
}

// TxnRequest is a transaction whose operations are like Atomic.Op.
type TxnRequest struct {
	Compare          []*pb.Compare
	Success, Failure []interface{}
}

// IsAtomic reports whether the message was an Atomic.
func (r *Request) IsAtomic() bool { return r.isAtomic }

// IsAnsweredBy reports whether a kind of frame can be the result of the request.
func (r *Request) IsAnsweredBy(reply Kind) bool {
	return reply == Reply+r.Kind() || reply == OutOfBounds && (r.Kind() == Add || r.Kind() == Txn)
}

// atomicOp appends an operation that is within depth transactions.
func (r *Request) atomicOp(op interface{}, depth int) Kind {
	switch m := op.(type) {
	case AddRequest:
		r.texts(m.Key)
		r.numbers(m.Delta, m.Lease, orZero(m.Floor), orZero(m.Ceiling))
		r.options(m.Floor != nil, m.Ceiling != nil)
		r.isWrite = true
		return Add
	case AppendRequest:
		r.texts(m.Prefix, m.Suffix, m.Value)
		r.numbers(m.Lease)
		r.isWrite = true
		return Append
	case ClaimRequest:
		r.texts(m.Items, m.Marks)
		r.numbers(m.Lease)
		r.number32(m.Limit)
		r.options(m.Deletes)
		r.pairs += int64(m.Limit)
		r.isWrite = true
		return Claim
	case ClaimWaitRequest:
		r.texts(m.Items, m.Marks)
		r.number32(m.Milliseconds)
		return ClaimWait
	case TxnRequest:
		if depth < txnDepthMax {
			r.vectors(r.compares(m.Compare), r.atomicOps(m.Success, depth+1), r.atomicOps(m.Failure, depth+1))
			return Txn
		}
	case *pb.RequestOp:
		return r.op(m, depth)
	}
	return r.unencodable()
}

func (r *Request) atomicOps(ops []interface{}, depth int) span {
	return r.branch(len(ops), func(i int) Kind { return r.atomicOp(ops[i], depth) })
}

// texts appends the bytes of a struct's first fields, and then these fields.
func (r *Request) texts(texts ...string) {
	spans := make([]span, 0, 3)
	for _, text := range texts {
		spans = append(spans, span{len(r.bytes), len(text)})
		r.bytes = append(r.bytes, text...)
	}
	r.vectors(spans...)
}

func (r *Request) number32(number uint32) {
	r.bytes = append(r.bytes, 0, 0, 0, 0)
	le.PutUint32(r.bytes[len(r.bytes)-4:], number)
}

func orZero(bound *int64) int64 {
	if bound == nil {
		return 0
	}
	return *bound
}

// Ready is the reply to a ClaimWaitRequest: whether an item had no mark.
type Ready bool

// Size is like that of Atomic.
func (Ready) Size() int { return headerBytes + resultBytes[Reply+ClaimWait] }

// Result is the reply to an operation. Kind says which of the other fields are set.
type Result struct {
	Kind   Kind
	Header *pb.ResponseHeader
	// Add has Number, Append has Key, and OutOfBounds has these three.
	Number       int64
	Key          []byte
	AboveCeiling bool
	// Claim has these.
	Items []*mvccpb.KeyValue
	// Txn has these two.
	Succeeded bool
	Results   []*Result
	// The operations of etcd have one of these.
	Range       *pb.RangeResponse
	Put         *pb.PutResponse
	DeleteRange *pb.DeleteRangeResponse

	size int
}

// Size is like that of Atomic.
func (m *Result) Size() int { return m.size }

// atomicResult is result for a *Result.
func (a *archive) atomicResult(kind Kind, at int, header *pb.ResponseHeader, m *Result, depth int) bool {
	*m = Result{Kind: kind, Header: header, size: len(a.body)}
	switch {
	case kind == Reply+Add:
		m.Number = a.number(at)
	case kind == Reply+Append:
		m.Key = a.bytes(at)
	case kind == Reply+Claim:
		m.Items = a.pairs(at)
	case kind == OutOfBounds && depth == 1:
		m.Key, m.Number, m.AboveCeiling = a.bytes(at), a.number(at+8), a.flag(at+16)
	case kind == Reply+Txn && depth <= txnDepthMax:
		a.branch(at, depth, func(Kind) interface{} {
			nested := &Result{}
			m.Results = append(m.Results, nested)
			return nested
		})
		m.Succeeded = a.flag(at + 8)
	case kind == Reply+Range:
		m.Range = &pb.RangeResponse{}
		return a.result(kind, at, header, m.Range, depth)
	case kind == Reply+Put:
		m.Put = &pb.PutResponse{}
		return a.result(kind, at, header, m.Put, depth)
	case kind == Reply+DeleteRange:
		m.DeleteRange = &pb.DeleteRangeResponse{}
		return a.result(kind, at, header, m.DeleteRange, depth)
	default:
		return false
	}
	return true
}

// eachOp visits the operations within a transaction.
func (m *Result) eachOp(visit opVisitor) {
	for _, op := range m.Results {
		switch op.Kind {
		case Reply + Txn:
			op.eachOp(visit)
		case Reply + Put, Reply + Add, Reply + Append:
			visit(op.Header, true)
		default:
			visit(op.Header, len(op.Items) > 0 || op.DeleteRange.GetDeleted() > 0)
		}
	}
}
