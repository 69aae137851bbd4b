package native

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// After the first answer, a search waits this long for a better member.
const searchGrace = 100 * time.Millisecond

// rank orders members by how well they serve.
type rank int

const (
	unreachable rank = iota
	// silent is a member that has not answered for a short time. Its connection may only be slow.
	silent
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

func isNoAnswer(err error) bool { return errors.As(err, new(noAnswer)) }

// errSilent is the error of a search whose time has run out, and that no server has rejected.
var errSilent error = noAnswer{errors.New("no endpoint answers")}

// dialed is the result of one attempt to connect.
type dialed struct {
	address    address
	connection *connection
	err        error
}

// search connects to all endpoints at once, so that a silent one delays nobody, and keeps the best.
// If it goes on although a server has rejected the protocol, it calls release.
func (l *link) search(release func()) (best *connection, err error) {
	ctx, cancel := context.WithTimeout(l.open, l.settings.connectTimeout)
	defer cancel()
	// The order of a map is random, which gives each member the chance to answer first.
	missing, results := map[address]bool{}, make(chan dialed)
	for _, endpoint := range l.client.Endpoints() {
		missing[addressOf(endpoint)] = true
	}
	for to := range missing {
		go l.dialUntilAnswered(ctx, to, results)
	}
	err = errSilent
	var rejected <-chan time.Time
	for len(missing) > 0 {
		var next dialed
		select {
		case next = <-results:
		case <-rejected:
			if best == nil {
				release()
			}
			continue
		case <-ctx.Done():
			return best, causeOfFailure(ctx, err)
		}
		delete(missing, next.address)
		if next.err != nil {
			if rejected == nil {
				if err = fmt.Errorf("%s: %w", next.address.name, next.err); !isNoAnswer(err) {
					rejected = time.After(searchGrace)
				}
			}
			continue
		}
		if rankOf(next.connection) > rankOf(best) {
			best, next.connection = next.connection, best
		}
		if next.connection != nil {
			next.connection.socket.Close()
		}
		switch rank := rankOf(best); {
		case rank == failing:
			// The members that have a leader may be far away.
			time.AfterFunc(5*searchGrace, cancel)
		case rank == following && l.carries != streams:
			time.AfterFunc(searchGrace, cancel)
		default:
			return best, nil
		}
	}
	return best, causeOfFailure(ctx, err)
}

// causeOfFailure keeps an endpoint that is down from hiding one that is silent.
func causeOfFailure(search context.Context, last error) error {
	// A dial can reach the deadline before the context reports it.
	deadline, _ := search.Deadline()
	if isNoAnswer(last) && !time.Now().Before(deadline) {
		return errSilent
	}
	return last
}

// dialUntilAnswered finds a member that starts while the search waits for a silent one.
func (l *link) dialUntilAnswered(ctx context.Context, to address, results chan<- dialed) {
	for failures := 0; ; failures++ {
		c, err := l.settings.dialer.dial(ctx, to)
		select {
		case results <- dialed{to, c, err}:
		case <-ctx.Done():
			if c != nil {
				c.socket.Close()
			}
		}
		// A member that is ending closes connections just as a server of another protocol does.
		mayStart := isNoAnswer(err) || err != nil && l.current.Load() != nil
		if !mayStart || !sleep(ctx, l.settings.reconnectPause(failures)) {
			return
		}
	}
}
