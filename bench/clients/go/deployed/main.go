// The load of the rows "deployed" and "pods" of tools/compare: what API servers of Kubernetes do to their
// store. Each has a client of etcd's library on one member, with mutual TLS, and watches all objects.
//
// The program prints one line when the measurement begins, and then one with the number of updates,
// their rate, their p50 and p99, and the p99 of their events, in microseconds. With -pods, the p99 of
// reads follows, and the lag of the last event.
// With -list, it prints the number of objects and their rate. It fails if a call does, or if a watch
// misses an event. The store needs the objects that a run with -fill writes.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	compactEvery = 10 * time.Second
	fillBatch    = 100
	pageObjects  = 500
	retryPause   = 100 * time.Millisecond
)

var (
	endpoints    = flag.String("endpoints", "https://127.0.0.1:2379", "the members' URLs, with commas between them")
	certificates = flag.String("certificates", "pki", "the directory with ca.crt, client.crt and client.key")
	fills        = flag.Bool("fill", false, "writes all objects, and measures nothing")
	lists        = flag.Bool("list", false, "lists all objects instead of updating them")
	pods         = flag.String("pods", "", "the objects are pods of 10 KB, which are cut from this file")
	podCount     = flag.Int("pod-count", 100_000, "the number of these pods: a multiple of 200")
	quiet        = flag.Int("quiet-connections", 0, "further connections, each with a watch that no update matches")
	rate         = flag.Float64("rate", 0, "updates per second; 0 is as many as possible")
	retries      = flag.Bool("retry", false, "sends a write again if the server refuses it or lets it time out")
	seconds      = flag.Float64("seconds", 10, "the duration of the measurement")
)

func main() {
	log.SetFlags(0)
	flag.Parse()
	duration := time.Duration(*seconds * float64(time.Second))
	// Without deadlines, the client waits for a dead server forever.
	time.AfterFunc(duration+5*time.Minute, func() { log.Fatal("the cluster does not respond") })
	clients, p := connect(len(members())), mixed()
	if *pods != "" {
		p = realPods(*pods, *podCount)
	}
	switch {
	case *fills:
		fill(clients[0], p)
	case *lists:
		list(clients[0], p)
	default:
		measure(clients, p, duration)
	}
}

func measure(clients []*clientv3.Client, p profile, duration time.Duration) {
	revisions, newest := readRevisions(clients[0], p)
	var seen observed
	var caches []*cache
	for _, client := range clients {
		for _, kind := range p.kinds {
			caches = append(caches, watch(client, p, kind, newest, &seen))
		}
	}
	for number, client := range connect(*quiet) {
		watchQuietly(client, number, newest)
	}
	go compact(clients[0], newest)

	fmt.Println("begun")
	end := time.Now().Add(duration)
	var readers sync.WaitGroup
	if p.readsFromWatches {
		for _, cache := range caches {
			readers.Go(func() { cache.readUntil(end, &seen) })
		}
	}
	updates := update(clients, p, revisions, end)
	count := len(updates.all)
	seen.waitForEvents(int64(count * len(clients)))
	readers.Wait()
	result := []any{count, float64(count) / duration.Seconds(), updates.percentile(50), updates.percentile(99)}
	result = append(result, seen.eventTimes.percentile(99))
	if p.readsFromWatches {
		result = append(result, seen.readTimes.percentile(99), seen.lastLagMicros.Load())
	}
	fmt.Println(result...)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// write sends a write. With -retry, it does so until the server is not overloaded.
func write[T any](send func() (T, error)) (T, error) {
	for {
		response, err := send()
		isOverloaded := errors.Is(err, rpctypes.ErrTooManyRequests) || errors.Is(err, rpctypes.ErrTimeout)
		if !*retries || !isOverloaded {
			return response, err
		}
		time.Sleep(retryPause)
	}
}

func members() []string {
	return strings.Split(*endpoints, ",")
}

// connect returns clients with one connection each, to the members in turn.
func connect(count int) []*clientv3.Client {
	file := func(name string) string { return filepath.Join(*certificates, name) }
	config := &tls.Config{
		RootCAs:      x509.NewCertPool(),
		Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(file("client.crt"), file("client.key")))},
	}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(file("ca.crt"))))
	var clients []*clientv3.Client
	urls := members()
	for number := range count {
		endpoint := urls[number%len(urls)]
		clients = append(clients, must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: config})))
	}
	return clients
}

