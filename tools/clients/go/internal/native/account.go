package native

import (
	"context"
	"reflect"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// account follows the token that clientv3 uses, and keeps private.
type account struct {
	name, password string
	token          atomic.Value // a string
	client         atomic.Value // a *clientv3.Client
}

func (a *account) attach(client *clientv3.Client) {
	a.client.Store(client)
	a.readFixedToken()
}

func (a *account) hasPassword() bool { return a.name != "" && a.password != "" }

func (a *account) exists() bool { return a.hasPassword() || a.currentToken() != "" }

func (a *account) currentToken() string {
	token, _ := a.token.Load().(string)
	return token
}

// readFixedToken reads Client.Token, which only 3.7 has. clientv3 does so for each new stream.
func (a *account) readFixedToken() {
	if token := field(reflect.ValueOf(a.client.Load()), "Token"); token.Kind() == reflect.String && token.Len() > 0 {
		a.token.Store(token.String())
	}
}

// observe keeps the token if a successful call was the login of the client's own user.
func (a *account) observe(request, response interface{}) {
	login, _ := request.(*pb.AuthenticateRequest)
	result, _ := response.(*pb.AuthenticateResponse)
	if login == nil || result == nil || !a.hasPassword() {
		return
	}
	name := a.name
	if client, ok := a.client.Load().(*clientv3.Client); ok {
		// A program may change this field.
		name = client.Username
	}
	if login.Name == name {
		a.token.Store(result.Token)
	}
}

// renewToken logs in again, and reports whether that has succeeded.
func (a *account) renewToken(ctx context.Context) bool {
	client := a.client.Load().(*clientv3.Client)
	_, err := client.Authenticate(ctx, client.Username, client.Password)
	return err == nil
}
