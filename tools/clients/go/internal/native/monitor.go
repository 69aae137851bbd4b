package native

import (
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"quoin/internal/wire"
)

const (
	checkInterval = 250 * time.Millisecond
	// After this time without a sign of life from a member, the client looks for another one. The time doubles
	// with each such move, until a connection has had no long silence for calmMin.
	silenceTolerated      = 750 * time.Millisecond
	doublingsMax, calmMin = 6, 2 * time.Second
	// A question waits behind the writes before it, so each byte of the longest adds this.
	// Acknowledgements cannot replace it, because a proxy sends them before the member has the bytes.
	silencePerByte = 2 * time.Microsecond
	// Three of the default election timeouts; after these, the server ends gRPC's streams of renewals.
	leaderlessMax = 3 * time.Second
)

// health is the state of a connection's monitor. Its times are counted in ticks, so that a pause of
// this process is no silence.
type health struct {
	silence, calm, leaderless, sinceQuestion time.Duration
	reads, lastID                            uint64
	isAsking                                 bool
	answers                                  chan wire.LeaderID
	leader, searchedFor                      wire.LeaderID
}

// monitor asks the member for its leader while a connection is in use, and has the link replace a
// member that is silent or cut off.
func (l *link) monitor(c *connection) {
	defer l.settings.observeConnection(c)()
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	h := &health{leader: c.firstLeader, searchedFor: c.firstLeader, answers: make(chan wire.LeaderID, 1)}
	for {
		select {
		case <-c.closed:
			return
		case <-l.open.Done():
			// A program that replaces Client.Lease bypasses closeHook.
			l.session.close()
			// gRPC is closed, too, so it sends nothing, and gives each call the usual error.
			c.retire(func(uint64) bool { return true })
			return
		case h.leader = <-h.answers:
			h.isAsking = false
			c.lastLeader.Store(h.leader)
		case <-ticker.C:
			l.usable() // This notices a change of the endpoints.
			if l.measure(c, h) {
				l.react(c, h)
			}
		}
	}
}

// measure counts one tick, and reports whether the connection is in use.
func (l *link) measure(c *connection, h *health) bool {
	c.mu.Lock()
	isWaiting, hasStreams := len(c.calls) > 0 || h.isAsking, len(c.streams) > 0
	c.mu.Unlock()
	reads, lastID := atomic.LoadUint64(&c.reads), atomic.LoadUint64(&c.lastID)
	showsLife := c.socket.hasUploadAdvanced() || reads != h.reads
	if h.silence += checkInterval; showsLife || !isWaiting {
		h.reads, h.silence = reads, 0
	}
	if h.calm += checkInterval; h.silence > checkInterval {
		h.calm = 0
	} else if h.calm == calmMin && l.usable() == c {
		atomic.StoreInt32(&l.doublings, 0)
	}
	h.sinceQuestion += checkInterval
	keepalive := l.settings.keepalive
	isInUse := isWaiting || hasStreams || lastID != h.lastID ||
		keepalive.PermitWithoutStream && h.sinceQuestion >= keepalive.Time
	if h.leaderless += checkInterval; h.leader != 0 || !isInUse {
		h.leaderless = 0
	}
	if isInUse && !h.isAsking && !isClosed(c.retired) && (h.silence > 0 || h.sinceQuestion > checkInterval) {
		h.isAsking, h.sinceQuestion, h.lastID = true, 0, lastID+1
		go func() {
			// A member that refuses to answer counts as one without a leader.
			var answer wire.LeaderID
			_ = c.ask(l.open, wire.Leader, &answer)
			h.answers <- answer
		}()
	}
	return isInUse
}

// react ends or replaces a connection if its health calls for that.
func (l *link) react(c *connection, h *health) {
	keepalive, tolerated := l.settings.keepalive, silenceTolerated<<atomic.LoadInt32(&l.doublings)
	if h.silence >= tolerated {
		tolerated += silencePerByte * time.Duration(l.session.longestWrite())
	}
	switch {
	case keepalive.Time > 0 && h.silence-keepalive.Time > keepalive.Timeout:
		c.fail(errors.New("the server has not answered within the keepalive's timeout"))
	case h.silence >= tolerated && isClosed(c.retired):
		c.retire(c.isRepeatable)
	case h.silence >= 3*tolerated:
		l.reconsider(c, unreachable)
	case h.silence >= tolerated:
		l.reconsider(c, silent)
	case h.leader == 0:
		l.reconsider(c, failing)
		if h.leaderless >= leaderlessMax && !isClosed(c.retired) {
			l.session.endWritesThatRequireLeader()
			c.endRenewalsThatRequireLeader()
		}
	case l.carries != streams && h.leader != h.searchedFor && uint64(h.leader) != c.server.MemberID:
		if l.reconsider(c, following) != nil {
			h.searchedFor = h.leader
		}
	}
}

// endRenewalsThatRequireLeader acts for the server, for which native renewals are single requests.
func (c *connection) endRenewalsThatRequireLeader() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.streams {
		if s.kind == wire.LeaseKeepAlive && s.options.requiresLeader {
			s.end(rpctypes.ErrGRPCNoLeader)
		}
	}
}
