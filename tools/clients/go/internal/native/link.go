package native

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"
)

const (
	// The longest wait of a call for a search.
	searchWaitMax = 2 * time.Second
	// The longest pauses between searches, while the members are down and while gRPC is used.
	outagePauseMax, fallbackPauseMax = 500 * time.Millisecond, 30 * time.Second
	// A link that has had sessions changes to gRPC after this many searches in which only gRPC has
	// worked. One such search may have met a member at the moment of its end.
	rejectionsMax = 3
)

// traffic is what a link carries. Calls are fastest through the leader, while streams should spread
// over the members.
type traffic int

const (
	shortCalls traffic = iota
	lists
	streams
)

// link keeps a connection to the best of a client's endpoints. It connects when it is first used.
type link struct {
	// open ends when the client is closed.
	open     context.Context
	client   *clientv3.Client
	settings *settings
	carries  traffic
	session  *session
	// All links of a client share this atomic flag. It becomes 1 when a server has offered sessions.
	hasSeenSessions *int32
	// The atomic number of times that the tolerated silence has doubled.
	doublings int32
	current   atomic.Value // a *connection

	mu sync.Mutex
	// The running search closes this channel when callers should stop waiting; nil if there is none.
	searched   chan struct{}
	nextSearch time.Time
	// The number of searches in a row that have failed, and the error of the last.
	failures int
	cause    error
	// The number of searches in a row that a server has rejected while gRPC was connected.
	rejections int
	// Whether the last search has failed although gRPC was connected, and still is.
	onlyGRPCWorks bool
	// Whether the running or the last search has failed for another reason than silence.
	isRefused bool
}

// usable returns the current connection, if it accepts requests.
func (l *link) usable() *connection {
	c, _ := l.current.Load().(*connection)
	if c == nil || isClosed(c.retired) || isClosed(c.replaced) {
		return nil
	}
	// Client.SetEndpoints gives no notice.
	for _, endpoint := range l.client.Endpoints() {
		if addressOf(endpoint) == c.address {
			return c
		}
	}
	c.replace()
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
	isDue := l.failures == 0 || isConnected && !l.onlyGRPCWorks || time.Now().After(l.nextSearch)
	if isDue && l.usable() == nil {
		l.startSearch(unreachable)
	}
	searched, waits := l.searched, isPatient || l.failures == 0
	l.mu.Unlock()
	if waits {
		await(ctx, searched)
	}
	return l.usable()
}

// connectionFor is like connection, but can wait for the end of an outage. gRPC would wait, too, but
// then keep the call or the stream.
func (l *link) connectionFor(ctx context.Context, waitsForReady, isPatient bool) *connection {
	c := l.connection(ctx, isPatient)
	for failures := 0; c == nil && waitsForReady && l.open.Err() == nil; failures++ {
		l.mu.Lock()
		isDown := l.isDown()
		l.mu.Unlock()
		if !isDown || !sleep(ctx, pauseAfter(failures, retryPauseMax)) {
			return l.usable()
		}
		c = l.connection(ctx, true)
	}
	return c
}

// connectionForWrite waits through outages and silence, because gRPC would send the write without a
// session. It returns nil if the context ends, or the write has to use gRPC.
func (l *link) connectionForWrite(ctx context.Context, waitsForReady bool) *connection {
	c := l.connection(ctx, false)
	for failures := 0; c == nil && l.open.Err() == nil; failures++ {
		// In this state, gRPC refuses such a call with its usual error.
		failsFast := !waitsForReady && l.client.ActiveConnection().GetState() == connectivity.TransientFailure
		if failsFast || l.lacksNativeProtocol() || !sleep(ctx, pauseAfter(failures, retryPauseMax)) {
			return l.usable()
		}
		c = l.connection(ctx, true)
	}
	return c
}

