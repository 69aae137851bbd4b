//lint:file-ignore SA1019 Programs also use deprecated options.

package tests

import (
	"context"
	"maps"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"quoin"
)

// nativeOptions has an example of each dial or call option with which calls stay native.
var nativeOptions = map[string]any{
	"StaticMethod":               grpc.StaticMethod(),
	"Peer":                       grpc.Peer(&peer.Peer{}),
	"WaitForReady":               grpc.WaitForReady(false),
	"FailFast":                   grpc.FailFast(true),
	"OnFinish":                   grpc.OnFinish(func(error) {}),
	"MaxCallRecvMsgSize":         grpc.MaxCallRecvMsgSize(1 << 20),
	"MaxCallSendMsgSize":         grpc.MaxCallSendMsgSize(1 << 20),
	"MaxRetryRPCBufferSize":      grpc.MaxRetryRPCBufferSize(1),
	"WithBufferPool":             experimental.WithBufferPool(mem.NopBufferPool{}),
	"WithSharedWriteBuffer":      grpc.WithSharedWriteBuffer(false),
	"WithWriteBufferSize":        grpc.WithWriteBufferSize(1 << 20),
	"WithReadBufferSize":         grpc.WithReadBufferSize(1 << 20),
	"WithInitialWindowSize":      grpc.WithInitialWindowSize(1 << 20),
	"WithInitialConnWindowSize":  grpc.WithInitialConnWindowSize(1 << 20),
	"WithStaticStreamWindowSize": grpc.WithStaticStreamWindowSize(1 << 20),
	"WithStaticConnWindowSize":   grpc.WithStaticConnWindowSize(1 << 20),
	"WithMaxMsgSize":             grpc.WithMaxMsgSize(1 << 20),
	"WithDefaultCallOptions":     grpc.WithDefaultCallOptions(grpc.EmptyCallOption{}),
	"WithConnectParams":          grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: time.Minute}),
	"WithBackoffMaxDelay":        grpc.WithBackoffMaxDelay(time.Second),
	"WithBackoffConfig":          grpc.WithBackoffConfig(grpc.BackoffConfig{MaxDelay: time.Second}),
	"WithBlock":                  grpc.WithBlock(),
	"WithReturnConnectionError":  grpc.WithReturnConnectionError(),
	"WithInsecure":               grpc.WithInsecure(),
	"WithNoProxy":                grpc.WithNoProxy(),
	"WithLocalDNSResolution":     grpc.WithLocalDNSResolution(),
	"WithTransportCredentials":   grpc.WithTransportCredentials(insecure.NewCredentials()),
	"WithTimeout":                grpc.WithTimeout(time.Minute),
	"WithStatsHandler":           grpc.WithStatsHandler(&recorder{}),
	"FailOnNonTempDialError":     grpc.FailOnNonTempDialError(true),
	"WithUserAgent":              grpc.WithUserAgent("program"),
	"WithKeepaliveParams":        grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: time.Minute}),
	"WithUnaryInterceptor":       grpc.WithUnaryInterceptor(passCall),
	"WithChainUnaryInterceptor":  grpc.WithChainUnaryInterceptor(passCall),
	"WithStreamInterceptor":      grpc.WithStreamInterceptor(passStream),
	"WithChainStreamInterceptor": grpc.WithChainStreamInterceptor(passStream),
	"WithChannelzParentID":       grpc.WithChannelzParentID(nil),
	"WithDisableRetry":           grpc.WithDisableRetry(),
	"WithMaxHeaderListSize":      grpc.WithMaxHeaderListSize(1 << 20),
	"WithDisableHealthCheck":     grpc.WithDisableHealthCheck(),
	"WithResolvers":              grpc.WithResolvers(),
	"WithMaxCallAttempts":        grpc.WithMaxCallAttempts(3),
}

// grpcOptions has an example of each option that only gRPC can honour.
var grpcOptions = map[string]any{
	"Header":                   grpc.Header(&metadata.MD{}),
	"Trailer":                  grpc.Trailer(&metadata.MD{}),
	"CallAuthority":            grpc.CallAuthority("other"),
	"PerRPCCredentials":        grpc.PerRPCCredentials(fixedToken("t")),
	"UseCompressor":            grpc.UseCompressor("gzip"),
	"CallContentSubtype":       grpc.CallContentSubtype("proto"),
	"ForceCodec":               grpc.ForceCodec(nil),
	"ForceCodecV2":             grpc.ForceCodecV2(nil),
	"CallCustomCodec":          grpc.CallCustomCodec(nil),
	"AcceptCompressors":        experimental.AcceptCompressors("gzip"),
	"WithCodec":                grpc.WithCodec(nil),
	"WithCompressor":           grpc.WithCompressor(grpc.NewGZIPCompressor()),
	"WithDecompressor":         grpc.WithDecompressor(grpc.NewGZIPDecompressor()),
	"WithPerRPCCredentials":    grpc.WithPerRPCCredentials(fixedToken("t")),
	"WithContextDialer":        grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }),
	"WithDialer":               grpc.WithDialer(func(string, time.Duration) (net.Conn, error) { return nil, net.ErrClosed }),
	"WithAuthority":            grpc.WithAuthority("other"),
	"WithDisableServiceConfig": grpc.WithDisableServiceConfig(),
	"WithDefaultServiceConfig": grpc.WithDefaultServiceConfig("{}"),
	"WithIdleTimeout":          grpc.WithIdleTimeout(time.Minute),
	// gRPC refuses a bundle beside the credentials of clientv3.
	"WithCredentialsBundle": []grpc.DialOption{grpc.WithTransportCredentials(nil), grpc.WithCredentialsBundle(insecure.NewBundle())},
}

