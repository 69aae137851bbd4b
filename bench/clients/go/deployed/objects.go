package main

import (
	"encoding/binary"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"time"
)

const (
	podName = "production-payments/checkout-service-7d9f8c6b5d-%06d"
	// The size of the pod in Kubernetes' own benchmarks, as protobuf.
	podBytes = 10_103
)

// The times in values count from here.
var origin = time.Now()

// A kind of object.
type kind struct {
	prefix string
	// The key after the prefix, with a place for the object's number.
	name  string
	count int
	// Its share of the updates.
	share float64
	value func() string
}

func (k kind) key(number int) string {
	return k.prefix + fmt.Sprintf(k.name, number)
}

// A profile says which objects a store has, and how API servers use them.
type profile struct {
	kinds   []kind
	writers int
	// Whether they work as in Kubernetes 1.38: watches need no previous values, and reads wait for a
	// watch.
	readsFromWatches bool
}

// mixed returns small objects, where nine of ten updates renew the lease of a node.
func mixed() profile {
	// Hexadecimal digits shrink to a half, which is less than real objects do.
	digits := func(count int) func() string {
		value := make([]byte, count)
		for at := range value {
			value[at] = "0123456789abcdef"[rand.IntN(16)]
		}
		text := string(value)
		return func() string { return stamped(text) }
	}
	return profile{writers: 300, kinds: []kind{
		{"/registry/leases/", "kube-node-lease/worker-%06d", 50_000, 0.9, digits(500)},
		{"/registry/pods/", podName, 50_000, 0.1, digits(4000)},
	}}
}

// realPods returns pods of their real size, which are sections of a file.
func realPods(file string, count int) profile {
	const writers = 200
	if count <= 0 || count%writers != 0 {
		log.Fatalf("-pod-count must be a positive multiple of %d", writers)
	}
	pool := string(must(os.ReadFile(file)))
	if len(pool) <= podBytes {
		log.Fatalf("%s must have more than %d bytes", file, podBytes)
	}
	value := func() string { return stamped(pool[rand.IntN(len(pool)-podBytes):][:podBytes]) }
	pods := kind{"/registry/pods/", podName, count, 1, value}
	return profile{writers: writers, kinds: []kind{pods}, readsFromWatches: true}
}

// stamped returns a value whose first bytes are replaced by the current time.
func stamped(value string) string {
	stamp := binary.LittleEndian.AppendUint64(nil, uint64(time.Since(origin)))
	return string(stamp) + value[len(stamp):]
}

// age returns the time since a value was stamped.
func age(value []byte) time.Duration {
	return time.Since(origin) - time.Duration(binary.LittleEndian.Uint64(value))
}

// pick returns the kind of the next update.
func (p profile) pick() kind {
	rest := rand.Float64()
	for _, kind := range p.kinds[1:] {
		if rest -= kind.share; rest < 0 {
			return kind
		}
	}
	return p.kinds[0]
}
