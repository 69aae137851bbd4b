package main

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// Locks and campaigns contend for the same name, whose holder the observers follow.
const lockName = "lock/name"

// contender is a call of Lock or Campaign that waits. Each has a lease of its own.
type contender struct {
	streamPair
	isCampaign bool
	key        []byte
	// The revision that has created the key.
	revision int64
}

// lockKeys returns the keys below the name, the oldest first.
func (s *server) lockKeys() []*mvccpb.KeyValue {
	request := &pb.RangeRequest{
		Key:        []byte(lockName + "/"),
		RangeEnd:   prefixEnd(lockName),
		SortTarget: pb.RangeRequest_CREATE,
		SortOrder:  pb.RangeRequest_ASCEND,
	}
	return must(s.kv.Range(s.asRoot(), request)).Kvs
}

func (s *server) hasKey(key []byte) bool {
	return must(s.kv.Range(s.asRoot(), &pb.RangeRequest{Key: key})).Count > 0
}

func (c *comparison) useLock() {
	keys := c.etcd.lockKeys()
	switch drawn := c.random.Intn(10); {
	case drawn < 4 && len(keys) < 4 || len(keys) == 0:
		c.contend()
	case drawn < 6:
		c.commit(deletion(keys[0].Key, nil))
	case drawn < 7:
		c.revoke(pick(c, keys...).Lease)
	case drawn < 8:
		// The newest key is most likely that of a waiter.
		c.revoke(keys[len(keys)-1].Lease)
	case drawn < 9 || len(c.contenders) == 0:
		put := &pb.PutRequest{Key: pick(c, keys...).Key, Value: fmt.Append(nil, c.revision), IgnoreLease: true}
		c.commit(&pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
	default:
		c.cancelContender(pick(c, c.contenders...))
	}
}

func (c *comparison) contend() {
	login := c.randomLogin()
	// quoin would delete the keys of several waiters in any order if their user lost the permission.
	if login.user != "root" && slices.ContainsFunc(c.contenders, func(other *contender) bool { return other.login.user == login.user }) {
		return
	}
	lease := int64(1000 + openedStreams)
	c.grant(lease)
	added := &contender{isCampaign: c.oneIn(2), key: fmt.Appendf(nil, "%s/%x", lockName, lease), revision: c.revision + 1}
	if added.isCampaign {
		added.streamPair = c.open("/v3electionpb.Election/Campaign", &v3electionpb.CampaignResponse{}, login)
		added.send(&v3electionpb.CampaignRequest{Name: []byte(lockName), Lease: lease, Value: added.key})
	} else {
		added.streamPair = c.open("/v3lockpb.Lock/Lock", &v3lockpb.LockResponse{}, login)
		added.send(&v3lockpb.LockRequest{Name: []byte(lockName), Lease: lease})
	}
	added.halfClose()
	if !c.mayUse(login, added.key) {
		added.expectEqual(anyMessage)
		return
	}
	waitUntil("both servers have the key", func() bool { return c.etcd.hasKey(added.key) && c.quoin.hasKey(added.key) })
	c.contenders = append(c.contenders, added)
}

func (c *comparison) cancelContender(cancelled *contender) {
	cancelled.cancel()
	c.contenders = without(c.contenders, cancelled)
	waitUntil("quoin has deleted the key", func() bool { return !c.quoin.hasKey(cancelled.key) })
	if !c.isEnabled {
		waitUntil("etcd has deleted the key", func() bool { return !c.etcd.hasKey(cancelled.key) })
	} else if c.deleteOnEtcd(cancelled.key) {
		cancelledWithUsers.met()
	}
}

// deleteOnEtcd repeats a deletion of quoin, and returns whether etcd had the key.
func (c *comparison) deleteOnEtcd(key []byte) bool {
	return must(c.etcd.kv.DeleteRange(c.etcd.asRoot(), &pb.DeleteRangeRequest{Key: key})).Deleted > 0
}

// settleContenders compares the responses to the calls that have no older key before them.
func (c *comparison) settleContenders() {
	if len(c.contenders) == 0 {
		return
	}
	keys := c.etcd.lockKeys()
	for _, call := range c.contenders {
		if len(keys) > 0 && keys[0].CreateRevision < call.revision {
			call.expectSilence()
			continue
		}
		c.contenders = without(c.contenders, call)
		if call.isCampaign && (len(keys) == 0 || keys[0].CreateRevision != call.revision) {
			ofEtcd, ofQuoin := call.etcd.take(anyMessage), call.quoin.take(anyMessage)
			notLeader := &statuspb.Status{Code: int32(codes.Unknown), Message: "election: not leader"}
			if isStatus(ofEtcd) || !areEqual(notLeader, ofQuoin) {
				call.differ(describe(ofEtcd), describe(ofQuoin))
			}
			candidateWithoutKey.met()
		} else if !isStatus(call.expectEqual(anyMessage)) {
			call.expectEqual(isStatus)
		}
	}
}

// endUnauthorizedContenders checks that quoin fails the calls whose users have lost the permission.
func (c *comparison) endUnauthorizedContenders() {
	for _, call := range c.contenders {
		if !c.mayUse(call.login, call.key) {
			if end := call.quoin.take(anyMessage); !isAuthError(end) || c.quoin.hasKey(call.key) {
				call.differ("nothing", describe(end))
			}
			lostPermission.met()
			call.cancel()
			c.contenders = without(c.contenders, call)
			c.deleteOnEtcd(call.key)
			c.settleWatches()
		}
	}
}

// cancelCallsThatEtcdWouldFail avoids a difference: whenever etcd wakes a call, it checks the call's token again.
func (c *comparison) cancelCallsThatEtcdWouldFail() {
	isOutdated := func(l *login) bool { return c.hasOldJWT(l) || c.hasPasswordSet(l) }
	for _, call := range c.observers {
		if isOutdated(call.login) {
			call.quoin.expectSilence()
			c.closeObserver(call)
		}
	}
	for _, call := range c.contenders {
		if isOutdated(call.login) {
			call.quoin.expectSilence()
			c.cancelContender(call)
			c.settleWatches()
		}
	}
}
