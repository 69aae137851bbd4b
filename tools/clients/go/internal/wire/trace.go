package wire

import (
	"encoding/hex"
	"strings"
)

// TraceParent is the message that names the parent of the next request's span. It holds the texts of
// W3C's headers traceparent and tracestate.
type TraceParent struct{ Parent, State string }

const traceStateBytesMax = 512

func (r *Request) trace(m TraceParent) Kind {
	// The parts are the version, the trace, the span and the flags. Later versions may have more.
	parts := strings.Split(m.Parent, "-")
	if len(parts) < 4 || len(parts[0]) != 2 || parts[0] == "ff" || len(parts[1]) != 32 || len(parts[2]) != 16 {
		return r.unencodable()
	}
	fields, err := hex.DecodeString(parts[1] + parts[2] + parts[3])
	if err != nil || len(fields) != 25 {
		return r.unencodable()
	}
	r.bytes = append(r.bytes, fields...)
	// The server would ignore the whole frame.
	if len(m.State) <= traceStateBytesMax {
		r.bytes = append(r.bytes, m.State...)
	}
	return Trace
}
