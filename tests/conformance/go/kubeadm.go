package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// writtenPrefix begins the keys of the background writers.
const writtenPrefix = "kubeadm/"

// controlPlane changes the members of a cluster with kubeadm's calls, while writers use the voters.
type controlPlane struct {
	ctx context.Context
	// The client of the writers and of all changes. Its endpoints are the voters, oldest first.
	client *clientv3.Client
	// The member that was added last.
	learner uint64

	writers sync.WaitGroup
	stop    chan struct{}
	// Guards acknowledged and failed.
	mutex sync.Mutex
	// The revision of each acknowledged write, by its key. The value equals the key.
	acknowledged map[string]int64
	failed       int
}

// kubeadm grows and shrinks a cluster that has one member at first. The caller starts the servers.
// Each command on standard input is answered with a line:
//
//	add NAME PEER_URL UNUSED_URL   adds a learner; prints the value of --initial-cluster
//	promote CLIENT_URL             promotes the learner once it has caught up
//	leave                          moves the leadership from the oldest member, and removes it
//	verify                         ends the writers, and looks for their writes on each member
func kubeadm(endpoint string) {
	ctx, cancel := context.WithTimeout(context.Background(), answerIn)
	defer cancel()
	c := &controlPlane{ctx: ctx, client: quick(endpoint), stop: make(chan struct{}), acknowledged: map[string]int64{}}
	for writer := range 4 {
		c.writers.Go(func() { c.write(writer) })
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		c.awaitWrites()
		switch command := strings.Fields(lines.Text()); command[0] {
		case "add":
			fmt.Println(c.add(command[1], command[2], command[3]))
		case "promote":
			c.promote(command[1])
			fmt.Println("promoted")
		case "leave":
			c.leave()
			fmt.Println("left")
		case "verify":
			c.verify()
			fmt.Printf("acknowledged=%d failed=%d\n", len(c.acknowledged), c.failed)
		default:
			fault("unknown command %q", command[0])
		}
	}
}

// write puts new keys until the writers are stopped. It never repeats a put.
func (c *controlPlane) write(writer int) {
	for count := 0; ; count++ {
		select {
		case <-c.stop:
			return
		case <-time.After(2 * time.Millisecond):
		}
		key := fmt.Sprintf("%s%d/%d", writtenPrefix, writer, count)
		ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
		began := time.Now()
		answer, err := c.client.Put(ctx, key, key)
		cancel()
		c.mutex.Lock()
		if err == nil {
			c.acknowledged[key] = answer.Header.Revision
		} else {
			c.failed++
			fmt.Fprintf(os.Stderr, "%s: the put of %s failed after %v: %v\n", began.Format(time.StampMilli), key, time.Since(began), err)
		}
		c.mutex.Unlock()
	}
}

// progress returns the number of acknowledged writes.
func (c *controlPlane) progress() int {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return len(c.acknowledged)
}

// awaitWrites returns after 200 more writes, which shows that the current members accept writes.
func (c *controlPlane) awaitWrites() {
	for goal := c.progress() + 200; c.progress() < goal; {
		check(c.ctx.Err())
		time.Sleep(10 * time.Millisecond)
	}
}

// expectRefusal ends the program unless a call has failed with the due error.
func expectRefusal(call string, came, due error) {
	if !errors.Is(came, due) {
		fault("%s: %v came, due was %v", call, came, due)
	}
}

