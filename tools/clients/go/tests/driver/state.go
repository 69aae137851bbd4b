// This file has the calls that leave something for later calls: a watch, a lease or a lock.

package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// longSeconds is the TTL of locks and elections. No scenario waits this long.
const longSeconds = 600

var (
	theWatch atomic.Pointer[clientv3.WatchChan]
	// This channel is closed when the lease or the lock that was last acquired is lost.
	theLoss atomic.Pointer[chan struct{}]
)

func watch(ctx context.Context, client *clientv3.Client, key string) error {
	responses := client.Watch(client.Ctx(), key, clientv3.WithCreatedNotify())
	theWatch.Store(&responses)
	_, err := receive(ctx, responses)
	return err
}

func nextEvent(ctx context.Context) (string, error) {
	for {
		response, err := receive(ctx, *theWatch.Load())
		if err != nil {
			return "", err
		}
		if len(response.Events) > 0 {
			return fmt.Sprintf("version=%d", response.Events[0].Kv.Version), nil
		}
	}
}

func receive(ctx context.Context, responses clientv3.WatchChan) (*clientv3.WatchResponse, error) {
	select {
	case response, ok := <-responses:
		if !ok {
			return nil, errors.New("the watch has ended")
		}
		return &response, response.Err()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// hold makes the call "lost" end when wait has returned.
func hold(wait func()) {
	loss := make(chan struct{})
	theLoss.Store(&loss)
	go func() {
		wait()
		close(loss)
	}()
}

func awaitLoss(ctx context.Context) error {
	select {
	case <-*theLoss.Load():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func keep(ctx context.Context, client *clientv3.Client, seconds int64) error {
	lease, err := client.Grant(ctx, seconds)
	if err != nil {
		return err
	}
	renewals, err := client.KeepAlive(client.Ctx(), lease.ID)
	if err != nil {
		return err
	}
	if _, ok := <-renewals; !ok {
		return errors.New("the first renewal has failed")
	}
	hold(func() {
		for range renewals {
		}
	})
	return nil
}

func lock(ctx context.Context, client *clientv3.Client, name string) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(longSeconds))
	if err != nil {
		return err
	}
	mutex := concurrency.NewMutex(session, name)
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	return holdKey(ctx, session, mutex.Key())
}

func campaign(ctx context.Context, client *clientv3.Client, name string) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(longSeconds))
	if err != nil {
		return err
	}
	election := concurrency.NewElection(session, name)
	if err := election.Campaign(ctx, ""); err != nil {
		return err
	}
	return holdKey(ctx, session, election.Key())
}

// holdKey notices a loss in the way that docs/guide/go.md prescribes.
func holdKey(ctx context.Context, session *concurrency.Session, key string) error {
	client := session.Client()
	held, err := client.Get(ctx, key)
	if err != nil {
		return err
	}
	if len(held.Kvs) == 0 {
		return errors.New("the key is already deleted")
	}
	deletions := client.Watch(client.Ctx(), key, clientv3.WithRev(held.Header.Revision+1), clientv3.WithFilterPut())
	hold(func() {
		for {
			select {
			case <-session.Done():
				return
			case response, isOpen := <-deletions:
				if !isOpen || len(response.Events) > 0 {
					return
				}
			}
		}
	})
	return nil
}
