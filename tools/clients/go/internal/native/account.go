package native

import (
	"context"
	"reflect"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quoin/internal/wire"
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

// logIn makes a connection use the current token, and returns that. It waits for the reply, because
// after some errors the next request would be that of the certificate's user.
func (a *account) logIn(ctx context.Context, c *connection) (string, error) {
	if used, _ := c.token.Load().(string); used == a.currentToken() {
		return used, nil
	}
	return a.logInAlone(ctx, c, nil)
}

// renewToken logs in with the password, unless another caller has replaced the refused token.
func (a *account) renewToken(ctx context.Context, c *connection, refused string) error {
	_, err := a.logInAlone(ctx, c, &refused)
	return err
}

// logInAlone runs one login at a time on a connection. The login outlives its caller, or else callers
// whose deadlines are shorter than a login would never get a token.
func (a *account) logInAlone(ctx context.Context, c *connection, refused *string) (string, error) {
	select {
	case c.loggingIn <- struct{}{}:
	case <-ctx.Done():
		return "", contextStatus(ctx)
	}
	type result struct {
		token string
		err   error
	}
	results := make(chan result)
	go func() {
		defer func() { <-c.loggingIn }()
		token, err := a.sendLogin(c, refused)
		select {
		case results <- result{token, err}:
		case <-ctx.Done():
			// The caller would have renewed the token. After an error, the next caller tries again.
			if refusalOf(err).NeedsLogin() && a.hasPassword() {
				_, _ = a.sendLogin(c, &token)
			}
		}
	}()
	select {
	case r := <-results:
		return r.token, r.err
	case <-ctx.Done():
		return "", contextStatus(ctx)
	}
}

// sendLogin sends the password if the current token is the refused one, and otherwise that token. It
// has no deadline, because the monitor ends the calls to a silent member.
func (a *account) sendLogin(c *connection, refused *string) (token string, err error) {
	var issued wire.Token
	ask := func(login interface{}) error {
		// Other callers wait meanwhile, for the reason that logIn gives.
		c.token.Store("")
		return c.ask(context.Background(), login, &issued)
	}
	if token = a.currentToken(); refused != nil && *refused == token {
		client := a.client.Load().(*clientv3.Client)
		if err = ask(wire.Password{User: client.Username, Secret: client.Password}); err == nil {
			token = string(issued)
			a.token.Store(token)
		}
	} else if c.token.Load() != token {
		err = ask(wire.Token(token))
	}
	if err == nil {
		c.token.Store(token)
	}
	return token, err
}

// asUser logs in and runs an action, and repeats it once with a new token if that may help. clientv3
// would get the token over gRPC, and fail the call if that member failed.
func (a *account) asUser(ctx context.Context, c *connection, action func() error) error {
	token, err := a.logIn(ctx, c)
	if err == nil {
		err = action()
	}
	if !refusalOf(err).NeedsLogin() || !a.hasPassword() {
		return err
	}
	if err = a.renewToken(ctx, c, token); err == nil || refusalOf(err).Code == wire.AuthNotEnabled {
		err = action()
	}
	return err
}
