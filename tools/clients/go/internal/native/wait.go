package native

import (
	"context"
	"time"
)

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}

// signal wakes the receiver of a channel that has room for one value.
func signal(channel chan<- struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}

// sleep reports false if the context ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// The pauses between the attempts of a call lie within these bounds.
const pauseMin, retryPauseMax = 20 * time.Millisecond, 250 * time.Millisecond

// pauseAfter returns a partly random time that doubles with each failure, up to a limit.
func pauseAfter(failures int, limit time.Duration) time.Duration {
	pause := limit
	if failures < 16 && pauseMin<<failures < limit {
		pause = pauseMin << failures
	}
	// The clock's lowest digits are random enough to keep clients apart.
	return pause - pause/2000*time.Duration(time.Now().Nanosecond()/1000%1000)
}
