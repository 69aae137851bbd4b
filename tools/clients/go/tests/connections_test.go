package tests

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"quoin"
)

func TestGRPCIsUsedWhileNothingElsePasses(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	p := startProxy(t, s)
	p.onlyGRPC.Store(true)
	client := connect(t, p.config, quoin.GRPC)
	useEverything(t, ctx, client)
	eventually(t, func() bool { return s.grpcMessages() > 0 })
	p.onlyGRPC.Store(false)
	eventually(t, func() bool {
		must(client.Get(ctx, "k"))
		return s.metric("quoin_native_requests_total") > 10
	})
	must(client.Put(ctx, "k", ""))
	// The session cannot continue, but the client can.
	err := p.loseReply(putReply, func() { p.onlyGRPC.Store(true) }, func() error { return errorOf(client.Put(ctx, "k", "")) })
	equal(t, status.Code(err), codes.Unavailable)
	equal(t, must(client.Get(ctx, "k")).Kvs[0].Version, 2)
}

func TestAWatchIsNativeAgainAfterAnOutage(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	client := connect(t, configOf(s), quoin.Native)
	changes := watch(t, ctx, client, "k")
	s.stop(syscall.SIGKILL)
	eventually(t, func() bool { return quoin.ProtocolOf(client) == quoin.GRPC })
	s.start()
	eventually(t, func() bool { return quoin.ProtocolOf(client) == quoin.Native })
	must(client.Put(ctx, "k", "back"))
	equal(t, string((<-changes).Events[0].Kv.Value), "back")
	eventually(t, func() bool { return s.metric("etcd_debugging_mvcc_watcher_total") == 1 })
	equal(t, s.grpcMessages(), 0)
}

func TestASilentEndpointDoesNotDelayGRPC(t *testing.T) {
	ctx, p := begin(t), startProxy(t, startServer(t))
	p.onlyGRPC.Store(true)
	silent := must(net.Listen("tcp", "127.0.0.1:0"))
	defer silent.Close()
	p.config.Endpoints = append(p.config.Endpoints, silent.Addr().String())
	// Each of these calls begins a search, for which a call waits at most two seconds. On a busy
	// machine, one round without such a wait is enough.
	eventually(t, func() bool {
		client, began := must(quoin.New(p.config)), time.Now()
		defer client.Close()
		must(client.Get(ctx, "k"))
		watch(t, ctx, client, "k")
		equal(t, errorOf(client.KeepAliveOnce(ctx, 1)), rpctypes.ErrLeaseNotFound)
		return time.Since(began) < 2*time.Second
	})
}

func TestTheStateOfGRPCIsReady(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	must(client.Put(ctx, "k", ""))
	eventually(t, func() bool { return client.ActiveConnection().GetState() == connectivity.Ready })
}

type fixedToken string

func (token fixedToken) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"token": string(token)}, nil
}

func (fixedToken) RequireTransportSecurity() bool { return false }

func TestCallsGoWhereTheProgramSendsThem(t *testing.T) {
	ctx, socket := begin(t), t.TempDir()+"/s"
	first, second := startServer(t), startCluster(t, 1, ",unix://"+socket)[0]
	client := connect(t, configOf(first), quoin.Native)
	must(client.Put(ctx, "k", "only on the first"))
	client.SetEndpoints("unix://" + socket)
	equal(t, must(client.Get(ctx, "k")).Count, 0)
	equal(t, quoin.ProtocolOf(client), quoin.Native)

	with := func(option grpc.DialOption, protocol quoin.Protocol) *clientv3.Client {
		config := configOf(first)
		config.DialOptions = []grpc.DialOption{option}
		return connect(t, config, protocol)
	}
	tunnel := func(context.Context, string) (net.Conn, error) { return net.Dial("tcp", second.address) }
	equal(t, must(with(grpc.WithContextDialer(tunnel), quoin.GRPC).Get(ctx, "k")).Count, 0)
	with(grpc.WithPerRPCCredentials(fixedToken("t")), quoin.GRPC)
	with(grpc.WithUserAgent("harmless"), quoin.Native)
	config := configOf(first)
	config.DialOptions = []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(nil))}
	// Early versions of gRPC refuse this option beside those of clientv3.
	if client, err := quoin.New(config); err == nil {
		equal(t, quoin.ProtocolOf(client), quoin.GRPC)
		client.Close()
	}
}

func TestCertificatesPasswordsAndExpiringTokens(t *testing.T) {
	ctx, dir, secure := begin(t), t.TempDir(), freeAddress()
	host, _, _ := net.SplitHostPort(secure)
	must(exec.Command(program("quoinctl"), "certs", "--dir", dir, "--client=guest", "member="+host).Output())
	s := startCluster(t, 1, ",https://"+secure, "--auth-token-ttl=3", "--client-cert-auth",
		"--trusted-ca-file", dir+"/ca.crt", "--cert-file", dir+"/member.crt", "--key-file", dir+"/member.key")[0]
	config := configOf(&server{address: "https://" + secure})
	config.TLS = &tls.Config{Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(dir+"/guest.crt", dir+"/guest.key"))}}
	connect(t, config, quoin.GRPC).Close() // It does not trust the server.
	config.TLS = config.TLS.Clone()
	config.TLS.RootCAs = x509.NewCertPool()
	config.TLS.RootCAs.AppendCertsFromPEM(must(os.ReadFile(dir + "/ca.crt")))
	// With these options, gRPC would not present the certificate.
	config.DialOptions = []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: config.TLS.RootCAs}))}
	connect(t, config, quoin.GRPC).Close()
	config.DialOptions = []grpc.DialOption{grpc.WithUserAgent("harmless")}
	guest := connect(t, config, quoin.Native)
	for _, name := range []string{"root", "guest"} {
		must(guest.UserAdd(ctx, name, "secret"))
		must(guest.RoleAdd(ctx, name))
		must(guest.UserGrantRole(ctx, name, name))
	}
	must(guest.RoleGrantPermission(ctx, "guest", "open", "", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(guest.AuthEnable(ctx))
	must(guest.Put(ctx, "open", ""))

	config.Username, config.Password = "root", "secret"
	root := connect(t, config, quoin.Native)
	old := watch(t, ctx, root, "k")
	time.Sleep(5 * time.Second)
	// A token for somebody else must not become that of the client.
	must(root.Authenticate(ctx, "guest", "secret"))
	must(root.Get(ctx, "k"))
	recent := watch(t, ctx, root, "k")
	must(root.Put(ctx, "k", ""))
	equal(t, len((<-old).Events)+len((<-recent).Events), 2)
	useEverything(t, ctx, root)
	equal(t, s.grpcMessages(), 0)

	token := must(guest.Authenticate(ctx, "root", "secret")).Token
	must(guest.Get(metadata.AppendToOutgoingContext(ctx, "token", token), "k"))
	equal(t, errorOf(guest.Get(ctx, "k")), rpctypes.ErrPermissionDenied)
}
