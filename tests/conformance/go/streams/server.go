package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

// server is etcd or quoin.
type server struct {
	name, address string
	connection    *grpc.ClientConn
	kv            pb.KVClient
	leases        pb.LeaseClient
	auth          pb.AuthClient
	// Any header of this server, for its ids and its term.
	header *pb.ResponseHeader
	// The current token of each user; empty while authentication is disabled.
	tokens map[string]string
}

func connect(name, address string) *server {
	connection := must(grpc.NewClient(address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32))))
	s := &server{
		name:       name,
		address:    address,
		connection: connection,
		kv:         pb.NewKVClient(connection),
		leases:     pb.NewLeaseClient(connection),
		auth:       pb.NewAuthClient(connection),
		tokens:     map[string]string{},
	}
	s.header = s.currentHeader()
	return s
}

func (c *comparison) servers() [2]*server {
	return [2]*server{c.etcd, c.quoin}
}

func withToken(token string) context.Context {
	if token == "" {
		return context.Background()
	}
	return metadata.AppendToOutgoingContext(context.Background(), "token", token)
}

func (s *server) asRoot() context.Context {
	return withToken(s.tokens["root"])
}

func (s *server) currentHeader() *pb.ResponseHeader {
	return must(s.kv.Range(s.asRoot(), &pb.RangeRequest{Key: []byte("none")})).Header
}

// normalize replaces the fields that differ between any two clusters, provided that they are this server's.
func (s *server) normalize(header *pb.ResponseHeader) {
	if header.GetClusterId() == s.header.ClusterId && header.MemberId == s.header.MemberId && header.RaftTerm == s.header.RaftTerm {
		header.ClusterId, header.MemberId, header.RaftTerm = 1, 1, 1
	}
}

// waitUntilSynced waits until no watch catches up. Until then, etcd merges its next revisions.
func (s *server) waitUntilSynced() {
	s.waitForMetric("etcd_debugging_mvcc_slow_watcher_total", 0)
}

func (s *server) waitForMetric(name string, value int) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	sample := fmt.Sprintf("%s %d", name, value)
	waitUntil(s.name+" shows "+sample, func() bool {
		response := must(client.Get("http://" + s.address + "/metrics"))
		defer response.Body.Close()
		return strings.Contains(string(must(io.ReadAll(response.Body))), "\n"+sample+"\n")
	})
}

func normalizedHeader(revision int64) *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: 1, MemberId: 1, RaftTerm: 1, Revision: revision}
}
