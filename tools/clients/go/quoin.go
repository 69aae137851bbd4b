// Package quoin makes etcd's Go client use quoin's native protocol:
//
//	cli, err := quoin.New(clientv3.Config{Endpoints: []string{"127.0.0.1:2379"}})
//
// Keys, transactions, watches and leases travel over the native protocol, on which a write takes
// effect once even if members fail. All other calls use gRPC, and so does everything while no endpoint
// supports the native protocol. docs/guide/go.md has the details.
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
