//go:build guide

// This file calls the examples of docs/guide/go.md, which the script run adds to this package.

package tests

import (
	"context"
	"testing"
	"time"

	"quoin"
)

func TestTheCounterAndTheIDsOfTheGuide(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	equal(t, must(count(ctx, client, "visits", 2)), 2)
	equal(t, must(count(ctx, client, "visits", 3)), 5)
	first, second := &idAllocator{cli: client, key: "ids"}, &idAllocator{cli: client, key: "ids"}
	for id := range int64(1000) {
		equal(t, must(first.next(ctx)), 1+id)
		equal(t, must(second.next(ctx)), 1001+id)
	}
	equal(t, must(first.next(ctx)), 2001)
}

func TestTheRateLimiterOfTheGuide(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	for minute := range int64(5) {
		for call := range int64(4) {
			now := func() time.Time { return time.Unix(60*(1000+minute)+call, 0) }
			equal(t, must(allow(ctx, client, "api", 3, now)), call < 3)
		}
	}
	equal(t, countKeys(ctx, client, "api/"), 2)

	// This call begins in an unused minute, and its reply arrives in one that is full.
	next := time.Unix(60*999, 0)
	late := func() (now time.Time) {
		now, next = next, time.Unix(60*1004, 0)
		return now
	}
	equal(t, must(allow(ctx, client, "api", 3, late)), false)
}

func TestTheConsumerOfTheGuide(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	jobs := openQueue(ctx, client, "a", "b")
	working, stop := context.WithCancel(ctx)
	defer stop()
	seen, ended := make(chan string), make(chan error)
	go func() { ended <- consume(working, jobs, func(job []byte) { seen <- string(job) }) }()
	equal(t, <-seen, "a")
	equal(t, <-seen, "b")
	must(jobs.Put(ctx, "c"))
	equal(t, <-seen, "c")
	eventually(t, func() bool { return countKeys(ctx, client, "jobs/") == 0 })
	stop()
	equal(t, <-ended, context.Canceled)
}
