package main

import (
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
)

const observeMethod = "/v3electionpb.Election/Observe"

// observer is a call of Observe.
type observer struct {
	streamPair
	// The revision at which the leader's key that it has last received was written.
	seen int64
}

func (c *comparison) useObserver() {
	if len(c.observers) == 3 {
		c.closeObserver(pick(c, c.observers...))
		return
	}
	added := &observer{streamPair: c.open(observeMethod, &v3electionpb.LeaderResponse{}, c.randomLogin())}
	added.send(&v3electionpb.LeaderRequest{Name: []byte(lockName)})
	added.halfClose()
	if c.mayUse(added.login, []byte(lockName)) {
		c.observers = append(c.observers, added)
		return
	}
	ofEtcd, ofQuoin := added.etcd.take(anyMessage), added.quoin.take(anyMessage)
	if !proto.Equal(ofEtcd, &statuspb.Status{}) || !isAuthError(ofQuoin) {
		added.differ(describe(ofEtcd), describe(ofQuoin))
	}
	unauthorizedObserver.met()
}

func (c *comparison) closeObserver(closed *observer) {
	closed.cancel()
	c.observers = without(c.observers, closed)
}

// settleObservers compares the messages for a new leader, or a new value.
func (c *comparison) settleObservers() {
	if len(c.observers) == 0 {
		return
	}
	keys := c.etcd.lockKeys()
	for _, call := range c.observers {
		if len(keys) > 0 && keys[0].ModRevision != call.seen {
			call.seen = keys[0].ModRevision
			call.expectEqual(anyMessage)
		}
		call.expectSilence()
	}
}

// endUnauthorizedObservers is the counterpart of endUnauthorizedContenders.
func (c *comparison) endUnauthorizedObservers() {
	for _, call := range c.observers {
		if !c.mayUse(call.login, []byte(lockName)) {
			if end := call.quoin.take(anyMessage); !isAuthError(end) {
				call.differ("nothing", describe(end))
			}
			lostPermission.met()
			c.closeObserver(call)
		}
	}
}
