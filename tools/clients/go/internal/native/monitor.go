package native

import (
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"quoin/internal/wire"
)

const (
	checkInterval = 500 * time.Millisecond
	// After this time without a byte from a member, the client looks for another one.
	silenceTolerated = 2 * time.Second
	// Three of the default election timeouts; after these, the server ends gRPC's streams of renewals.
	leaderlessMax = 3 * time.Second
)

// monitor asks the member for its leader while a connection is in use, and has the link replace a
// member that is silent or cut off. It counts ticks, so that a pause of this process is no silence.
func (l *link) monitor(c *connection) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	var (
		silence, leaderless time.Duration
		reads, lastID       uint64
		isAsking            bool
		leader, searchedFor = c.firstLeader, c.firstLeader
		answers             = make(chan wire.LeaderID, 1)
	)
	for {
		select {
		case <-c.closed:
			return
		case <-l.open.Done():
			// gRPC is closed, too, so it sends nothing, and gives each call the usual error.
			c.retire(func(*call) bool { return true })
			return
		case leader = <-answers:
			isAsking = false
			continue
		case <-ticker.C:
		}
		isCurrent := l.usable() == c
		if !isAsking && !c.isBusy() && lastID == atomic.LoadUint64(&c.lastID) {
			silence, leaderless = 0, 0
			continue
		}
		lastID = atomic.LoadUint64(&c.lastID)
		if !isAsking && isCurrent {
			isAsking = true
			lastID++
			go func() {
				// A member that refuses to answer counts as one without a leader.
				var answer wire.LeaderID
				_ = c.ask(l.open, wire.Leader, &answer)
				answers <- answer
			}()
		}
		silence, leaderless = silence+checkInterval, leaderless+checkInterval
		if now := atomic.LoadUint64(&c.reads); now != reads {
			reads, silence = now, 0
		}
		if leader != 0 {
			leaderless = 0
		}
		switch {
		case 0 < l.dialer.silenceMax && l.dialer.silenceMax < silence:
			c.fail(errors.New("the server has not answered within DialKeepAliveTimeout"))
		case silence >= silenceTolerated:
			l.reconsider(c, unreachable)
		case leader == 0:
			l.reconsider(c, failing)
			if leaderless >= leaderlessMax {
				c.endRenewalsThatRequireLeader()
			}
		case l.prefersLeader && leader != searchedFor && uint64(leader) != c.server.MemberID:
			if l.reconsider(c, following) != nil {
				searchedFor = leader
			}
		}
	}
}

func (c *connection) isBusy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.calls)+len(c.streams) > 0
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
