package main

import (
	"context"
	"fmt"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	watchPatience = 10 * time.Second
	readEvery     = 20 * time.Millisecond
	// A read requests the progress of its watch whenever it has waited for this long.
	progressAfter = 100 * time.Millisecond
)

// latencies collects durations from several goroutines.
type latencies struct {
	mu  sync.Mutex
	all []time.Duration
}

func (l *latencies) add(durations ...time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, durations...)
}

// percentile returns microseconds.
func (l *latencies) percentile(percent int) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	slices.Sort(l.all)
	return l.all[len(l.all)*percent/100].Microseconds()
}

// observed is what all watches and reads have seen.
type observed struct {
	events, lastLagMicros atomic.Int64
	eventTimes, readTimes latencies
}

// A cache follows one kind of object through a watch, as that of an API server does.
type cache struct {
	client *clientv3.Client
	// A request for progress reaches the watch only with the watch's metadata.
	ctx      context.Context
	prefix   string
	revision atomic.Int64
	advanced chan struct{}
}

// watch begins to follow a kind after a revision.
func watch(client *clientv3.Client, p profile, kind kind, after int64, seen *observed) *cache {
	ctx := clientv3.WithRequireLeader(context.Background())
	c := &cache{client: client, ctx: ctx, prefix: kind.prefix, advanced: make(chan struct{}, 1)}
	c.revision.Store(after)
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(after + 1), clientv3.WithCreatedNotify()}
	if !p.readsFromWatches {
		options = append(options, clientv3.WithPrevKV())
	}
	responses := client.Watch(ctx, kind.prefix, options...)
	<-responses
	go func() {
		for response := range responses {
			if err := response.Err(); err != nil {
				log.Fatalf("the watch of %s failed: %v", kind.prefix, err)
			}
			c.advance(response, seen)
			seen.events.Add(int64(len(response.Events)))
		}
	}()
	return c
}

// watchQuietly watches a kind that never changes. kube-apiserver has a connection with a watch for each
// kind of resource, and most of them are idle.
func watchQuietly(client *clientv3.Client, number int, after int64) {
	prefix := fmt.Sprintf("/registry/quiet-%02d/", number)
	responses := client.Watch(clientv3.WithRequireLeader(context.Background()), prefix,
		clientv3.WithPrefix(), clientv3.WithRev(after+1), clientv3.WithPrevKV(),
		clientv3.WithProgressNotify(), clientv3.WithCreatedNotify())
	if first := <-responses; !first.Created || first.Err() != nil {
		log.Fatalf("the watch of %s was not created: %v", prefix, first.Err())
	}
	go func() {
		for response := range responses {
			if err := response.Err(); err != nil {
				log.Fatalf("the watch of %s failed: %v", prefix, err)
			}
			if len(response.Events) > 0 {
				log.Fatalf("the watch of %s received an event of %s", prefix, response.Events[0].Kv.Key)
			}
		}
	}()
}

func (c *cache) advance(response clientv3.WatchResponse, seen *observed) {
	for _, event := range response.Events {
		lag := age(event.Kv.Value)
		seen.eventTimes.add(lag)
		seen.lastLagMicros.Store(lag.Microseconds())
		c.revision.Store(event.Kv.ModRevision)
	}
	if response.IsProgressNotify() {
		c.revision.Store(response.Header.Revision)
	}
	select {
	case c.advanced <- struct{}{}:
	default:
	}
}

// readUntil makes reads at a fixed rate. Each counts from the time at which it was due, so that a
// stall delays as many reads as it would for independent clients.
func (c *cache) readUntil(end time.Time, seen *observed) {
	for due := time.Now(); due.Before(end); {
		time.Sleep(time.Until(due))
		began := time.Now()
		c.read()
		// The reads that were due by then have shared this one, as they do in an API server.
		for ; !due.After(began) && due.Before(end); due = due.Add(readEvery) {
			seen.readTimes.add(time.Since(due))
		}
	}
}

// read asks for the store's revision, and waits until the watch has reached it.
func (c *cache) read() {
	revision := must(c.client.Get(c.ctx, c.prefix, clientv3.WithLimit(1))).Header.Revision
	ticker := time.NewTicker(progressAfter)
	defer ticker.Stop()
	for c.revision.Load() < revision {
		select {
		case <-c.advanced:
		case <-ticker.C:
			if err := c.client.RequestProgress(c.ctx); err != nil {
				log.Fatal(err)
			}
		}
	}
}

func (seen *observed) waitForEvents(expected int64) {
	deadline := time.Now().Add(watchPatience)
	for seen.events.Load() != expected {
		if time.Now().After(deadline) {
			log.Fatalf("the watches have received %d of %d events", seen.events.Load(), expected)
		}
		time.Sleep(time.Millisecond)
	}
}
