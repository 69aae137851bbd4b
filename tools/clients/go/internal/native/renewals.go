package native

import (
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// renewalStream is the call LeaseKeepAlive. Each of its messages is a native request.
type renewalStream struct {
	*stream
	// The renewals whose replies are unread, in their order.
	sent chan *call
	// Only the sending goroutine uses these.
	hasSent, isSendClosed bool
}

func newRenewalStream(s *stream) *renewalStream {
	return &renewalStream{stream: s, sent: make(chan *call, 1024)}
}

func (s *renewalStream) SendMsg(message interface{}) error {
	request, ok := message.(*pb.LeaseKeepAliveRequest)
	if !ok || s.isSendClosed {
		return s.end(status.Errorf(codes.Internal, "quoin: the stream is closed for sending, or %T is no renewal", message))
	}
	if size := protobufBytes(request); size > s.options.sendBytesMax {
		return s.end(status.Errorf(codes.ResourceExhausted, "trying to send message larger than max (%d vs. %d)", size, s.options.sendBytesMax))
	}
	k := newCall()
	k.request.Encode(request)
	isFirst := !s.hasSent
	s.hasSent = true
	// An open stream outlasts a short election.
	if s.options.requiresLeader && isFirst {
		k.request.RequireLeader()
	}
	if s.connection.begin(s.ctx, k) == nil {
		select {
		case s.sent <- k:
			return nil
		case <-s.ctx.Done():
		}
	}
	// RecvMsg reports the cause. KeepAliveOnce would not ask for it after io.EOF, and not try again.
	if isFirst {
		return nil
	}
	return io.EOF
}

func (s *renewalStream) CloseSend() error {
	if !s.isSendClosed {
		s.isSendClosed = true
		close(s.sent)
	}
	return nil
}

func (s *renewalStream) RecvMsg(message interface{}) error {
	select {
	case k, ok := <-s.sent:
		if s.ctx.Err() != nil {
			break
		}
		if !ok {
			return s.end(io.EOF)
		}
		defer k.recycle()
		err := s.connection.finish(s.ctx, k, message)
		if err == nil {
			err = s.options.checkResponse(len(k.reply.Body), message)
		}
		if err != nil {
			return s.end(err)
		}
		return nil
	case <-s.ctx.Done():
	}
	return s.status()
}
