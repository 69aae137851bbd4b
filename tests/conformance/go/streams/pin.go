package main

// etcd watches the keys of all Lock, Campaign and Observe calls on one internal stream. That stream has the token
// of the call that has opened it, and etcd closes it with its last watch. Both make results depend on timing: once
// the token is outdated, the calls of all users fail, and a stream that is being closed can leak or deadlock.
// So one call, the pin, waits for ever, and keeps the stream open with a token of root that stays valid.

import (
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
)

// For a new watch, a JWT with this revision of the users is never outdated.
const futureAuthRevision = 1 << 40

// pinBeforeAuthentication can use a JWT from the future, because etcd checks no token yet. It would refuse
// that token for the read with which the pin begins.
func (c *comparison) pinBeforeAuthentication() {
	token := ""
	if c.jwtKey != nil {
		token = c.signToken("root", futureAuthRevision, time.Now().Add(24*time.Hour))
	}
	c.openPin(token)
}

// pinAfterAuthentication gives the stream a simple token, which only a login can provide. No other call may wait.
func (c *comparison) pinAfterAuthentication() {
	if c.jwtKey == nil {
		c.pin.cancel()
		c.waitForInternalStreams(0)
		c.openPin(c.etcd.tokens["root"])
	}
}

func (c *comparison) openPin(token string) {
	c.pin = c.etcd.open(withToken(token), observeMethod, &v3electionpb.LeaderResponse{})
	check(c.pin.call.SendMsg(&v3electionpb.LeaderRequest{Name: []byte("no/election")}))
	check(c.pin.call.CloseSend())
	c.waitForInternalStreams(1)
}

func (c *comparison) waitForInternalStreams(count int) {
	// One more stream watches the history.
	c.etcd.waitForMetric("etcd_debugging_mvcc_watch_stream_total", count+len(c.watchStreams)+1)
}