// repeatWhile repeats a call while it fails with the passing error; any other error is a fault.
func repeatWhile[T any](passing error, call func() (T, error)) T {
	for {
		answer, err := call()
		if !errors.Is(err, passing) {
			return must(answer, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// add adds a learner, and tries the calls that must fail until it starts. It returns the learner's
// --initial-cluster.
func (c *controlPlane) add(name, peerURL, unusedURL string) string {
	same("members", len(must(c.client.MemberList(c.ctx)).Members), len(c.client.Endpoints()))
	add := func(url string) (*clientv3.MemberAddResponse, error) {
		return c.client.MemberAddAsLearner(c.ctx, []string{url})
	}
	// A cluster counts as healthy only after its members have been connected for some seconds.
	added := repeatWhile(rpctypes.ErrUnhealthy, func() (*clientv3.MemberAddResponse, error) { return add(peerURL) })
	c.learner = added.Member.ID
	same("the added member", words(added.Member.IsLearner, added.Member.Name, added.Member.PeerURLs), words(true, "", []string{peerURL}))
	_, err := add(peerURL)
	expectRefusal("the same learner again", err, rpctypes.ErrPeerURLExist)
	_, err = add(unusedURL)
	expectRefusal("a second learner", err, rpctypes.ErrTooManyLearners)
	_, err = c.client.MemberPromote(c.ctx, c.learner)
	expectRefusal("a promotion before the start", err, rpctypes.ErrMemberLearnerNotReady)

	var cluster []string
	for _, member := range added.Members {
		if member.ID == c.learner {
			member.Name = name
		}
		cluster = append(cluster, member.Name+"="+member.PeerURLs[0])
	}
	same("members with the learner", len(cluster), len(c.client.Endpoints())+1)
	return strings.Join(cluster, ",")
}

// promote gives the learner a vote as soon as it has caught up, and lets the writers use it.
func (c *controlPlane) promote(clientURL string) {
	repeatWhile(rpctypes.ErrMemberLearnerNotReady, func() (*clientv3.MemberPromoteResponse, error) {
		return c.client.MemberPromote(c.ctx, c.learner)
	})
	// The new voter may apply its promotion later than the member that has answered.
	for must(c.client.Status(c.ctx, clientURL)).IsLearner {
		time.Sleep(10 * time.Millisecond)
	}
	c.client.SetEndpoints(append(c.client.Endpoints(), clientURL)...)
	ids, _ := c.voters()
	same("the id of the new voter", ids[len(ids)-1], c.learner)
}

// voters checks that the endpoints are exactly the members, that all vote, and that they agree on a
// leader. It returns their ids and the leader's.
func (c *controlPlane) voters() (ids []uint64, leader uint64) {
	listed := map[uint64]*pb.Member{}
	for _, member := range must(c.client.MemberList(c.ctx)).Members {
		listed[member.ID] = member
	}
	same("members", len(listed), len(c.client.Endpoints()))
	for _, endpoint := range c.client.Endpoints() {
		status := must(c.client.Status(c.ctx, endpoint))
		member := listed[status.Header.MemberId]
		same("the listed client URLs", member.GetClientURLs(), []string{endpoint})
		same(endpoint+" is a learner", member.IsLearner || status.IsLearner, false)
		same("the errors of "+endpoint, len(status.Errors), 0)
		if leader == 0 {
			leader = status.Leader
		}
		same("the leader of "+endpoint, status.Leader, leader)
		ids = append(ids, member.ID)
	}
	same("the leader is a member", listed[leader] != nil, true)
	return ids, leader
}

// leave removes the oldest member, which leads, while the writers still use it.
func (c *controlPlane) leave() {
	endpoints := c.client.Endpoints()
	ids, leader := c.voters()
	same("the leader after the cluster has grown", leader, ids[0])
	oldest, others := quick(endpoints[0]), quick(endpoints[1:]...)
	defer oldest.Close()
	defer others.Close()
	must(oldest.MoveLeader(c.ctx, ids[1]))
	same("the leader after the move", must(oldest.Status(c.ctx, endpoints[0])).Leader, ids[1])
	removed := repeatWhile(rpctypes.ErrUnhealthy, func() (*clientv3.MemberRemoveResponse, error) {
		return others.MemberRemove(c.ctx, ids[0])
	})
	same("members after the removal", len(removed.Members), len(ids)-1)
	_, err := others.MemberRemove(c.ctx, ids[0])
	expectRefusal("the same removal again", err, rpctypes.ErrMemberNotFound)
	c.client.SetEndpoints(endpoints[1:]...)
}

// verify stops the writers, and checks that each member has every acknowledged write.
func (c *controlPlane) verify() {
	close(c.stop)
	c.writers.Wait()
	c.voters()
	for _, endpoint := range c.client.Endpoints() {
		member := quick(endpoint)
		stored := map[string]int64{}
		for _, kv := range must(member.Get(c.ctx, writtenPrefix, clientv3.WithPrefix())).Kvs {
			same("a value", string(kv.Value), string(kv.Key))
			same("the version of "+string(kv.Key), kv.Version, 1)
			stored[string(kv.Key)] = kv.ModRevision
		}
		for key, revision := range c.acknowledged {
			same("the revision of "+key+" on "+endpoint, stored[key], revision)
		}
		check(member.Close())
	}
}
