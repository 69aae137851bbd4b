package main

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"math/rand"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// A call that takes this long is starved.
const stormPatience = 2 * time.Minute

// stormClient is one connection, which renews a lease on an open stream.
type stormClient struct {
	*clientv3.Client
	lease    clientv3.LeaseID
	renewals atomic.Int64
	// A second connection over the same kind of link, by the HTTP/2 of Go's standard library.
	http *http.Client
}

// slowLink takes this long for each byte that it receives, and for each that it sends.
type slowLink struct {
	net.Conn
	down, up time.Duration
}

// The links have 1000, 100, 5 and 3.2 Mbit/s in one direction.
var links = map[string]slowLink{"fast": {}, "gigabit": {up: 8}, "slow": {down: 80}, "narrow": {down: 1600}, "narrow-up": {up: 2500}}

func (l slowLink) Read(into []byte) (int, error) {
	count, err := l.Conn.Read(into)
	time.Sleep(time.Duration(count) * l.down)
	return count, err
}

func (l slowLink) Write(from []byte) (int, error) {
	time.Sleep(time.Duration(len(from)) * l.up)
	return l.Conn.Write(from)
}

func newStormClient(endpoint string, linkName string) *stormClient {
	dial := func(context.Context, string) (net.Conn, error) {
		conn, err := net.Dial("tcp", endpoint)
		link := links[linkName]
		link.Conn = conn
		return link, err
	}
	options := []grpc.DialOption{grpc.WithContextDialer(dial)}
	if linkName == "narrow" {
		options = append(options, grpc.WithInitialConnWindowSize(260_000))
	}
	// A repeated call would hide its first error.
	config := clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop(), MaxUnaryRetries: 1, DialOptions: options}
	transport := &http.Transport{
		DialContext:     func(ctx context.Context, _, address string) (net.Conn, error) { return dial(ctx, address) },
		MaxConnsPerHost: 1,
		Protocols:       new(http.Protocols),
	}
	transport.Protocols.SetUnencryptedHTTP2(true)
	c := &stormClient{Client: must(clientv3.New(config)), http: &http.Client{Transport: transport}}
	c.lease = must(c.Grant(c.Ctx(), int64(stormPatience.Seconds()))).ID
	go c.renew(must(pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(c.Ctx())))
	return c
}

// renew also notices if the server closes the connection.
func (c *stormClient) renew(stream pb.Lease_LeaseKeepAliveClient) {
	for {
		// Recv reports any error.
		_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(c.lease)})
		starved := time.AfterFunc(stormPatience/6, func() { fault("a renewal is starved") })
		if renewed, err := stream.Recv(); err != nil || renewed.TTL <= 0 {
			fault("a renewal has failed: %v, %v", renewed, err)
		}
		starved.Stop()
		c.renewals.Add(1)
		time.Sleep(50 * time.Millisecond)
	}
}

// A burst is a number of goroutines that make the same call.
type burst struct {
	kind       string
	goroutines int
	// The calls of each; with 0, they continue until the storm ends.
	calls int
	// If this is not 0, calls end after it: by a deadline or by a cancellation.
	givesUpAfter time.Duration
}

type storm struct {
	clients []*stormClient
	// The goroutines that make a fixed number of calls, and the others.
	finite, endless sync.WaitGroup
	hasEnded        atomic.Bool
}

func (b burst) call(c *stormClient, cancels bool) {
	timeout := stormPatience
	if b.givesUpAfter > 0 && !cancels {
		timeout = b.givesUpAfter
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if b.givesUpAfter > 0 && cancels {
		defer time.AfterFunc(b.givesUpAfter, cancel).Stop()
	}
	defer time.AfterFunc(2*stormPatience, func() { fault("%+v hangs", b) }).Stop()
	err := stormCalls[b.kind](ctx, c)
	hasGivenUp := b.givesUpAfter > 0 && time.Since(began) >= b.givesUpAfter
	if err != nil && !hasGivenUp {
		fault("%+v: %v", b, err)
	}
}

func (s *storm) start(c *stormClient, b burst, group *sync.WaitGroup) {
	for goroutine := range b.goroutines {
		group.Go(func() {
			for made := 0; made < b.calls || b.calls == 0 && !s.hasEnded.Load(); made++ {
				b.call(c, goroutine%2 == 0)
			}
		})
	}
}

// startRandom starts bursts whose sizes lie around the limit on a connection's streams.
func (s *storm) startRandom(seed int64, streams int) {
	random := rand.New(rand.NewSource(seed))
	kinds := slices.Sorted(maps.Keys(stormCalls))
	clients := s.clients[:1+random.Intn(len(s.clients))]
	for _, kind := range kinds {
		// On a slow machine, these would make the server end the stream with which the client renews its lease,
		// or take too long.
		if slices.Contains([]string{"leak-renewals", "hold-watch", "huge-put", "http-put"}, kind) {
			continue
		}
		sizes := []int{1, 9, streams / 2, streams - 1, streams + 1, 2 * streams}
		b := burst{kind: kind, goroutines: sizes[random.Intn(len(sizes))], calls: random.Intn(3)}
		// More open-ended calls than streams could wait for each other.
		if slices.Contains(openEndedKinds, kind) {
			b.goroutines = min(b.goroutines, streams/8)
		}
		if random.Intn(3) == 0 {
			b.givesUpAfter, b.calls = time.Duration(1+random.Intn(200))*time.Millisecond, 8
		}
		s.start(clients[random.Intn(len(clients))], b, s.groupOf(b))
	}
}

func (s *storm) groupOf(b burst) *sync.WaitGroup {
	if b.calls == 0 {
		return &s.endless
	}
	return &s.finite
}

// awaitRenewals waits for further renewals of all clients.
func (s *storm) awaitRenewals(count int64) {
	var renewing sync.WaitGroup
	for _, c := range s.clients {
		renewing.Go(func() {
			for wanted := c.renewals.Load() + count; c.renewals.Load() < wanted; {
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	renewing.Wait()
}

// end waits for the finite bursts and for further renewals, and only then stops the endless bursts.
func (s *storm) end() {
	s.finite.Wait()
	s.awaitRenewals(5)
	s.hasEnded.Store(true)
	s.endless.Wait()
	s.hasEnded.Store(false)
}

// runStorm reads these commands, and answers each with a line. It exits when a call fails.
//
//	connect LINK                                adds a client
//	start CLIENT KIND GOROUTINES CALLS GIVE_UP  starts a burst; GIVE_UP is in milliseconds
//	run CLIENT KIND GOROUTINES CALLS GIVE_UP    also waits for it
//	random SEED STREAMS                         starts a burst of each kind
//	renew COUNT                                 waits for further renewals of all clients
//	end                                         waits for all
func runStorm(endpoint string) {
	fillForStorm(quick(endpoint))
	var s storm
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); fmt.Println("done") {
		switch words := strings.Fields(lines.Text()); words[0] {
		case "connect":
			s.clients = append(s.clients, newStormClient(endpoint, words[1]))
		case "start":
			b := burstOf(words[2:])
			s.start(s.clients[number(words[1])], b, s.groupOf(b))
		case "run":
			var own sync.WaitGroup
			s.start(s.clients[number(words[1])], burstOf(words[2:]), &own)
			own.Wait()
		case "random":
			s.startRandom(int64(number(words[1])), number(words[2]))
		case "renew":
			s.awaitRenewals(int64(number(words[1])))
		case "end":
			s.end()
		default:
			fault("no such command: %v", words)
		}
	}
}

func burstOf(words []string) burst {
	return burst{words[0], number(words[1]), number(words[2]), time.Duration(number(words[3])) * time.Millisecond}
}
