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

	clientv3 "go.etcd.io/etcd/client/v3"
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
	return d
}

// adopt reports whether gRPC's transport credentials are those of Config.TLS. Otherwise a native
// connection might act as another user, or lack encryption. It copies their versions and ciphers.
func (d *dialer) adopt(security reflect.Value) bool {
	if security.Kind() != reflect.Interface {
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
	config, ok := valueOf(theirs).(*tls.Config)
	if ok = ok && config.ServerName == d.tls.ServerName && config.InsecureSkipVerify == d.tls.InsecureSkipVerify; ok {
		d.tls = config.Clone()
	}
	return ok
}

// noAnswer is the error of an endpoint that is down or silent, so that its protocol is unknown.
type noAnswer struct{ error }

// errTooOld is the error of a server that lacks a feature of the native protocol.
var errTooOld = errors.New("the server is older than quoin 0.10.0; upgrade it")

// dial returns a connection that is ready for start.
func (d dialer) dial(ctx context.Context, to address) (*connection, error) {
	if to.network == "tcp" {
		if proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: to.name}}); proxy != nil {
			return nil, errors.New("HTTPS_PROXY applies to this address")
		}
	}
	socket, err := new(net.Dialer).DialContext(ctx, to.network, to.name)
	if err != nil {
		return nil, noAnswer{err}
	}
	metered := &meteredSocket{Conn: socket}
	c := newConnection(to, metered, d.encrypt(metered, to))
	result := make(chan error, 1)
	go func() { result <- c.handshake() }()
	select {
	case err = <-result:
	case <-ctx.Done():
		err = noAnswer{errors.New("the server does not answer")}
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
	offer := wire.NewRequest(wire.RequiredFeatures | wire.AtomicOps)
	_, err := c.conn.Write(append(wire.ClientPreamble(), offer.Seal(c.nextID())...))
	if err != nil {
		return err
	}
	if c.server, err = wire.ReadPreamble(c.in); err != nil {
		return err
	}
	err = receive(&c.features)
	if code := refusalOf(err).Code; err != nil && code != wire.NotImplemented && code < wire.FirstViolation {
		return err
	}
	if c.features&wire.RequiredFeatures != wire.RequiredFeatures {
		return errTooOld
	}
	if tlsConn, ok := c.conn.(*tls.Conn); ok {
		c.peer.AuthInfo = credentials.TLSInfo{State: tlsConn.ConnectionState()}
	}
	if _, err := c.conn.Write(wire.NewRequest(wire.Leader).Seal(c.nextID())); err != nil {
		return err
	}
	return receive(&c.firstLeader)
}
