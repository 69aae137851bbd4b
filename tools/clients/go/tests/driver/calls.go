package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quoin"
)

// call returns the text of a call's result.
func call(ctx context.Context, client *clientv3.Client, c command) (string, error) {
	switch c.call {
	case "put":
		return put(ctx, client, c.arguments[0], int(number(c.arguments[1])))
	case "get":
		return get(ctx, client, c.arguments[0])
	case "list":
		return list(ctx, client, c.arguments[0])
	case "list-serializable":
		return list(ctx, client, c.arguments[0], clientv3.WithSerializable())
	case "delete":
		return deletePrefix(ctx, client, c.arguments[0])
	case "txn":
		return putAndList(ctx, client, c.arguments[0], c.arguments[1])
	case "add":
		return add(ctx, client, quoin.Add{Key: c.arguments[0], Delta: number(c.arguments[1])})
	case "add-up-to":
		return add(ctx, client, quoin.Add{Key: c.arguments[0], Delta: 1, Ceiling: new(number(c.arguments[1]))})
	case "append":
		_, err := quoin.Do(ctx, client, quoin.Append{Prefix: c.arguments[0], Value: "item"})
		return "done", err
	case "claim":
		return claim(ctx, client, c.arguments[0], uint32(number(c.arguments[1])))
	case "grant":
		return grant(ctx, client, number(c.arguments[0]))
	case "renew":
		return renew(ctx, client, clientv3.LeaseID(number(c.arguments[0])))
	case "revoke":
		_, err := client.Revoke(ctx, clientv3.LeaseID(number(c.arguments[0])))
		return "done", err
	case "watch":
		return "done", watch(ctx, client, c.arguments[0])
	case "event":
		return nextEvent(ctx)
	case "keep":
		return "done", keep(ctx, client, number(c.arguments[0]))
	case "lock":
		return "done", lock(ctx, client, c.arguments[0])
	case "campaign":
		return "done", campaign(ctx, client, c.arguments[0])
	case "lost":
		return "lost", awaitLoss(ctx)
	case "cache":
		return "done", theCache.open(ctx, client, c.arguments[0])
	case "sync":
		return "done", theCache.sync(ctx, client)
	case "cached":
		return fmt.Sprintf("version=%d", theCache.version(c.arguments[0])), nil
	case "close":
		return "done", client.Close()
	}
	log.Fatalf("the call %q is unknown", c.call)
	return "", nil
}

func put(ctx context.Context, client *clientv3.Client, key string, bytes int) (string, error) {
	response, err := client.Put(ctx, key, strings.Repeat("v", bytes), clientv3.WithPrevKV())
	if err != nil {
		return "", err
	}
	previous := response.PrevKv
	return fmt.Sprintf("version=%d previous=%d", previous.GetVersion()+1, len(previous.GetValue())), nil
}

func get(ctx context.Context, client *clientv3.Client, key string) (string, error) {
	response, err := client.Get(ctx, key)
	if err != nil {
		return "", err
	}
	if len(response.Kvs) == 0 {
		return "version=0", nil
	}
	return fmt.Sprintf("version=%d", response.Kvs[0].Version), nil
}

func list(ctx context.Context, client *clientv3.Client, prefix string, options ...clientv3.OpOption) (string, error) {
	response, err := client.Get(ctx, prefix, append(options, clientv3.WithPrefix())...)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("keys=%d", len(response.Kvs)), nil
}

func deletePrefix(ctx context.Context, client *clientv3.Client, prefix string) (string, error) {
	response, err := client.Delete(ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV())
	if err != nil {
		return "", err
	}
	bytes := 0
	for _, pair := range response.PrevKvs {
		bytes += len(pair.Value)
	}
	return fmt.Sprintf("keys=%d previous=%d", response.Deleted, bytes), nil
}

func putAndList(ctx context.Context, client *clientv3.Client, key, prefix string) (string, error) {
	response, err := client.Txn(ctx).Then(clientv3.OpPut(key, ""), clientv3.OpGet(prefix, clientv3.WithPrefix())).Commit()
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("keys=%d", len(response.Responses[1].GetResponseRange().Kvs)), nil
}

func add(ctx context.Context, client *clientv3.Client, op quoin.Add) (string, error) {
	response, err := quoin.Do(ctx, client, op)
	if _, isOutOfBounds := errors.AsType[*quoin.OutOfBoundsError](err); isOutOfBounds {
		return "out-of-bounds", nil
	}
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("sum=%d", response.Sum), nil
}

func claim(ctx context.Context, client *clientv3.Client, prefix string, count uint32) (string, error) {
	response, err := quoin.Do(ctx, client, quoin.DeletingClaim{Items: prefix, Marks: "marks/", Limit: count})
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("claimed=%d", len(response.Items)), nil
}

func grant(ctx context.Context, client *clientv3.Client, seconds int64) (string, error) {
	response, err := client.Grant(ctx, seconds)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("lease=%d", response.ID), nil
}

func renew(ctx context.Context, client *clientv3.Client, lease clientv3.LeaseID) (string, error) {
	response, err := client.KeepAliveOnce(ctx, lease)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("ttl=%d", response.TTL), nil
}
