// Command streams sends etcd and quoin the same random sequence on raw gRPC streams: Watch,
// LeaseKeepAlive, Lock, Campaign and Observe. No client library lies in between, so it compares every
// field of every message, and how each stream ends. differences.go lists the differences that it accepts.
//
//	streams ETCD QUOIN SEED STEPS
//
// Both servers must be new. If they sign JWTs with HS256, the variable JWT_KEY names the file with the key.
// The command prints the fields of each difference, separated by tabs, and then its totals.
//
// Each step ends only when both servers have sent all that is due, so that no message depends on timing.
package main

import (
	"fmt"
	"math/rand"
	"os"
	"strconv"
	"time"
)

// patience is how long a message may take. It is below the time limit of the test that runs this command.
const patience = 60 * time.Second

// comparison is the state that both servers must have, and the streams that are open on both.
type comparison struct {
	random      *rand.Rand
	etcd, quoin *server
	store
	accounts
	watchStreams   []*watchStream
	renewalStreams []*renewalStream
	contenders     []*contender
	observers      []*observer
	// The call that keeps etcd's internal watch stream open; pin.go says why.
	pin *stream
}

// The steps so far, and the number of messages that were compared.
var (
	trail    []string
	messages int
)

func note(format string, arguments ...any) {
	trail = append(trail, fmt.Sprintf(format, arguments...))
}

// fail prints the cause before the steps, because a report of failed tests shows only the beginning.
func fail(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, format+"\nThe last steps:\n", arguments...)
	for _, line := range trail[max(0, len(trail)-60):] {
		fmt.Fprintf(os.Stderr, "  %.300s\n", line)
	}
	os.Exit(1)
}

func check(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func waitUntil(what string, holds func() bool) {
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			fail("waited in vain until %s", what)
		}
	}
}

func pick[T any](c *comparison, choices ...T) T {
	return choices[c.random.Intn(len(choices))]
}

func (c *comparison) oneIn(count int) bool {
	return c.random.Intn(count) == 0
}

// step does something at random, and compares all messages that result from it.
func (c *comparison) step() {
	actions := []struct {
		weight int
		run    func()
	}{
		{30, c.write},
		{2, c.compact},
		{3, c.grantOrRevokeLease},
		{4, c.changeUser},
		{35, c.useWatchStream},
		{10, c.useRenewalStream},
		{13, c.useLock},
		{3, c.useObserver},
	}
	drawn := c.random.Intn(100)
	for _, action := range actions {
		if drawn -= action.weight; drawn < 0 {
			action.run()
			break
		}
	}
	c.settle()
}

// settle compares the messages that the changes of the store have made due. No others may have arrived.
func (c *comparison) settle() {
	c.settleWatches()
	for _, stream := range c.renewalStreams {
		stream.expectSilence()
	}
	c.settleContenders()
	c.settleObservers()
}

func (c *comparison) settleWatches() {
	c.readHistory()
	for _, stream := range c.watchStreams {
		for _, watch := range stream.watches {
			c.compareEvents(stream, watch)
		}
		stream.expectSilence()
	}
}

func main() {
	if len(os.Args) != 5 {
		fail("usage: streams ETCD QUOIN SEED STEPS")
	}
	seed, steps := must(strconv.ParseInt(os.Args[3], 10, 64)), must(strconv.Atoi(os.Args[4]))
	c := &comparison{
		random: rand.New(rand.NewSource(seed)),
		etcd:   connect("etcd", os.Args[1]),
		quoin:  connect("quoin", os.Args[2]),
	}
	c.addUsers()
	c.watchHistory()
	c.pinBeforeAuthentication()
	for number := range steps {
		if number == steps/4 {
			c.enableAuthentication()
		}
		c.step()
	}
	for _, difference := range differences {
		fmt.Printf("%s\t%s\t%t\t%d\n", difference.page, difference.row, difference.isExpected, difference.count)
	}
	fmt.Printf("messages=%d revision=%d\n", messages, c.revision)
}
