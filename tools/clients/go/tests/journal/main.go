// Command journal writes, watches and locks on a cluster whose members fail. tests/crash/journals.rs
// starts it with the endpoints, and describes its commands.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"quoin"
)

// write is a put below "go/data/". Each has a value of its own.
type write struct {
	revision int64
	value    string
}

type journal struct {
	client   *clientv3.Client
	isOver   atomic.Bool
	running  sync.WaitGroup
	progress []*atomic.Int64

	mu sync.Mutex
	// The revision of each value that was sent; 0 if its outcome is unknown.
	sent    map[string]int64
	watched [2][]write
	// The key of each holder of the lock, with a revision at which it has acted as the holder.
	holders map[string]int64
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func (j *journal) locked(act func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	act()
}

func (j *journal) counter() *atomic.Int64 {
	j.progress = append(j.progress, new(atomic.Int64))
	return j.progress[len(j.progress)-1]
}

// repeat runs steps, each of which gets a name of its own and reports whether it has succeeded.
func (j *journal) repeat(step func(ctx context.Context, name string) bool) {
	done := j.counter()
	worker := len(j.progress)
	j.running.Go(func() {
		// A short limit lets steps end during faults. It grows, so that a slow machine gets one done.
		for n, failures := 0, 0; !j.isOver.Load(); n++ {
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second<<min(failures, 3))
			failures++
			if step(ctx, fmt.Sprint(worker, "-", n)) {
				done.Add(1)
				failures = 0
			}
			cancel()
			time.Sleep(10 * time.Millisecond)
		}
	})
}

func (j *journal) put(ctx context.Context, value string) bool {
	key, revision := "go/data/"+value[:1], int64(0)
	if response, err := j.client.Put(ctx, key, value); err == nil {
		revision = response.Header.Revision
	}
	j.locked(func() { j.sent[value] = revision })
	if read, err := j.client.Get(ctx, key); err == nil && revision > 0 && read.Kvs[0].ModRevision < revision {
		log.Fatalf("a read has missed the write of revision %d", revision)
	}
	return revision > 0
}

func (j *journal) lock(ctx context.Context, _ string) bool {
	session, err := concurrency.NewSession(j.client, concurrency.WithTTL(3), concurrency.WithContext(ctx))
	if err != nil {
		return false
	}
	defer session.Close()
	mutex := concurrency.NewMutex(session, "go/lock")
	if mutex.Lock(ctx) != nil {
		return false
	}
	response, err := j.client.Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpPut("go/guarded", "")).Commit()
	if err != nil || !response.Succeeded {
		return false
	}
	j.locked(func() { j.holders[mutex.Key()] = response.Header.Revision })
	return true
}

// follow passes all writes to visit, until that returns false.
func follow(client *clientv3.Client, visit func(write) bool) {
	for response := range client.Watch(context.Background(), "go/data/", clientv3.WithPrefix(), clientv3.WithRev(1)) {
		for _, event := range must(response.Events, response.Err()) {
			if !visit(write{event.Kv.ModRevision, string(event.Kv.Value)}) {
				return
			}
		}
	}
	log.Fatal("a watch has ended")
}

func await(what string, holds func() bool) {
	for end := time.Now().Add(2 * time.Minute); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			log.Fatal("no progress of ", what)
		}
	}
}

// check compares the journal with the history that etcd's own client reads.
func (j *journal) check(usual *clientv3.Client) {
	j.isOver.Store(true)
	j.running.Wait()
	ctx, ends := context.Background(), 0
	await("the last write", func() bool { ends++; return j.put(ctx, fmt.Sprint("end", ends)) })
	var history []write
	stored := map[string]int64{}
	follow(usual, func(w write) bool {
		if _, isSent := j.sent[w.value]; !isSent || stored[w.value] != 0 {
			log.Fatalf("%v is doubled, or was never sent", w)
		}
		history, stored[w.value] = append(history, w), w.revision
		return w.value != fmt.Sprint("end", ends)
	})
	unknown := 0
	for value, revision := range j.sent {
		if revision == 0 {
			unknown++
		} else if stored[value] != revision {
			log.Fatalf("%s was acknowledged at revision %d, and is stored at %d", value, revision, stored[value])
		}
	}
	for i := range j.watched {
		var seen []write
		await("a watch", func() bool {
			j.locked(func() { seen = j.watched[i] })
			return slices.Contains(seen, history[len(history)-1])
		})
		if !slices.Equal(seen[:min(len(seen), len(history))], history) {
			log.Fatalf("a watch has %d events that differ from the %d of the store", len(seen), len(history))
		}
	}
	for key, revision := range j.holders {
		first := must(usual.Get(ctx, "go/lock/", append(clientv3.WithFirstCreate(), clientv3.WithRev(revision))...)).Kvs[0]
		if string(first.Key) != key {
			log.Fatalf("%s and %s hold the lock at revision %d", key, first.Key, revision)
		}
	}
	fmt.Printf("acknowledged=%d unknown=%d events=%d locks=%d\n", len(j.sent)-unknown, unknown, len(history), len(j.holders))
}

func main() {
	config := clientv3.Config{Endpoints: strings.Split(os.Args[1], ","), Logger: zap.NewNop()}
	j := &journal{client: must(quoin.New(config)), sent: map[string]int64{}, holders: map[string]int64{}}
	for range 3 {
		j.repeat(j.put)
		j.repeat(j.put)
		j.repeat(j.lock)
	}
	for i := range j.watched {
		events := j.counter()
		go follow(j.client, func(w write) bool {
			j.locked(func() { j.watched[i] = append(j.watched[i], w) })
			return events.Add(1) > 0
		})
	}
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		await("the native protocol", func() bool { return quoin.ProtocolOf(j.client) == quoin.Native })
		if commands.Text() == "check" {
			j.check(must(clientv3.New(config)))
			continue
		}
		for worker, done := range j.progress {
			before := done.Load()
			await(fmt.Sprint("worker ", worker+1), func() bool { return done.Load() > before+1 })
		}
		fmt.Println("ok")
	}
}
