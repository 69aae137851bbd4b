package native

import (
	"crypto/rand"
	"encoding/binary"
	"sync"
	"time"

	"quoin/internal/wire"
)

// nonceLog holds the nonces that a session request may have to list.
type nonceLog struct {
	// mu is locked after those of the session and of its connections.
	mu      sync.Mutex
	entries []nonceEntry
}

type nonceEntry struct {
	nonce uint64
	// The number of the last write that was sent with the nonce.
	lastNumber uint64
}

// draw returns the nonce for a batch of writes, given the ticket of the last.
func (l *nonceLog) draw(lastTicket uint64) uint64 {
	entry := nonceEntry{nonce: randomNonce(), lastNumber: wire.NumberOf(lastTicket)}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.discardBefore(wire.OldestOf(lastTicket))
	l.entries = append(l.entries, entry)
	return entry.nonce
}

// since returns the nonces of all writes from a number on.
func (l *nonceLog) since(oldest uint64) []uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.discardBefore(oldest)
	nonces := make([]uint64, len(l.entries))
	for i, entry := range l.entries {
		nonces[i] = entry.nonce
	}
	return nonces
}

// discardBefore needs mu.
func (l *nonceLog) discardBefore(oldest uint64) {
	stale := 0
	for stale < len(l.entries) && l.entries[stale].lastNumber < oldest {
		stale++
	}
	if stale == len(l.entries) {
		// A lone caller reuses the memory.
		l.entries = l.entries[:0]
	} else {
		l.entries = l.entries[stale:]
	}
}

// randomNonce asks the operating system each time, because a generator is copied with its process.
// The clock helps if the system's generator was copied, too.
func randomNonce() uint64 {
	var bytes [8]byte
	for {
		if _, err := rand.Read(bytes[:]); err != nil {
			// From Go 1.24 on, rand.Read itself ends the program in this case.
			panic("quoin: the operating system supplies no random numbers: " + err.Error())
		}
		// A nonce is the id of its frame, which must not be 0.
		if nonce := binary.LittleEndian.Uint64(bytes[:]) ^ uint64(time.Now().UnixNano()); nonce != 0 {
			return nonce
		}
	}
}
