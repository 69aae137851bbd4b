package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
)

const stormKeys = 2000

var stormValue = strings.Repeat("v", 100_000)

func fillForStorm(client *clientv3.Client) {
	defer client.Close()
	var puts []clientv3.Op
	for key := range stormKeys {
		if puts = append(puts, clientv3.OpPut(fmt.Sprint("list/", key), stormValue[:100])); len(puts) == 100 {
			must(client.Txn(client.Ctx()).Then(puts...).Commit())
			puts = nil
		}
	}
	must(client.Put(client.Ctx(), "large", stormValue))
}

type stormCall func(ctx context.Context, c *stormClient) error

var openEndedKinds = []string{"watch", "half-close", "leak-watch"}

var stormCalls = map[string]stormCall{
	"get":           operation(clientv3.OpGet("list/1")),
	"large-get":     operation(clientv3.OpGet("large")),
	"newest":        operation(clientv3.OpGet("list/", clientv3.WithLastRev()...)),
	"list":          operation(clientv3.OpGet("list/", clientv3.WithPrefix())),
	"list-txn":      operation(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpGet("list/", clientv3.WithPrefix())}, nil)),
	"put":           operation(clientv3.OpPut("small", "value")),
	"large-put":     operation(clientv3.OpPut("large", stormValue, clientv3.WithPrevKV())),
	"medium-put":    operation(clientv3.OpPut("medium", stormValue[:15_000])),
	"huge-put":      operation(clientv3.OpPut("huge", strings.Repeat(stormValue, 5))),
	"http-put":      putOverHTTP,
	"hold-watch":    holdWatch,
	"local-get":     getWithoutQuorum,
	"leak-renewals": leakRenewalStream,
	"delete":        operation(clientv3.OpDelete("small", clientv3.WithPrevKV())),
	"lease":         useLease,
	"lock":          lockAndUnlock,
	"watch":         watchOneEvent,
	"half-close":    halfCloseWatch,
	"leak-watch":    func(_ context.Context, c *stormClient) error { return errorOf(cancelledWatch(c)) },
	"renew-once":    func(ctx context.Context, c *stormClient) error { return errorOf(c.KeepAliveOnce(ctx, c.lease)) },
	"members":       func(ctx context.Context, c *stormClient) error { return errorOf(c.MemberList(ctx)) },
}

func errorOf[T any](_ T, err error) error { return err }

func operation(op clientv3.Op) stormCall {
	return func(ctx context.Context, c *stormClient) error { return errorOf(c.Do(ctx, op)) }
}

// getWithoutQuorum fails long before the server gives up the reads that wait for a quorum.
func getWithoutQuorum(ctx context.Context, c *stormClient) error {
	ctx, cancel := context.WithTimeout(ctx, stormPatience/12)
	defer cancel()
	return errorOf(c.Get(ctx, "list/1", clientv3.WithSerializable()))
}

// putOverHTTP puts 1 MB by a gRPC call that it makes as Traefik and Caddy do.
func putOverHTTP(ctx context.Context, c *stormClient) error {
	var message []byte
	for at, field := range []string{"http", strings.Repeat(stormValue, 10)} {
		message = protowire.AppendString(protowire.AppendTag(message, protowire.Number(at+1), protowire.BytesType), field)
	}
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	url := "http://" + c.Endpoints()[0] + "/etcdserverpb.KV/Put"
	request := must(http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body)))
	request.Header.Set("Content-Type", "application/grpc")
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil || response.Trailer.Get("Grpc-Status") != "0" {
		return fmt.Errorf("a put has received %v and %v: %v", response.Header, response.Trailer, err)
	}
	return nil
}

// holdWatch creates a watch on a stream of its own, which stays open.
func holdWatch(_ context.Context, c *stormClient) error {
	stream, err := pb.NewWatchClient(c.ActiveConnection()).Watch(c.Ctx())
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: []byte("none")}
	// Recv reports any error.
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	return errorOf(stream.Recv())
}

func useLease(ctx context.Context, c *stormClient) error {
	lease, err := c.Grant(ctx, 600)
	if err == nil {
		_, err = c.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
	}
	if err == nil {
		_, err = c.Leases(ctx)
	}
	if err == nil {
		_, err = c.Revoke(ctx, lease.ID)
	}
	return err
}

func lockAndUnlock(ctx context.Context, c *stormClient) error {
	session, err := concurrency.NewSession(c.Client, concurrency.WithLease(c.lease))
	if err != nil {
		return err
	}
	defer session.Orphan()
	mutex := concurrency.NewMutex(session, fmt.Sprint("lock/", rand.Int()))
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	return mutex.Unlock(ctx)
}

func watchOneEvent(ctx context.Context, c *stormClient) error {
	response := <-c.Watch(ctx, "list/1", clientv3.WithRev(1))
	if len(response.Events) != 1 {
		return fmt.Errorf("a watch has received %+v", response)
	}
	return nil
}

// cancelledWatch returns a stream that is never reset, and whose only watch was cancelled.
func cancelledWatch(c *stormClient) (pb.Watch_WatchClient, error) {
	stream, err := pb.NewWatchClient(c.ActiveConnection()).Watch(c.Ctx())
	if err != nil {
		return nil, err
	}
	for _, request := range []*pb.WatchRequest{
		{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("none")}}},
		{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{}}},
	} {
		// Recv reports any error.
		_ = stream.Send(request)
		if response, err := stream.Recv(); err != nil || response.CancelReason != "" {
			return nil, fmt.Errorf("a watch has received %v, %v", response, err)
		}
	}
	return stream, nil
}

// halfCloseWatch closes a watch as jetcd does. The stream stays open until the server needs its place.
func halfCloseWatch(_ context.Context, c *stormClient) error {
	stream, err := cancelledWatch(c)
	if err != nil {
		return err
	}
	go func() {
		if _, err := stream.Recv(); status.Code(err) != codes.Unavailable && c.Ctx().Err() == nil {
			fault("a half-closed stream has received %v", err)
		}
	}()
	return stream.CloseSend()
}

// leakRenewalStream renews a lease on a stream that is never closed.
func leakRenewalStream(_ context.Context, c *stormClient) error {
	stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(c.Ctx())
	if err != nil {
		return err
	}
	// Recv reports any error.
	_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(c.lease)})
	return errorOf(stream.Recv())
}
