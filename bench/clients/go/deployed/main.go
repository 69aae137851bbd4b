// The load of the rows "deployed" of tools/compare: what three API servers of Kubernetes do to their
// store. Each has a client of etcd's library on one member, with mutual TLS, and watches all objects.
//
// The program prints one line when the measurement begins, and then one with the number of updates,
// their rate, and their p50 and p99 in microseconds. It fails if a call does, or if a watch misses an
// event. The store needs the objects that a run with -fill writes.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	objectsOfEachKind = 50_000
	writers           = 300
	// Nine of ten updates renew the lease of a node.
	leaseShare    = 0.9
	compactEvery  = 10 * time.Second
	watchPatience = 10 * time.Second
	fillBatch     = 100
)

// A kind of object.
type kind struct {
	prefix string
	// The key after the prefix, with a place for the object's number.
	name  string
	value string
}

var (
	leases = kind{"/registry/leases/", "kube-node-lease/worker-%06d", strings.Repeat("l", 500)}
	pods   = kind{"/registry/pods/", "production-payments/checkout-service-7d9f8c6b5d-%06d", strings.Repeat("p", 4000)}
	kinds  = []kind{leases, pods}
)

func (k kind) key(number int) string {
	return k.prefix + fmt.Sprintf(k.name, number)
}

var (
	endpoints    = flag.String("endpoints", "https://127.0.0.1:2379", "the members' URLs, with commas between them")
	certificates = flag.String("certificates", "pki", "the folder with ca.crt, client.crt and client.key")
	fills        = flag.Bool("fill", false, "writes all objects, and measures nothing")
	rate         = flag.Float64("rate", 0, "updates per second; 0 is as many as possible")
	seconds      = flag.Float64("seconds", 10, "the duration of the measurement")
)

func main() {
	log.SetFlags(0)
	flag.Parse()
	duration := time.Duration(*seconds * float64(time.Second))
	// Without deadlines, the client waits for a dead server forever.
	time.AfterFunc(duration+5*time.Minute, func() { log.Fatal("the cluster does not answer") })
	clients := connect()
	if *fills {
		fill(clients[0])
		return
	}
	revisions, newest := readRevisions(clients[0])
	var events atomic.Int64
	for _, client := range clients {
		for _, kind := range kinds {
			watch(client, kind, newest+1, &events)
		}
	}
	go compact(clients[0], newest)

	fmt.Println("begun")
	latencies := update(clients, revisions, duration)
	waitForEvents(&events, int64(len(latencies)*len(clients)))
	slices.Sort(latencies)
	percentile := func(percent int) int64 { return latencies[len(latencies)*percent/100].Microseconds() }
	fmt.Println(len(latencies), float64(len(latencies))/duration.Seconds(), percentile(50), percentile(99))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// connect returns one client for each member.
func connect() []*clientv3.Client {
	file := func(name string) string { return filepath.Join(*certificates, name) }
	config := &tls.Config{
		RootCAs:      x509.NewCertPool(),
		Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(file("client.crt"), file("client.key")))},
	}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(file("ca.crt"))))
	var clients []*clientv3.Client
	for endpoint := range strings.SplitSeq(*endpoints, ",") {
		clients = append(clients, must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: config})))
	}
	return clients
}

func fill(client *clientv3.Client) {
	for _, kind := range kinds {
		for first := 0; first < objectsOfEachKind; first += fillBatch {
			var puts []clientv3.Op
			for number := first; number < first+fillBatch; number++ {
				puts = append(puts, clientv3.OpPut(kind.key(number), kind.value))
			}
			must(client.Txn(context.Background()).Then(puts...).Commit())
		}
	}
}

// readRevisions returns the mod revisions of the objects by their prefix and number, and the revision of
// the store.
func readRevisions(client *clientv3.Client) (revisions map[string][]int64, newest int64) {
	revisions = map[string][]int64{}
	for _, kind := range kinds {
		found := must(client.Get(context.Background(), kind.prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly()))
		if len(found.Kvs) != objectsOfEachKind {
			log.Fatalf("%s has %d objects; run with -fill first", kind.prefix, len(found.Kvs))
		}
		for _, object := range found.Kvs {
			revisions[kind.prefix] = append(revisions[kind.prefix], object.ModRevision)
		}
		newest = found.Header.Revision
	}
	return revisions, newest
}

// watch begins to count the events of a kind from a revision on.
func watch(client *clientv3.Client, kind kind, from int64, events *atomic.Int64) {
	responses := client.Watch(clientv3.WithRequireLeader(context.Background()), kind.prefix,
		clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(from), clientv3.WithCreatedNotify())
	<-responses
	go func() {
		for response := range responses {
			if err := response.Err(); err != nil {
				log.Fatalf("the watch of %s failed: %v", kind.prefix, err)
			}
			events.Add(int64(len(response.Events)))
		}
	}()
}

// compact removes the history up to the revision at the time of the compaction before. The first one
// comes after half the interval, so that each interval of the measurement has one.
func compact(client *clientv3.Client, revision int64) {
	for pause := compactEvery / 2; ; pause = compactEvery {
		time.Sleep(pause)
		revision = must(client.Compact(context.Background(), revision)).Header.Revision
	}
}

// update runs the writers for a duration, and returns the latency of each update.
func update(clients []*clientv3.Client, revisions map[string][]int64, duration time.Duration) []time.Duration {
	var group sync.WaitGroup
	end := time.Now().Add(duration)
	latencies := make([][]time.Duration, writers)
	for writer := range writers {
		group.Go(func() {
			for next := afterPause(time.Now()); next.Before(end) && time.Now().Before(end); next = afterPause(next) {
				time.Sleep(time.Until(next))
				kind := pods
				if rand.Float64() < leaseShare {
					kind = leases
				}
				// Each object has one writer, so that no update meets a conflict.
				number := rand.IntN(objectsOfEachKind/writers)*writers + writer
				began := time.Now()
				updateObject(clients[writer%len(clients)], kind, number, &revisions[kind.prefix][number])
				latencies[writer] = append(latencies[writer], time.Since(began))
			}
		})
	}
	group.Wait()
	return slices.Concat(latencies...)
}

// afterPause returns when a writer sends its next update, if the last one was due at this time.
func afterPause(last time.Time) time.Time {
	if *rate == 0 {
		return last
	}
	meanSeconds := writers / *rate
	return last.Add(time.Duration(rand.ExpFloat64() * meanSeconds * float64(time.Second)))
}

// updateObject sends kube-apiserver's transaction, and stores the object's new revision.
func updateObject(client *clientv3.Client, kind kind, number int, revision *int64) {
	key := kind.key(number)
	response := must(client.Txn(context.Background()).
		If(clientv3.Compare(clientv3.ModRevision(key), "=", *revision)).
		Then(clientv3.OpPut(key, kind.value)).
		Else(clientv3.OpGet(key)).
		Commit())
	if !response.Succeeded {
		log.Fatalf("%s has another revision than its last update returned", key)
	}
	*revision = response.Header.Revision
}

func waitForEvents(events *atomic.Int64, expected int64) {
	deadline := time.Now().Add(watchPatience)
	for events.Load() != expected {
		if time.Now().After(deadline) {
			log.Fatalf("the watches have received %d of %d events", events.Load(), expected)
		}
		time.Sleep(time.Millisecond)
	}
}
