package native

import (
	"math"
	"net"
	"sync/atomic"
)

// The acknowledgements of a request of this size are a sign of life.
const longRequestBytes = 16 << 10

// meteredSocket measures the progress of long requests. It lies below TLS, so it counts the bytes that
// TCP counts.
type meteredSocket struct {
	// These are atomic, and come first for their alignment. longRequestEnd is the value of written
	// after the last batch with a long request.
	written, longRequestEnd int64
	// The last measurement. Only the monitor uses it.
	acknowledged int64
	net.Conn
}

func (s *meteredSocket) Write(bytes []byte) (int, error) {
	n, err := s.Conn.Write(bytes)
	atomic.AddInt64(&s.written, int64(n))
	return n, err
}

func (s *meteredSocket) beginLongRequest() { atomic.StoreInt64(&s.longRequestEnd, math.MaxInt64) }

func (s *meteredSocket) endLongRequest() {
	atomic.StoreInt64(&s.longRequestEnd, atomic.LoadInt64(&s.written))
}

// hasUploadAdvanced reports whether TCP has acknowledged bytes of a long request, or bytes before it,
// since the last call.
func (s *meteredSocket) hasUploadAdvanced() bool {
	unacknowledged, isKnown := unacknowledgedBytes(s.Conn)
	if !isKnown {
		return false
	}
	previous := s.acknowledged
	s.acknowledged = atomic.LoadInt64(&s.written) - unacknowledged
	// A blocked Write is not counted yet, so the measurement falls when the system accepts more of it.
	// That is progress, too, because only acknowledgements make room.
	return s.acknowledged != previous && previous < atomic.LoadInt64(&s.longRequestEnd)
}
