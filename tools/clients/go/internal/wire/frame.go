// Package wire converts between etcd's messages and the frames of quoin's native protocol, which
// docs/reference/protocol.md specifies.
package wire

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// Kind says what a frame contains.
type Kind byte

// The kinds of requests.
const (
	Range           Kind = 0x01
	Put             Kind = 0x02
	DeleteRange     Kind = 0x03
	Txn             Kind = 0x04
	Compact         Kind = 0x05
	Add             Kind = 0x06
	Append          Kind = 0x07
	Claim           Kind = 0x08
	ClaimWait       Kind = 0x09
	Cancel          Kind = 0x13
	Negotiate       Kind = 0x14
	Login           Kind = 0x15
	Session         Kind = 0x16
	Trace           Kind = 0x17
	Nonce           Kind = 0x18
	SessionClose    Kind = 0x19
	WatchCreate     Kind = 0x20
	WatchCancel     Kind = 0x21
	WatchProgress   Kind = 0x22
	WatchClose      Kind = 0x23
	LeaseGrant      Kind = 0x30
	LeaseRevoke     Kind = 0x31
	LeaseKeepAlive  Kind = 0x32
	LeaseTimeToLive Kind = 0x33
	Leases          Kind = 0x34
	Leader          Kind = 0x40
)

// The kinds of frames that only servers send. Reply is added to the kind of a request.
const (
	Reply       Kind = 0x80
	OutOfBounds Kind = 0x8a
	Events      Kind = 0xa4
	GoingAway   Kind = 0xfe
	Error       Kind = 0xff
)

// OpenMax is the greatest distance between the numbers of two writes that wait for their replies.
const OpenMax = 1<<12 - 1

// Ticket returns the id of a session's request. open is its distance from the oldest waiting write.
func Ticket(number uint64, open int) uint64 { return 1<<63 | number<<12 | uint64(open) }

// IsTicket reports whether an id belongs to a session.
func IsTicket(id uint64) bool { return id>>63 == 1 }

// NumberOf returns the number in a ticket.
func NumberOf(ticket uint64) uint64 { return ticket << 1 >> 13 }

// OldestOf returns the number of the oldest write that was waiting when a ticket was issued.
func OldestOf(ticket uint64) uint64 { return NumberOf(ticket) - (ticket & OpenMax) }

// RequiredFeatures are the features 0 to 8, which the client uses without a check.
const RequiredFeatures Features = 0x1ff

// AtomicOps is the feature that an Atomic request needs.
const AtomicOps Features = 1 << 9

const (
	magic            = "\x91quoin\r\n"
	frameHeaderBytes = 20
	bodyBytesMax     = 1 << 30
	// A longer body gets its memory as it arrives, because its length may be wrong.
	trustedBytes = 4 << 20
	txnDepthMax  = 128
)

var le = binary.LittleEndian

// ErrMalformed means that the server's bytes violate the specification.
var ErrMalformed = errors.New("the server has sent a malformed reply")

// ClientPreamble returns the first bytes that a client sends.
func ClientPreamble() []byte {
	preamble := []byte(magic + "\x01\x00\x00\x00\x00\x00\x00\x00")
	le.PutUint32(preamble[12:], crc32.ChecksumIEEE(preamble[:12]))
	return preamble
}

// Preamble is what a server sends first.
type Preamble struct {
	FrameBytesMax, InFlightMax int64
	MemberID                   uint64
}

// ReadPreamble reads the server's preamble, and fails unless it accepts the connection.
func ReadPreamble(in *bufio.Reader) (Preamble, error) {
	// A server of HTTP/2 sends fewer bytes than a preamble has.
	if first, err := in.Peek(len(magic)); err != nil {
		return Preamble{}, err
	} else if string(first) != magic {
		return Preamble{}, errors.New("the server answers in another protocol")
	}
	var b [48]byte
	if _, err := io.ReadFull(in, b[:]); err != nil {
		return Preamble{}, err
	}
	if status := le.Uint16(b[10:]); status != 0 {
		return Preamble{}, fmt.Errorf("the server refuses the connection with status %d", status)
	}
	p := Preamble{int64(le.Uint32(b[16:])), int64(le.Uint32(b[20:])), le.Uint64(b[32:])}
	if le.Uint32(b[44:]) != crc32.ChecksumIEEE(b[:44]) || le.Uint16(b[8:]) != 1 || p.InFlightMax == 0 {
		return Preamble{}, ErrMalformed
	}
	return p, nil
}

// Frame is a message of the server. The keys and values that are decoded from it point into Body.
type Frame struct {
	Kind Kind
	ID   uint64
	Body []byte
}

// PeekFrame waits for the header of the next frame. The id and the length are not verified yet.
func PeekFrame(in *bufio.Reader) (id uint64, length uint32, err error) {
	header, err := in.Peek(frameHeaderBytes)
	if err != nil {
		return 0, 0, err
	}
	return le.Uint64(header[12:]), le.Uint32(header[4:]), nil
}

// ReadFrame reads the next frame into new memory, and verifies its checksum.
func ReadFrame(in *bufio.Reader) (Frame, error) {
	_, length, err := PeekFrame(in)
	if err != nil {
		return Frame{}, err
	}
	if length > bodyBytesMax {
		return Frame{}, ErrMalformed
	}
	var b []byte
	for total := frameHeaderBytes + int(length); len(b) < total; {
		read, size := b, total
		if (size-trustedBytes)/4 > len(read) {
			size = trustedBytes + 4*len(read)
		}
		b = make([]byte, size)
		if _, err := io.ReadFull(in, b[copy(b, read):]); err != nil {
			return Frame{}, err
		}
	}
	if le.Uint32(b) != crc32.ChecksumIEEE(b[4:]) {
		return Frame{}, ErrMalformed
	}
	return Frame{Kind(b[8]), le.Uint64(b[12:]), b[frameHeaderBytes:]}, nil
}
