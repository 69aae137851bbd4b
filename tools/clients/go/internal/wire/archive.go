package wire

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// The sizes of structs.
const (
	headerBytes = 32
	pairBytes   = 48
	opBytes     = 9
	eventBytes  = 57
)

// archive reads a body. After a fault it returns empty values, so callers check err once, at the
// end. Every position comes from root or vector, which keep it within the body.
type archive struct {
	body []byte
	// The number of bytes that belong to no vector so far. Vectors that share bytes would let a short
	// body take any amount of memory.
	unclaimed int
	err       error
}

// root returns the position of the struct at the end of the body.
func (a *archive) root(size int) int {
	if len(a.body) < size {
		a.body, a.err = make([]byte, size), ErrMalformed
	}
	a.unclaimed = len(a.body) - size
	return a.unclaimed
}

func (a *archive) check(holds bool) bool {
	if !holds {
		a.err = ErrMalformed
	}
	return a.err == nil
}

func (a *archive) vector(at, elementBytes int) span {
	start := int64(at) + int64(int32(le.Uint32(a.body[at:])))
	count := int64(le.Uint32(a.body[at+4:]))
	size := count * int64(elementBytes)
	if !a.check(0 <= start && start+size <= int64(at) && size <= int64(a.unclaimed)) {
		return span{}
	}
	a.unclaimed -= int(size)
	return span{int(start), int(count)}
}

// bytes returns nil for an empty vector, as protobuf does. Appending to the result copies it.
func (a *archive) bytes(at int) []byte {
	s := a.vector(at, 1)
	if s.count == 0 {
		return nil
	}
	return a.body[s.start:][:s.count:s.count]
}

func (a *archive) number(at int) int64 { return int64(le.Uint64(a.body[at:])) }

func (a *archive) flag(at int) bool { return a.check(a.body[at] <= 1) && a.body[at] == 1 }

func (a *archive) numbers(at int) []int64 {
	s := a.vector(at, 8)
	numbers := make([]int64, s.count)
	for i := range numbers {
		numbers[i] = a.number(s.start + 8*i)
	}
	return numbers
}

// header reads the header before the result at a position.
func (a *archive) header(result int) *pb.ResponseHeader {
	b := a.body[result-headerBytes:]
	return &pb.ResponseHeader{
		ClusterId: le.Uint64(b), MemberId: le.Uint64(b[8:]),
		Revision: int64(le.Uint64(b[16:])), RaftTerm: le.Uint64(b[24:]),
	}
}

func (a *archive) pair(at int) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{
		Key: a.bytes(at), Value: a.bytes(at + 8), CreateRevision: a.number(at + 16),
		ModRevision: a.number(at + 24), Version: a.number(at + 32), Lease: a.number(at + 40),
	}
}

func (a *archive) pairs(at int) []*mvccpb.KeyValue {
	s := a.vector(at, pairBytes)
	if s.count == 0 {
		return nil
	}
	pairs := make([]*mvccpb.KeyValue, s.count)
	for i := range pairs {
		pairs[i] = a.pair(s.start + pairBytes*i)
	}
	return pairs
}

func (a *archive) optionalPair(at int) *mvccpb.KeyValue {
	if s := a.vector(at, pairBytes); s.count > 0 && a.check(s.count == 1) {
		return a.pair(s.start)
	}
	return nil
}
