package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// application keeps watches, leases and waiting calls while root changes users and roles. The
// variable LOGIN is "password", "certificate", or "both" if the certificate names no user.
type application struct {
	user
	endpoints   string
	busy, quiet clientv3.WatchChan
	// Each waiting call sends its result when it ends.
	results chan error
	waiting int
}

// asRoot logs in anew, because without a token the certificate would name the user.
func (a *application) asRoot(act func(root *clientv3.Client)) {
	root := must(connectAs(a.endpoints, "root", "root-password"))
	act(root)
	check(root.Close())
}

// receives expects the write of root as the next event.
func (a *application) receives(watch clientv3.WatchChan, key string) {
	a.asRoot(func(root *clientv3.Client) {
		revision := must(root.Put(a.ctx, key, "")).Header.Revision
		same("event of "+key, a.event(watch).Kv.ModRevision, revision)
	})
}

// begins creates the watches. The history that the quiet one has seen is compacted.
func (a *application) begins() {
	a.busy, a.quiet = a.client.Watch(a.ctx, "go/busy"), a.client.Watch(a.ctx, "r/quiet")
	a.receives(a.busy, "go/busy")
	a.receives(a.busy, "go/busy")
	must(a.client.Compact(a.ctx, must(a.client.Get(a.ctx, "go/busy")).Header.Revision))
}

// waits lets a call of each kind wait behind a key below go/line/.
func (a *application) waits() {
	session := a.session(600)
	// Two other messages have the fields of the Lock service's, which only etcd's server module defines.
	request := &mvccpb.KeyValue{Key: b("go/line/call"), CreateRevision: int64(session.Lease())}
	calls := map[string]func() error{
		"mutex": func() error { return concurrency.NewMutex(session, "go/line/mutex").Lock(a.ctx) },
		"vote":  func() error { return concurrency.NewElection(session, "go/line/vote").Campaign(a.ctx, "") },
		"call": func() error {
			return a.client.ActiveConnection().Invoke(a.ctx, "/v3lockpb.Lock/Lock", request, &pb.AuthenticateResponse{})
		},
	}
	a.results, a.waiting = make(chan error, len(calls)), len(calls)
	for name, call := range calls {
		must(a.client.Put(a.ctx, "go/line/"+name+"/holder", ""))
		go func() { a.results <- call() }()
	}
	for must(a.client.Get(a.ctx, "go/line/", clientv3.WithPrefix())).Count < int64(2*a.waiting) {
		time.Sleep(10 * time.Millisecond)
	}
}

// goesOn checks the old watch, a new one on the same stream, calls, and the stream of renewals.
func (a *application) goesOn() {
	a.receives(a.busy, "go/busy")
	ctx, cancel := context.WithCancel(a.ctx)
	defer cancel()
	a.receives(a.client.Watch(ctx, "go/new"), "go/new")
	lease := must(a.client.Grant(ctx, 600)).ID
	must(a.client.Put(ctx, "go/leased", "", clientv3.WithLease(lease)))
	same("renewal", <-must(a.client.KeepAlive(ctx, lease)) != nil, true)
	if len(a.results) > 0 {
		same("a waiting call", <-a.results, "no result")
	}
}

// repeats makes the changes of a configuration tool's run; none takes a right away.
func (a *application) repeats(root *clientv3.Client) {
	_, err := root.UserAdd(a.ctx, "app", "app-password")
	same("user add", err, rpctypes.ErrUserAlreadyExist)
	_, err = root.RoleAdd(a.ctx, "app")
	same("role add", err, rpctypes.ErrRoleAlreadyExist)
	must(root.UserGrantRole(a.ctx, "app", "app"))
	must(root.RoleGrantPermission(a.ctx, "app", "go/", "go0", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(root.RoleAdd(a.ctx, "other"))
	must(root.UserAdd(a.ctx, "other", "one"))
	must(root.UserGrantRole(a.ctx, "other", "other"))
	must(root.UserChangePassword(a.ctx, "other", "two"))
	must(root.UserDelete(a.ctx, "other"))
	must(root.RoleDelete(a.ctx, "other"))
	must(root.AuthEnable(a.ctx))
}

func (a *application) getsItsTurn() {
	for _, name := range []string{"mutex", "vote", "call"} {
		must(a.client.Delete(a.ctx, "go/line/"+name+"/holder"))
	}
	for range a.waiting {
		check(<-a.results)
	}
	a.receives(a.quiet, "r/quiet")
}

// lastError returns the error with which a watch ends; no event may come before it.
func lastError(watch clientv3.WatchChan) error {
	for response := range watch {
		same("events", len(response.Events), 0)
		if err := response.Err(); err != nil {
			return err
		}
	}
	return errors.New("the channel has closed without an error")
}

// endsBy returns the error with which a change ends a watch. It reads meanwhile, because the client
// drops that error if an earlier response stays unread for 250 ms.
func (a *application) endsBy(watch clientv3.WatchChan, change func(root *clientv3.Client)) error {
	ended := make(chan error, 1)
	go func() { ended <- lastError(watch) }()
	a.asRoot(change)
	return <-ended
}

func (a *application) losesOneRight() {
	err := a.endsBy(a.quiet, func(root *clientv3.Client) {
		must(root.RoleRevokePermission(a.ctx, "app", "r/", "r0"))
		must(root.Put(a.ctx, "r/quiet", ""))
	})
	if !strings.Contains(err.Error(), "permission denied") {
		panic(err)
	}
	a.goesOn()
}

func (a *application) losesItsPassword() {
	err := a.endsBy(a.busy, func(root *clientv3.Client) {
		must(root.UserChangePassword(a.ctx, "app", "another"))
		must(root.Put(a.ctx, "go/busy", ""))
	})
	same("end", err, rpctypes.ErrAuthFailed)
}

func changes(endpoints string) {
	ctx, cancel := context.WithTimeout(context.Background(), answerIn)
	defer cancel()
	login, name := os.Getenv("LOGIN"), "app"
	if login == "certificate" {
		name = ""
	}
	a := &application{user: user{ctx: ctx}, endpoints: endpoints}
	enable := func(root *clientv3.Client) { must(root.AuthEnable(ctx)) }
	disable := func(root *clientv3.Client) { must(root.AuthDisable(ctx)) }
	survives := func(what string, changes ...func(*clientv3.Client)) {
		step("clientv3: "+what, func() {
			for _, change := range changes {
				a.asRoot(change)
			}
			a.goesOn()
		})
	}
	step("clientv3: without authentication", func() {
		a.asRoot(disable)
		a.client = must(connectAs(endpoints, name, "app-password"))
		a.begins()
		if login != "both" {
			a.waits()
		}
	})
	survives("auth enable", enable, a.repeats)
	// Before the login, these calls would have been those of the certificate's user, who does not exist.
	if login == "both" {
		a.waits()
	}
	survives("repeated changes", a.repeats)
	survives("the same password", func(root *clientv3.Client) { must(root.UserChangePassword(ctx, "app", "app-password")) })
	survives("auth disable and enable", disable, enable)
	step("clientv3: the waiting calls succeed", a.getsItsTurn)
	step("clientv3: a lost right", a.losesOneRight)
	if name != "" {
		step("clientv3: another password", a.losesItsPassword)
	}
}
