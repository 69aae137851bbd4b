package native

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"path"
	"reflect"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"quoin/internal/wire"
)

// address is an endpoint in the form of net.Dial.
type address struct{ network, name string }

// addressOf reads an endpoint as clientv3 does.
func addressOf(endpoint string) address {
	colon := strings.IndexByte(endpoint, ':')
	scheme, rest := endpoint[:colon+1], endpoint[colon+1:]
	if scheme == "unix:" || scheme == "unixs:" {
		return address{"unix", strings.TrimPrefix(rest, "//")}
	}
	if strings.HasPrefix(rest, "//") && (strings.EqualFold(scheme, "http:") || strings.EqualFold(scheme, "https:")) {
		endpoint = rest[2:]
		if slash := strings.IndexByte(endpoint, '/'); slash >= 0 {
			endpoint = endpoint[:slash]
		}
	}
	return address{"tcp", endpoint}
}

// dialer opens connections with the settings of a client.
type dialer struct {
	tls *tls.Config
	// A connection that is in use ends after this time without a byte from the server; 0 means never.
	silenceMax time.Duration
}

func newDialer(config clientv3.Config) dialer {
	d := dialer{tls: config.TLS.Clone()}
	// In clientv3, the first endpoint decides for all.
	switch first := strings.ToLower(config.Endpoints[0]); {
	case strings.HasPrefix(first, "http://"):
		d.tls = nil
	case d.tls == nil && (strings.HasPrefix(first, "https://") || strings.HasPrefix(first, "unixs:")):
		d.tls = &tls.Config{}
	}
	if idle, timeout := config.DialKeepAliveTime, config.DialKeepAliveTimeout; idle > 0 {
		// These are gRPC's minimum and default.
		if idle < 10*time.Second {
			idle = 10 * time.Second
		}
		if timeout == 0 {
			timeout = 20 * time.Second
		}
		d.silenceMax = idle + timeout
	}
	return d
}

// canImitate reports whether gRPC connects as this dialer does. Otherwise a native connection might
// reach another server, act as another user, or lack encryption. Dial options are opaque, so this
// reads their effect from gRPC's private fields, and reports false if these are not as expected.
func (d dialer) canImitate(cc *grpc.ClientConn, hasAccount bool) bool {
	options := field(field(reflect.ValueOf(cc), "dopts"), "copts")
	dial, tokens, security := field(options, "Dialer"), field(options, "PerRPCCredentials"), field(options, "TransportCredentials")
	if dial.Kind() != reflect.Func || tokens.Kind() != reflect.Slice || security.Kind() != reflect.Interface {
		return false
	}
	if !dial.IsNil() || tokens.Len() > 1 || tokens.Len() == 1 && !hasAccount {
		return false
	}
	if d.tls == nil {
		return security.IsNil() || security.Elem().Type() == reflect.TypeOf(insecure.NewCredentials())
	}
	// clientv3 3.5 wraps the credentials, which hold a shallow copy of their configuration.
	if wrapped := field(security, "gtc"); wrapped.IsValid() {
		security = wrapped
	}
	theirs, ours := field(security, "config"), reflect.ValueOf(d.tls)
	if !theirs.IsValid() || theirs.Type() != ours.Type() || theirs.IsNil() {
		return false
	}
	for _, name := range []string{"Certificates", "GetClientCertificate", "RootCAs", "VerifyPeerCertificate", "VerifyConnection"} {
		if field(theirs, name).Pointer() != field(ours, name).Pointer() {
			return false
		}
	}
	return field(theirs, "ServerName").String() == d.tls.ServerName && field(theirs, "InsecureSkipVerify").Bool() == d.tls.InsecureSkipVerify
}

// field returns a field of the struct that a value is or points to; an invalid value if there is none.
func field(value reflect.Value, name string) reflect.Value {
	for value.Kind() == reflect.Ptr || value.Kind() == reflect.Interface {
		value = value.Elem()
	}
	if value.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return value.FieldByName(name)
}

// dial returns a connection that is ready for start.
func (d dialer) dial(ctx context.Context, to address) (*connection, error) {
	if to.network == "tcp" {
		if proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: to.name}}); proxy != nil {
			return nil, errors.New("HTTPS_PROXY applies to this address")
		}
	}
	socket, err := new(net.Dialer).DialContext(ctx, to.network, to.name)
	if err != nil {
		return nil, err
	}
	c := newConnection(to, socket, d.encrypt(socket, to))
	result := make(chan error, 1)
	go func() { result <- c.handshake() }()
	select {
	case err = <-result:
	case <-ctx.Done():
		err = errors.New("the server does not answer")
	}
	if err != nil {
		socket.Close()
		return nil, err
	}
	return c, nil
}

func (d dialer) encrypt(socket net.Conn, to address) net.Conn {
	if d.tls == nil {
		return socket
	}
	config := d.tls.Clone()
	config.NextProtos = nil
	if config.ServerName == "" {
		config.ServerName = path.Base(to.name)
	}
	if host, _, err := net.SplitHostPort(config.ServerName); err == nil {
		config.ServerName = host
	}
	return tls.Client(socket, config)
}

// handshake negotiates, and asks for the leader. No request of the program is sent before it ends,
// because the server may speak another protocol.
func (c *connection) handshake() error {
	receive := func(reply interface{}) error {
		frame, err := wire.ReadFrame(c.in)
		if err != nil {
			return err
		}
		return frame.Decode(reply)
	}
	offer := wire.NewRequest(wire.Features(wire.BaseFeatures | wire.RequireLeaderFeature))
	_, err := c.session.Write(append(wire.ClientPreamble(), offer.Seal(c.nextID())...))
	if err != nil {
		return err
	}
	if c.server, err = wire.ReadPreamble(c.in); err != nil {
		return err
	}
	err = receive(&c.features)
	if _, isRefused := err.(wire.Refusal); err != nil && !isRefused {
		return err
	}
	if c.features&wire.BaseFeatures != wire.BaseFeatures {
		return errors.New("the server is older than quoin 0.2.0")
	}
	if session, ok := c.session.(*tls.Conn); ok {
		c.peer.AuthInfo = credentials.TLSInfo{State: session.ConnectionState()}
	}
	if _, err := c.session.Write(wire.NewRequest(wire.Leader).Seal(c.nextID())); err != nil {
		return err
	}
	return receive(&c.firstLeader)
}
