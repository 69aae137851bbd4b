package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// response is a message of any of the streams.
type response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// stream is a call to one server. Its status counts as its last message.
type stream struct {
	server  *server
	call    grpc.ClientStream
	cancel  context.CancelFunc
	arrived chan proto.Message
	// The messages that have arrived, and that nobody has asked for yet.
	held []proto.Message
}

func (s *server) open(ctx context.Context, method string, prototype response) *stream {
	ctx, cancel := context.WithCancel(ctx)
	call := must(s.connection.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method))
	opened := &stream{server: s, call: call, cancel: cancel, arrived: make(chan proto.Message, 10_000)}
	go func() {
		for {
			message := prototype.ProtoReflect().New().Interface().(response)
			switch err := call.RecvMsg(message); err {
			case nil:
				s.normalize(message.GetHeader())
				opened.arrived <- message
			case io.EOF:
				opened.arrived <- &statuspb.Status{}
				return
			default:
				opened.arrived <- status.Convert(err).Proto()
				return
			}
		}
	}()
	return opened
}

func isStatus(message proto.Message) bool {
	_, is := message.(*statuspb.Status)
	return is
}

func anyMessage(proto.Message) bool { return true }

// take waits for the first message that is wanted, or for the status.
func (s *stream) take(wanted func(proto.Message) bool) proto.Message {
	for at := 0; ; at++ {
		if at == len(s.held) {
			select {
			case message := <-s.arrived:
				s.held = append(s.held, message)
			case <-time.After(patience):
				fail("%s has not sent a message that is due; it has sent %s", s.server.name, describe(s.held...))
			}
		}
		if message := s.held[at]; isStatus(message) || wanted(message) {
			s.held = slices.Delete(s.held, at, at+1)
			return message
		}
	}
}

// unasked returns the messages that have arrived, and that nobody has taken.
func (s *stream) unasked() []proto.Message {
	for len(s.arrived) > 0 {
		s.held = append(s.held, <-s.arrived)
	}
	return s.held
}

func (s *stream) expectSilence() {
	if held := s.unasked(); len(held) > 0 {
		fail("%s has sent what is not due: %s", s.server.name, describe(held...))
	}
}

// streamPair is the same call to both servers.
type streamPair struct {
	number      int
	etcd, quoin *stream
	login       *login
}

var openedStreams int

func (c *comparison) open(method string, prototype response, login *login, headers ...string) streamPair {
	openedStreams++
	note("stream %d: %s as %q %v", openedStreams, method, login.user, headers)
	open := func(s *server) *stream {
		return s.open(metadata.AppendToOutgoingContext(withToken(login.tokens[s]), headers...), method, prototype)
	}
	return streamPair{number: openedStreams, etcd: open(c.etcd), quoin: open(c.quoin), login: login}
}

// send ignores errors, because they only mean that a status will arrive.
func (p *streamPair) send(request proto.Message) {
	note("stream %d: %v", p.number, request)
	_ = p.etcd.call.SendMsg(request)
	_ = p.quoin.call.SendMsg(request)
}

func (p *streamPair) halfClose() {
	note("stream %d: half-close", p.number)
	check(p.etcd.call.CloseSend())
	check(p.quoin.call.CloseSend())
}

func (p *streamPair) cancel() {
	note("stream %d: cancel", p.number)
	p.etcd.cancel()
	p.quoin.cancel()
}

func (p *streamPair) expectSilence() {
	if ofEtcd, ofQuoin := p.etcd.unasked(), p.quoin.unasked(); len(ofEtcd)+len(ofQuoin) > 0 {
		fail("nothing is due on stream %d\netcd:  %s\nquoin: %s", p.number, describe(ofEtcd...), describe(ofQuoin...))
	}
}

// expectEqual waits for a message from each server, and returns it if the two are equal.
func (p *streamPair) expectEqual(wanted func(proto.Message) bool) proto.Message {
	ofEtcd, ofQuoin := p.etcd.take(wanted), p.quoin.take(wanted)
	if !areEqual(ofEtcd, ofQuoin) {
		p.differ(describe(ofEtcd), describe(ofQuoin))
	}
	return ofEtcd
}

func areEqual(ofEtcd, ofQuoin proto.Message) bool {
	messages++
	return proto.Equal(ofEtcd, ofQuoin)
}

func (p *streamPair) differ(ofEtcd, ofQuoin string) {
	fail("stream %d differs\netcd:  %s\nquoin: %s", p.number, ofEtcd, ofQuoin)
}

// describe prints messages, without most of their long values.
func describe[M proto.Message](all ...M) string {
	var lines []string
	for _, message := range all {
		text := strings.ReplaceAll(fmt.Sprintf("%T{%v}", message, message), strings.Repeat("v", 1000), "")
		lines = append(lines, fmt.Sprintf("%.1500s", text))
	}
	return strings.Join(lines, "\n       ")
}

// says returns whether a status or a refused watch has the text of an error.
func says(message proto.Message, err error) bool {
	text := status.Convert(err).Message()
	switch message := message.(type) {
	case *statuspb.Status:
		return strings.HasSuffix(message.Message, text)
	case *pb.WatchResponse:
		return strings.HasSuffix(message.CancelReason, text)
	}
	return false
}

func without[T comparable](all []T, removed T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(one T) bool { return one == removed })
}