func fill(client *clientv3.Client, p profile) {
	for _, kind := range p.kinds {
		for first := 0; first < kind.count; first += fillBatch {
			var puts []clientv3.Op
			for number := first; number < first+fillBatch; number++ {
				puts = append(puts, clientv3.OpPut(kind.key(number), kind.value()))
			}
			must(client.Txn(context.Background()).Then(puts...).Commit())
		}
	}
}

// list reads all objects in pages, each kind at one revision.
func list(client *clientv3.Client, p profile) {
	fmt.Println("begun")
	began, total := time.Now(), 0
	for _, kind := range p.kinds {
		from, revision, count := kind.prefix, int64(0), 0
		for {
			page := must(client.Get(context.Background(), from, clientv3.WithLimit(pageObjects),
				clientv3.WithRange(clientv3.GetPrefixRangeEnd(kind.prefix)), clientv3.WithRev(revision)))
			count += len(page.Kvs)
			if !page.More {
				break
			}
			from, revision = string(page.Kvs[len(page.Kvs)-1].Key)+"\x00", cmp.Or(revision, page.Header.Revision)
		}
		if count != kind.count {
			log.Fatalf("%s has %d objects; run with -fill first", kind.prefix, count)
		}
		total += count
	}
	fmt.Println(total, float64(total)/time.Since(began).Seconds())
}

// readRevisions returns the mod revisions of the objects by their prefix and number, and the revision of
// the store.
func readRevisions(client *clientv3.Client, p profile) (revisions map[string][]int64, newest int64) {
	revisions = map[string][]int64{}
	for _, kind := range p.kinds {
		found := must(client.Get(context.Background(), kind.prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly()))
		if len(found.Kvs) != kind.count {
			log.Fatalf("%s has %d objects; run with -fill first", kind.prefix, len(found.Kvs))
		}
		for _, object := range found.Kvs {
			revisions[kind.prefix] = append(revisions[kind.prefix], object.ModRevision)
		}
		newest = found.Header.Revision
	}
	return revisions, newest
}

// compact removes the history up to the revision at the time of the compaction before. The first one
// comes after half the interval, so that each interval of the measurement has one.
func compact(client *clientv3.Client, revision int64) {
	for pause := compactEvery / 2; ; pause = compactEvery {
		time.Sleep(pause)
		newest := must(client.Get(context.Background(), "/")).Header.Revision
		_, err := write(func() (*clientv3.CompactResponse, error) {
			return client.Compact(context.Background(), revision)
		})
		// An attempt that timed out may have been applied.
		wasApplied := *retries && errors.Is(err, rpctypes.ErrCompacted)
		if err != nil && !wasApplied {
			log.Fatal(err)
		}
		revision = newest
	}
}

// update runs the writers until a time, and returns the latency of each update.
func update(clients []*clientv3.Client, p profile, revisions map[string][]int64, end time.Time) *latencies {
	var group sync.WaitGroup
	var all latencies
	for writer := range p.writers {
		group.Go(func() {
			var own []time.Duration
			for next := p.afterPause(time.Now()); next.Before(end) && time.Now().Before(end); next = p.afterPause(next) {
				time.Sleep(time.Until(next))
				kind := p.pick()
				// Each object has one writer, so that no update meets a conflict.
				number := rand.IntN(kind.count/p.writers)*p.writers + writer
				began := time.Now()
				updateObject(clients[writer%len(clients)], kind, number, &revisions[kind.prefix][number])
				own = append(own, time.Since(began))
			}
			all.add(own...)
		})
	}
	group.Wait()
	return &all
}

// afterPause returns when a writer sends its next update, if the last one was due at this time.
func (p profile) afterPause(last time.Time) time.Time {
	if *rate == 0 {
		return last
	}
	meanSeconds := float64(p.writers) / *rate
	return last.Add(time.Duration(rand.ExpFloat64() * meanSeconds * float64(time.Second)))
}

// updateObject sends kube-apiserver's transaction, and stores the object's new revision.
func updateObject(client *clientv3.Client, kind kind, number int, revision *int64) {
	key, value := kind.key(number), kind.value()
	response := must(write(client.Txn(context.Background()).
		If(clientv3.Compare(clientv3.ModRevision(key), "=", *revision)).
		Then(clientv3.OpPut(key, value)).
		Else(clientv3.OpGet(key)).
		Commit))
	if response.Succeeded {
		*revision = response.Header.Revision
		return
	}
	// An attempt that timed out may have been applied. No other has this value, because of its stamp.
	stored := response.Responses[0].GetResponseRange().Kvs
	if !*retries || len(stored) != 1 || string(stored[0].Value) != value {
		log.Fatalf("%s has another revision than its last update returned", key)
	}
	*revision = stored[0].ModRevision
}
