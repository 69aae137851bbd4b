package main

import (
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// store is what root has done to the keys and leases. It decides which messages are due, but not what they contain.
type store struct {
	revision, compacted int64
	// All events so far, from a watch on etcd.
	history      []*mvccpb.Event
	historyWatch *stream
	// Those of the ids 1 to leaseCount that are granted.
	leases []int64
}

const leaseCount = 3

func (c *comparison) watchHistory() {
	c.revision = 1
	c.historyWatch = c.etcd.open(c.etcd.asRoot(), watchMethod, &pb.WatchResponse{})
	everything := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, PrevKv: true}
	check(c.historyWatch.call.SendMsg(creation(everything)))
	c.historyWatch.take(anyMessage)
}

func (c *comparison) readHistory() {
	newest := c.etcd.currentHeader().Revision
	if ofQuoin := c.quoin.currentHeader().Revision; ofQuoin != newest {
		fail("etcd is at revision %d, and quoin at %d", newest, ofQuoin)
	}
	for c.revision < newest {
		events := c.historyWatch.take(anyMessage).(*pb.WatchResponse).Events
		c.history = append(c.history, events...)
		c.revision = lastRevision(events)
	}
}

func lastRevision(events []*mvccpb.Event) int64 {
	if len(events) == 0 {
		return 0
	}
	return events[len(events)-1].Kv.ModRevision
}

func (c *comparison) randomKey() []byte {
	return fmt.Appendf(nil, "%s%d", pick(c, "a/", "b/"), c.random.Intn(5))
}

func prefixEnd(prefix string) []byte {
	return []byte(strings.TrimSuffix(prefix, "/") + "0")
}

func (c *comparison) randomPut(key []byte, bytes int) *pb.RequestOp {
	put := &pb.PutRequest{Key: key, Value: fmt.Appendf(nil, "%d%s", c.revision, strings.Repeat("v", bytes))}
	if len(c.leases) > 0 && c.oneIn(4) {
		put.Lease = pick(c, c.leases...)
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func deletion(key, end []byte) *pb.RequestOp {
	request := &pb.DeleteRangeRequest{Key: key, RangeEnd: end}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: request}}
}

func (c *comparison) write() {
	prefix := pick(c, "a/", "b/")
	switch drawn := c.random.Intn(20); {
	case drawn < 12:
		c.commit(c.randomPut(c.randomKey(), pick(c, 0, 0, 0, 0, 0, 0, 5_000, 70_000)))
	case drawn < 15:
		c.commit(c.randomPut([]byte("a/1"), 0), c.randomPut([]byte("b/1"), 0), deletion([]byte("a/2"), nil))
	case drawn < 18:
		c.commit(deletion(c.randomKey(), nil))
	case drawn < 19:
		c.commit(deletion([]byte(prefix), prefixEnd(prefix)))
	default:
		// With the previous values, this deletion needs fragments.
		for number := range 3 {
			c.commit(c.randomPut(fmt.Appendf(nil, "%s%d", prefix, number), 900_000))
			c.settle()
		}
		c.commit(deletion([]byte(prefix), prefixEnd(prefix)))
	}
}

func (c *comparison) commit(operations ...*pb.RequestOp) {
	request := &pb.TxnRequest{Success: operations}
	note("after revision %d: %s", c.revision, describe(request))
	for _, s := range c.servers() {
		must(s.kv.Txn(s.asRoot(), request))
	}
}

func (c *comparison) compact() {
	revision := c.revision - int64(c.random.Intn(30))
	if revision <= max(c.compacted, 1) {
		return
	}
	// A waiting lock fails on etcd if a compaction overtakes its watch.
	c.etcd.waitUntilSynced()
	request := &pb.CompactionRequest{Revision: revision, Physical: c.oneIn(2)}
	note("compact %v", request)
	for _, s := range c.servers() {
		must(s.kv.Compact(s.asRoot(), request))
	}
	c.compacted = revision
}

func (c *comparison) grantOrRevokeLease() {
	id := int64(1 + c.random.Intn(leaseCount))
	if slices.Contains(c.leases, id) {
		c.leases = without(c.leases, id)
		c.revoke(id)
	} else {
		c.leases = append(c.leases, id)
		c.grant(id)
	}
}

func (c *comparison) grant(id int64) {
	note("grant lease %d", id)
	for _, s := range c.servers() {
		must(s.leases.LeaseGrant(s.asRoot(), &pb.LeaseGrantRequest{ID: id, TTL: 100_000 + id}))
	}
}

func (c *comparison) revoke(id int64) {
	note("revoke lease %d", id)
	for _, s := range c.servers() {
		must(s.leases.LeaseRevoke(s.asRoot(), &pb.LeaseRevokeRequest{ID: id}))
	}
}