// lacksNativeProtocol reports whether the servers have shown that only gRPC reaches them. The state of
// gRPC alone does not show that, because it stays connected to a silent server.
func (l *link) lacksNativeProtocol() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if atomic.LoadInt32(l.hasSeenSessions) == 1 {
		return l.rejections >= rejectionsMax
	}
	return l.isRefused && l.isGRPCConnected()
}

// isDown reports whether a link lacks a connection because of an outage, and not because of the
// servers' protocol. It needs mu.
func (l *link) isDown() bool {
	if l.current.Load() != nil {
		return l.rejections < rejectionsMax
	}
	return isNoAnswer(l.cause) && !l.isGRPCConnected()
}

// outageStatus is the error of a call whose context has ended while it waited for a connection.
func (l *link) outageStatus(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cause == nil {
		return contextStatus(ctx)
	}
	return status.Errorf(status.Code(contextStatus(ctx)), "%v; the last attempt to connect: %v", ctx.Err(), l.cause)
}

// unusableStatus is the error of a call for which the link has no connection. The call is left to gRPC
// unless the server is too old, because gRPC would hide that writes no longer take effect exactly once.
func (l *link) unusableStatus() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(l.cause, errTooOld) {
		return status.Errorf(codes.FailedPrecondition, "quoin: %v", l.cause)
	}
	return errNotExecuted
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
	searched, once := make(chan struct{}), new(sync.Once)
	release := func() { once.Do(func() { close(searched) }) }
	l.searched = searched
	wasConnected := l.isGRPCConnected()
	if !l.onlyGRPCWorks {
		// The last refusal may have come from a proxy whose server was down.
		l.isRefused = false
	}
	go func() {
		l.settings.keepGRPCConnected()
		found, err := l.search(func() {
			l.recordRefusal()
			release()
		})
		if found != nil && l.current.Load() == nil {
			l.settings.awaitGRPC(l.open)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		old := l.usable()
		l.nextSearch = time.Now().Add(checkInterval / 2)
		switch {
		case found == nil && old == nil:
			l.backOff(err, wasConnected && l.isGRPCConnected())
		case old == nil, rankOf(found) > actual && (actual == unreachable || found.address != old.address):
			l.change(old, found, actual)
		case found != nil:
			found.socket.Close()
		}
		release()
		l.searched = nil
	}()
}

func (l *link) recordRefusal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isRefused = true
}

// change replaces the current connection, which is nil or has the given rank. It needs mu.
func (l *link) change(old, found *connection, actual rank) {
	l.failures, l.rejections, l.cause, l.onlyGRPCWorks = 0, 0, nil, false
	l.isRefused = false
	atomic.StoreInt32(l.hasSeenSessions, 1)
	found.session, found.carriesLists = l.session, l.carries == lists
	found.start()
	l.current.Store(found)
	go l.monitor(found)
	if old == nil {
		return
	}
	// A large upload through a slow proxy is silent on each member, and must get through in the end.
	if actual <= silent && atomic.LoadInt32(&l.doublings) < doublingsMax {
		atomic.AddInt32(&l.doublings, 1)
	}
	old.replace()
}

// backOff needs mu.
func (l *link) backOff(cause error, onlyGRPCWorks bool) {
	wasReported := l.onlyGRPCWorks && !l.isDown()
	l.cause, l.onlyGRPCWorks = cause, onlyGRPCWorks
	l.isRefused = !errors.Is(cause, errSilent)
	if l.rejections++; !onlyGRPCWorks || isNoAnswer(cause) {
		l.rejections = 0
	}
	pause := pauseAfter(l.failures, fallbackPauseMax)
	// Writes wait for a silent server, so the next search must come soon.
	if l.isDown() || !l.isRefused {
		pause = l.settings.reconnectPause(l.failures)
	}
	if onlyGRPCWorks && !l.isDown() && !wasReported {
		l.client.GetLogger().Info("quoin: using gRPC until an endpoint accepts the native protocol; " + cause.Error())
	}
	l.nextSearch = time.Now().Add(pause)
	l.failures++
}
