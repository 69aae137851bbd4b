package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

// Uses etcd's client as a user. tests/conformance/users/clients.rs describes the variable LOGIN.

func connectAs(endpoints, name, password string) (*clientv3.Client, error) {
	return newClient(clientv3.Config{Endpoints: strings.Split(endpoints, ","), TLS: certificates(), DialTimeout: hurry,
		Logger: zap.NewNop(), Username: name, Password: password})
}

// usesOwnKeys makes a call of each kind that carries a token in its own way.
func (u *user) usesOwnKeys() {
	lease := must(u.client.Grant(u.ctx, 60)).ID
	revision := must(u.client.Put(u.ctx, "go/a", "1", clientv3.WithLease(lease))).Header.Revision
	same("value", u.value("go/a"), "1")
	same("renewal", must(u.client.KeepAliveOnce(u.ctx, lease)).TTL, 60)
	ctx, cancel := context.WithCancel(u.ctx)
	defer cancel()
	same("event", u.event(u.client.Watch(ctx, "go/a", clientv3.WithRev(revision))).Kv.ModRevision, revision)
	must(u.client.Revoke(u.ctx, lease))
}

func (u *user) isRefusedOtherKeys() {
	_, err := u.client.Get(u.ctx, "secret")
	same("read", errors.Is(err, rpctypes.ErrPermissionDenied), true)
	refusal := <-u.client.Watch(u.ctx, "secret")
	same("watch", refusal.Canceled && strings.Contains(refusal.Err().Error(), "permission denied"), true)
}

// outlivesToken holds a lock and a watch for longer than a token lasts. The lease of the lock is
// renewed only after the token has expired.
func (u *user) outlivesToken() {
	session := u.session(15)
	mutex := concurrency.NewMutex(session, "go/lock")
	check(mutex.Lock(u.ctx))
	watch := u.client.Watch(u.ctx, "go/late", clientv3.WithRev(mutex.Header().Revision))
	renewals := must(u.client.KeepAlive(u.ctx, session.Lease()))
	time.Sleep(time.Duration(number(os.Getenv("PAUSE_SECONDS"))) * time.Second)
	must(u.client.Put(u.ctx, "go/late", "1"))
	same("event", string(u.event(watch).Kv.Value), "1")
	// A further watch joins the stream of the first, whose token gRPC cannot replace.
	if first := <-u.client.Watch(u.ctx, "go/a", clientv3.WithCreatedNotify()); isNative(u.client) {
		same("second watch", first.Created && !first.Canceled, true)
	} else {
		same("second watch", first.Canceled && strings.Contains(first.Err().Error(), "invalid auth token"), true)
	}
	for range 2 {
		same("renewal", <-renewals != nil, true)
	}
	check(mutex.Unlock(u.ctx))
}

func logins(endpoints string) {
	ctx, cancel := context.WithTimeout(context.Background(), answerIn)
	defer cancel()
	login, name := os.Getenv("LOGIN"), "app"
	if login == "certificate" {
		name = ""
	}
	u := &user{ctx: ctx, client: must(connectAs(endpoints, name, "app-password"))}
	step("clientv3: own keys", u.usesOwnKeys)
	switch login {
	case "expiring":
		step("clientv3: after the token has expired", u.outlivesToken)
	case "root":
		step("clientv3: after a change of roles", func() {
			must(must(connectAs(endpoints, "root", "root-password")).RoleAdd(ctx, os.Args[0]))
			u.usesOwnKeys()
		})
	default:
		step("clientv3: refusals", func() {
			u.isRefusedOtherKeys()
			_, err := connectAs(endpoints, "app", "wrong")
			same("login", errors.Is(err, rpctypes.ErrAuthFailed), true)
		})
	}
}