func passCall(ctx context.Context, method string, in, out any, cc *grpc.ClientConn, next grpc.UnaryInvoker, options ...grpc.CallOption) error {
	return next(ctx, method, in, out, cc, options...)
}

func passStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return next(ctx, desc, cc, method, options...)
}

func TestEveryFieldOfTheConfigIsJudged(t *testing.T) {
	const ofNativeConnections = `Endpoints TLS Username Password Token DialOptions Logger LogConfig
		DialKeepAliveTime DialKeepAliveTimeout PermitWithoutStream MaxCallSendMsgSize MaxCallRecvMsgSize `
	const ofClientv3Itself = `AutoSyncInterval DialTimeout RejectOldCluster Context
		MaxUnaryRetries BackoffWaitBetween BackoffJitterFraction`
	for field := range reflect.TypeFor[clientv3.Config]().Fields() {
		if !slices.Contains(strings.Fields(ofNativeConnections+ofClientv3Itself), field.Name) {
			t.Errorf("decide whether native calls honour Config.%s", field.Name)
		}
	}
}

func TestEveryOptionOfGRPCIsJudged(t *testing.T) {
	function := reflect.ValueOf(grpc.NewClient).Pointer()
	source, _ := runtime.FuncForPC(function).FileLine(function)
	constructor := regexp.MustCompile(`(?m)^func ([A-Z]\w*)\(.*\) (?:grpc\.)?(?:Dial|Call)Option \{`)
	unseen := maps.Clone(nativeOptions)
	maps.Copy(unseen, grpcOptions)
	for _, pattern := range []string{"/*.go", "/experimental/*.go"} {
		for _, file := range must(filepath.Glob(filepath.Dir(source) + pattern)) {
			for _, match := range constructor.FindAllStringSubmatch(string(must(os.ReadFile(file))), -1) {
				if unseen[match[1]] == nil {
					t.Errorf("decide whether native calls honour grpc.%s", match[1])
				}
				delete(unseen, match[1])
			}
		}
	}
	equal(t, unseen, map[string]any{})
}

func TestEachOptionGivesItsProtocol(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	for protocol, options := range map[quoin.Protocol]map[string]any{quoin.Native: nativeOptions, quoin.GRPC: grpcOptions} {
		for name, option := range options {
			t.Run(name, func(t *testing.T) {
				config := configOf(s)
				switch option := option.(type) {
				case grpc.CallOption:
					config.DialOptions = []grpc.DialOption{grpc.WithDefaultCallOptions(option)}
				case grpc.DialOption:
					config.DialOptions = []grpc.DialOption{option}
				case []grpc.DialOption:
					config.DialOptions = option
				}
				if client := connect(t, config, protocol); protocol == quoin.Native {
					must(client.Get(ctx, "k"))
					equal(t, s.grpcMessages(), 0)
				}
			})
		}
	}
}

func TestCallOptionsHaveTheirEffect(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	raw, request := pb.NewKVClient(connect(t, configOf(s), quoin.Native).ActiveConnection()), &pb.PutRequest{Key: []byte("k")}
	var peers [2]peer.Peer
	var results []codes.Code
	onFinish := grpc.OnFinish(func(err error) { results = append(results, status.Code(err)) })
	raw.Put(ctx, request, onFinish, grpc.Peer(&peers[0]), grpc.Peer(&peers[1]), grpc.MaxCallSendMsgSize(3))
	raw.Put(ctx, request, onFinish, grpc.MaxCallSendMsgSize(2))
	raw.Put(ctx, request, onFinish, grpc.MaxCallRecvMsgSize(2))
	equal(t, results, []codes.Code{codes.OK, codes.ResourceExhausted, codes.ResourceExhausted})
	equal(t, peers[0].Addr.String()+peers[1].Addr.String(), s.address+s.address)
	equal(t, s.grpcMessages(), 0)
}

func TestAKeepaliveEndsAWriteWithoutASession(t *testing.T) {
	ctx, p := begin(t), startProxy(t, startServer(t))
	p.config.DialOptions = []grpc.DialOption{grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 1})}
	var isHeld atomic.Bool
	p.onReply(func(kind byte, _ []byte, _ net.Conn) bool {
		if kind == compactReply && !isHeld.Swap(true) {
			<-ctx.Done()
		}
		return true
	})
	client := connect(t, p.config, quoin.Native)
	revision := must(client.Put(ctx, "k", "")).Header.Revision
	equal(t, status.Code(errorOf(client.Compact(ctx, revision, clientv3.WithCompactPhysical()))), codes.Unavailable)
}
