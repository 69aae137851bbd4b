// Package quoin makes etcd's Go client use quoin's native protocol:
//
//	cli, err := quoin.New(clientv3.Config{Endpoints: []string{"127.0.0.1:2379"}})
//
// Keys, transactions, watches and leases travel over the native protocol, on which a write takes
// effect once even if members fail. All other calls use gRPC, and so does everything while no endpoint
// supports the native protocol. docs/guide/go.md shows how to install it, and how to read errors.
//
// Do executes quoin's atomic operations: Add, Append and Claim. The package quoin/queue builds on them.
//
// # What uses gRPC
//
// Everything uses gRPC while no endpoint accepts the native protocol: the server is etcd, or is behind
// a gRPC-only proxy or one set in HTTPS_PROXY. The client then retries the native protocol at least
// every 30 seconds while it is in use; a stream that is already open stays on gRPC. If the servers are
// down or unresponsive, a write waits for them instead of falling back. So a gRPC-only proxy must
// respond to a native connection or close it. If the server is a quoin that is too old for this client,
// calls for keys and leases fail with FailedPrecondition.
//
// Calls for members, users and maintenance, RangeStream, connections from Client.Dial, and a range
// above 256 MiB always use gRPC. The client logs its reason for using gRPC to Config.Logger at info
// level.
//
// # Options
//
// Every field of clientv3.Config applies. Of gRPC's dial and call options:
//
//   - Interceptors, stats handlers, keepalives, size limits, backoff, WithConnectParams, WaitForReady,
//     Peer and OnFinish apply to native calls. Calls are cheapest without DialOptions, because they
//     then bypass interceptors.
//   - Windows, buffers, the user agent, channelz, WithBlock, resolvers, proxies, and gRPC's own retries
//     and health checks configure the gRPC connection, which stays open. Calls stay native.
//   - A custom dialer, TLS other than Config.TLS, per-RPC credentials or tokens, an :authority
//     override, compression, codecs, Header, Trailer, a service config, an idle timeout, and any option
//     that the package does not recognize make the client, or the call, use gRPC.
//
// With otelgrpc's stats handler, each call has a span, and the server's span for a key or lease request
// is its child. The client sends only the metadata that the server reads: hasleader, traceparent and
// tracestate. The server counts native calls in quoin_native_requests_total, not in grpc_server_*.
//
// # Other differences from clientv3
//
//   - Calls go to the leader, if it is among the endpoints. Concurrent calls share a socket write, and
//     a single call is sent without delay.
//   - Lists (reads of a range of keys), watches, lease renewals and WaitForItem use separate connections,
//     so writes and gets do not queue behind them. So do writes that may return a list. If a list arrives
//     slowly, the calls that share its connection move to another one. Cancelling that list aborts its
//     transfer.
//   - The client fails over if its member stops, has no leader, or does not respond; the times are in
//     docs/guide/failover.md. A large write gets more time; the client can track its upload only on
//     Linux.
//   - Watches also fail over, without missing or repeating an event. If no other member has the history
//     that they need, they wait for their original member.
//   - A new watch works after the token has expired. When a watch loses its permission, the other
//     watches on its stream always get a progress notification before they resume.
//   - Keys and values share the memory of their response. Copy a value if you keep it much longer than
//     the rest.
//   - Close ends the client's sessions, so that the cluster frees their results. There is one for
//     writes that may return a list, and one for all others.
package quoin

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"quoin/internal/native"
)

// New replaces clientv3.New.
func New(config clientv3.Config) (*clientv3.Client, error) {
	transport := native.NewTransport(config)
	if config.Context == nil {
		config.Context = context.Background()
	}
	config.Context = context.WithValue(config.Context, transportKey{}, transport)
	// The last interceptors run below clientv3's retries, and below those of the program.
	config.DialOptions = append(append([]grpc.DialOption(nil), config.DialOptions...),
		grpc.WithChainUnaryInterceptor(transport.Unary), grpc.WithChainStreamInterceptor(transport.Stream))
	client, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}
	transport.Attach(client)
	return client, nil
}

type transportKey struct{}

// Protocol is a way to reach the servers.
type Protocol string

const (
	// Native is quoin's own protocol.
	Native Protocol = "native"
	// GRPC is etcd's protocol.
	GRPC Protocol = "gRPC"
)

// ProtocolOf returns the protocol that the client's next put or get would use. If the client has to
// connect first, this takes up to two seconds. The client's logger reports why it uses gRPC.
func ProtocolOf(client *clientv3.Client) Protocol {
	transport, ok := client.Ctx().Value(transportKey{}).(*native.Transport)
	if ok && transport.IsNative(client.ActiveConnection()) {
		return Native
	}
	return GRPC
}
