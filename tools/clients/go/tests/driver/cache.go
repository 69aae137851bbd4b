package main

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/mirror"
)

// The server ignores a request for progress while the watch lags behind, so sync repeats it.
const progressInterval = 20 * time.Millisecond

// cache stands in for the caches of the other clients, with etcd's package mirror.
type cache struct {
	mu       sync.Mutex
	prefix   string
	versions map[string]int64
	revision int64
}

var theCache cache

func (c *cache) open(ctx context.Context, client *clientv3.Client, prefix string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	head, err := client.Get(ctx, prefix)
	if err != nil {
		return err
	}
	c.prefix, c.versions, c.revision = prefix, map[string]int64{}, head.Header.Revision
	syncer := mirror.NewSyncer(client, prefix, c.revision)
	pages, failures := syncer.SyncBase(ctx)
	for page := range pages {
		for _, pair := range page.Kvs {
			c.versions[string(pair.Key)] = pair.Version
		}
	}
	if err := <-failures; err != nil {
		return err
	}
	go c.follow(syncer.SyncUpdates(client.Ctx()))
	return nil
}

func (c *cache) follow(responses clientv3.WatchChan) {
	for response := range responses {
		c.mu.Lock()
		// A deletion has the version 0.
		for _, event := range response.Events {
			c.versions[string(event.Kv.Key)] = event.Kv.Version
			c.revision = event.Kv.ModRevision
		}
		if response.IsProgressNotify() {
			c.revision = response.Header.Revision
		}
		c.mu.Unlock()
	}
}

// sync waits until the cache shows every write that has been acknowledged.
func (c *cache) sync(ctx context.Context, client *clientv3.Client) error {
	prefix, _ := c.position()
	head, err := client.Get(ctx, prefix)
	for ; err == nil; time.Sleep(progressInterval) {
		if _, revision := c.position(); revision >= head.Header.Revision {
			return nil
		}
		if err = client.RequestProgress(ctx); err == nil {
			err = ctx.Err()
		}
	}
	return err
}

func (c *cache) position() (prefix string, revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.prefix, c.revision
}

func (c *cache) version(key string) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.versions[key]
}
