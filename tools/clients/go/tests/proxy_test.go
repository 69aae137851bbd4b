package tests

import (
	"bufio"
	"encoding/binary"
	"hash/crc32"
	"io"
	"net"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The kinds of native replies.
const (
	txnReply, compactReply        = 0x84, 0x85
	addReply, appendReply         = 0x86, 0x87
	claimReply                    = 0x88
	putReply, grantReply          = 0x82, 0xb0
	cancelledReply, progressReply = 0xa1, 0xa2
	negotiateReply, errorReply    = 0x94, 0xff
)

// proxy forwards connections to a server.
type proxy struct {
	config clientv3.Config
	// These imitate etcd, a server that is too old, and one of 0.10.0.
	onlyGRPC, hidesSessions, hidesAtomicOps atomic.Bool
	// inspect sees each native reply. If it returns false, the connection ends in place of the reply.
	inspect atomic.Pointer[func(kind byte, frame []byte, client net.Conn) bool]
	open    atomic.Int64
}

func startProxy(t *testing.T, to *server) *proxy {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })
	p := &proxy{config: configOf(&server{address: listener.Addr().String()})}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go p.forward(client, to.address)
		}
	}()
	return p
}

func (p *proxy) forward(client net.Conn, to string) {
	p.open.Add(1)
	defer p.open.Add(-1)
	defer client.Close()
	requests := bufio.NewReader(client)
	first, _ := requests.Peek(3)
	isGRPC := string(first) == "PRI"
	if p.onlyGRPC.Load() && !isGRPC {
		return
	}
	server, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	go func() {
		io.Copy(server, requests)
		server.Close()
	}()
	if isGRPC {
		io.Copy(client, server)
	} else {
		p.forwardReplies(client, bufio.NewReader(server))
	}
}

func (p *proxy) forwardReplies(client net.Conn, server *bufio.Reader) {
	const preambleBytes, headerBytes, resultAt = 48, 20, 52
	io.CopyN(client, server, preambleBytes)
	for header, err := server.Peek(headerBytes); err == nil; header, err = server.Peek(headerBytes) {
		kind, frame := header[8], make([]byte, headerBytes+binary.LittleEndian.Uint32(header[4:]))
		if _, err := io.ReadFull(server, frame); err != nil {
			return
		}
		if kind == negotiateReply && p.hidesSessions.Load() {
			frame[resultAt] &^= 0x40
		}
		if kind == negotiateReply && p.hidesAtomicOps.Load() {
			frame[resultAt+1] &^= 0x02
		}
		binary.LittleEndian.PutUint32(frame, crc32.ChecksumIEEE(frame[4:]))
		if inspect := p.inspect.Load(); inspect != nil && !(*inspect)(kind, frame, client) {
			return
		}
		client.Write(frame)
	}
}

func (p *proxy) onReply(inspect func(kind byte, frame []byte, client net.Conn) bool) {
	p.inspect.Store(&inspect)
}

// loseReply makes a call, and ends the connection in place of the first reply of a kind. The client
// gets no other reply until the fault has happened.
func (p *proxy) loseReply(lost byte, fault func(), call func() error) error {
	var isLost atomic.Bool
	executed, happened, result := make(chan struct{}), make(chan struct{}), make(chan error)
	p.onReply(func(kind byte, _ []byte, _ net.Conn) bool {
		isFirst := kind == lost && !isLost.Swap(true)
		if isFirst {
			close(executed)
		}
		if isLost.Load() {
			<-happened
		}
		return !isFirst
	})
	go func() { result <- call() }()
	<-executed
	fault()
	close(happened)
	return <-result
}
