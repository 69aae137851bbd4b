package wire

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Refusal is the content of an error frame.
type Refusal struct {
	Code    uint16
	Message string
}

// The codes on which the client acts.
const (
	FutureRevision   = 10
	TooManyRequests  = 12
	NoLeader         = 15
	Stopped          = 17
	TimedOut         = 18
	NotImplemented   = 19
	ResponseTooLarge = 20
	AuthNotEnabled   = 261
	// FirstViolation and all higher codes mean that the request has violated the specification.
	FirstViolation = 0x8000
)

func (r Refusal) Error() string { return r.Message }

// Status returns the error that the server sends for this refusal over gRPC (src/etcd/status.rs).
// clientv3 recognizes errors by their text, and retries by their code.
func (r Refusal) Status() error {
	code := codes.Unknown
	switch r.Code {
	case 1, 2, 3, 4, 5, 6, 7, 8, 28, 29, 30, 31, 256, 258, 260, 277:
		code = codes.InvalidArgument
	case 9, 10, 22, 24, 27:
		code = codes.OutOfRange
	case 11, 20, 23, 32:
		code = codes.ResourceExhausted
	case 13:
		code = codes.NotFound
	case 14:
		code = codes.DataLoss
	case 15, 16, 17, 18:
		code = codes.Unavailable
	case 19:
		code = codes.Unimplemented
	case 21, 26, 33:
		code = codes.FailedPrecondition
	case 25:
		code = codes.Canceled
	case 257:
		code = codes.Unauthenticated
	case 259:
		code = codes.PermissionDenied
	}
	return status.Error(code, r.Message)
}

// IsTemporary reports whether the request may succeed later, or on another member.
func (r Refusal) IsTemporary() bool { return NoLeader <= r.Code && r.Code <= TimedOut }

// IsUncertain reports whether it is unknown if the refused write takes place.
func (r Refusal) IsUncertain() bool { return r.Code == Stopped || r.Code == TimedOut }

// ConcernsMember reports whether the member may be stopping or cut off, so that another one is better.
func (r Refusal) ConcernsMember() bool { return r.Code == NoLeader || r.IsUncertain() }

// NeedsLogin reports whether a new token may help.
func (r Refusal) NeedsLogin() bool { return 256 <= r.Code && r.Code <= 258 }

// Denial returns the refusal for the reason of a watch's end, if that reason concerns the user.
func Denial(reason string) (Refusal, bool) {
	code, ok := denials[reason]
	return Refusal{code, reason}, ok
}

var denials = map[string]uint16{
	"etcdserver: user name is empty":            256,
	"etcdserver: invalid auth token":            257,
	"etcdserver: revision of auth store is old": 258,
	"etcdserver: permission denied":             259,
}
