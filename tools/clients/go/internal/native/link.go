package native

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"
)

const (
	searchTimeout = 5 * time.Second
	// After the first answer, a search waits this long for a better member.
	searchGrace = 100 * time.Millisecond
	// The longest wait of a call for a search.
	searchWaitMax = 2 * time.Second
	// The pause after a search without a result doubles between these bounds.
	pauseMin, pauseMax = 25 * time.Millisecond, 30 * time.Second
)

// rank orders members by how well they serve.
type rank int

const (
	unreachable rank = iota
	failing
	following
	leading
)

func rankOf(c *connection) rank {
	switch {
	case c == nil:
		return unreachable
	case c.firstLeader == 0:
		return failing
	case uint64(c.firstLeader) != c.server.MemberID:
		return following
	}
	return leading
}

// link keeps a connection to the best of a client's endpoints. It connects when it is first used.
type link struct {
	// open ends when the client is closed.
	open   context.Context
	client *clientv3.Client
	dialer dialer
	// Calls are fastest through the leader, while streams should spread over the members.
	prefersLeader bool
	current       atomic.Value // a *connection

	mu sync.Mutex
	// The running search closes this channel; nil if there is none.
	searched   chan struct{}
	nextSearch time.Time
	// The time between searches; 0 if the last one has reached a server.
	pause time.Duration
	// Whether the last search has failed although gRPC was connected, and still is.
	onlyGRPCWorks bool
}

// usable returns the current connection, if it accepts requests.
func (l *link) usable() *connection {
	c, _ := l.current.Load().(*connection)
	if c == nil || isClosed(c.retired) {
		return nil
	}
	// Client.SetEndpoints gives no notice.
	for _, endpoint := range l.client.Endpoints() {
		if addressOf(endpoint) == c.address {
			return c
		}
	}
	c.retire(c.isRepeatable)
	return nil
}

func (l *link) isGRPCConnected() bool {
	return l.client.ActiveConnection().GetState() == connectivity.Ready
}

// connection returns nil if the caller should use gRPC. Once a search has failed, only patient
// callers wait for further ones.
func (l *link) connection(ctx context.Context, isPatient bool) *connection {
	// Closing the client also frees the writes that were sent, and these must find no connection.
	if isClosed(l.open.Done()) {
		return nil
	}
	if c := l.usable(); c != nil {
		return c
	}
	l.mu.Lock()
	isConnected := l.isGRPCConnected()
	l.onlyGRPCWorks = l.onlyGRPCWorks && isConnected
	isDue := l.pause == 0 || isConnected && !l.onlyGRPCWorks || time.Now().After(l.nextSearch)
	if isDue && l.usable() == nil {
		l.startSearch(unreachable)
	}
	searched, waits := l.searched, isPatient || l.pause == 0
	l.mu.Unlock()
	if waits {
		await(ctx, searched)
	}
	return l.usable()
}

// await waits for a search, but leaves half of the caller's time to gRPC.
func await(ctx context.Context, searched <-chan struct{}) {
	if searched == nil {
		return
	}
	wait := searchWaitMax
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline)/2 < wait {
		wait = time.Until(deadline) / 2
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	select {
	case <-searched:
	case <-ctx.Done():
	}
}

// reconsider looks for a member above the rank that the current connection has turned out to have.
// It returns the channel of the search, if there is one.
func (l *link) reconsider(c *connection, actual rank) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	hasChoice := actual == unreachable || len(l.client.Endpoints()) > 1
	if hasChoice && l.usable() == c && time.Now().After(l.nextSearch) {
		l.startSearch(actual)
	}
	return l.searched
}

// leave reports whether another member has replaced one without a leader.
func (l *link) leave(ctx context.Context, c *connection) bool {
	await(ctx, l.reconsider(c, failing))
	return isClosed(c.retired)
}

// startSearch needs mu.
func (l *link) startSearch(actual rank) {
	if l.searched != nil {
		return
	}
	l.searched = make(chan struct{})
	wasConnected := l.isGRPCConnected()
	go func() {
		found, err := l.search()
		l.mu.Lock()
		defer l.mu.Unlock()
		old := l.usable()
		l.nextSearch = time.Now().Add(checkInterval / 2)
		switch {
		case found == nil && old == nil:
			l.backOff(err, wasConnected && l.isGRPCConnected())
		case old == nil, rankOf(found) > actual && (actual == unreachable || found.address != old.address):
			l.pause, l.onlyGRPCWorks = 0, false
			found.start()
			l.current.Store(found)
			go l.monitor(found)
			if old != nil {
				old.retire(old.isRepeatable)
			}
		case found != nil:
			found.socket.Close()
		}
		close(l.searched)
		l.searched = nil
	}()
}

// backOff needs mu.
func (l *link) backOff(cause error, onlyGRPCWorks bool) {
	if onlyGRPCWorks && !l.onlyGRPCWorks {
		l.client.GetLogger().Info("quoin: using gRPC until an endpoint accepts the native protocol; " + cause.Error())
	}
	if l.pause = 2*l.pause + pauseMin; l.pause > pauseMax {
		l.pause = pauseMax
	}
	// The clock's lowest digits are random enough to keep clients apart.
	jitter := l.pause / 2000 * time.Duration(time.Now().Nanosecond()/1000%1000)
	l.nextSearch, l.onlyGRPCWorks = time.Now().Add(l.pause-jitter), onlyGRPCWorks
}

// search connects to all endpoints at once, so that a silent one delays nobody, and keeps the best.
func (l *link) search() (best *connection, err error) {
	ctx, cancel := context.WithTimeout(l.open, searchTimeout)
	defer cancel()
	type result struct {
		connection *connection
		endpoint   string
		err        error
	}
	// The order of a map is random, which gives each member the chance to answer first.
	endpoints, results := map[address]string{}, make(chan result)
	for _, endpoint := range l.client.Endpoints() {
		endpoints[addressOf(endpoint)] = endpoint
	}
	for to, endpoint := range endpoints {
		go func(to address, endpoint string) {
			c, err := l.dialer.dial(ctx, to)
			results <- result{c, endpoint, err}
		}(to, endpoint)
	}
	err = errors.New("there are no endpoints")
	for range endpoints {
		next := <-results
		if next.err != nil {
			err = fmt.Errorf("%s: %w", next.endpoint, next.err)
			continue
		}
		if best == nil || ctx.Err() == nil && rankOf(next.connection) > rankOf(best) {
			best, next.connection = next.connection, best
		}
		if next.connection != nil {
			next.connection.socket.Close()
		}
		switch rank := rankOf(best); {
		case rank == failing:
			// The members that have a leader may be far away.
			time.AfterFunc(10*searchGrace, cancel)
		case rank == following && l.prefersLeader:
			time.AfterFunc(searchGrace, cancel)
		default:
			cancel()
		}
	}
	return best, err
}
