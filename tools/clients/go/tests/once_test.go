package tests

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quoin"
)

func TestAnUnknownOutcomeHasACodeThatClientv3DoesNotRepeat(t *testing.T) {
	ctx, s := beginSlow(t), startServer(t)
	p := startProxy(t, s)
	client := connect(t, p.config, quoin.Native)
	wipe := func() {
		s.stop(syscall.SIGKILL)
		equal(t, os.RemoveAll(s.flags[slices.Index(s.flags, "--data-dir")+1]), nil)
		s.start()
	}
	equal(t, status.Code(p.loseReply(putReply, wipe, func() error { return errorOf(client.Put(ctx, "k", "")) })), codes.Unavailable)
	equal(t, must(client.Get(ctx, "k")).Count, 0)
	equal(t, status.Code(p.loseReply(grantReply, wipe, func() error { return errorOf(client.Grant(ctx, 600)) })), codes.Unknown)
	equal(t, len(must(client.Leases(ctx)).Leases), 0)
	equal(t, must(client.Put(ctx, "k", "")).Header.Revision, 2)
}

func TestAServerWithoutSessionsGetsNoWriteOverGRPC(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	p := startProxy(t, s)
	p.hidesSessions.Store(true)
	err := errorOf(connect(t, p.config, quoin.GRPC).Put(ctx, "k", ""))
	equal(t, status.Code(err), codes.FailedPrecondition)
	equal(t, strings.Contains(err.Error(), "upgrade it"), true)
	equal(t, must(connect(t, configOf(s), quoin.Native).Get(ctx, "k")).Count, 0)
}

func TestRefusedAndAbandonedWritesHinderNoOthers(t *testing.T) {
	ctx, s := beginSlow(t), startServer(t)
	client := connect(t, configOf(s), quoin.Native)
	var callers sync.WaitGroup
	for i := range 32 {
		callers.Go(func() {
			for n := range 20 {
				hasty, cancel := context.WithTimeout(ctx, time.Duration(i*n)*20*time.Microsecond)
				if _, err := client.Put(hasty, fmt.Sprint("hasty/", i, "/", n), ""); err != nil && err != context.DeadlineExceeded {
					t.Error(err)
				}
				cancel()
				if _, err := client.Put(ctx, "", ""); err != rpctypes.ErrEmptyKey {
					t.Error(err)
				}
				must(client.Put(ctx, "k", strconv.Itoa(i)))
			}
		})
	}
	callers.Wait()
	equal(t, must(client.Get(ctx, "k")).Kvs[0].Version, 32*20)
	for _, kv := range must(client.Get(ctx, "hasty/", clientv3.WithPrefix())).Kvs {
		equal(t, kv.Version, 1)
	}
}
