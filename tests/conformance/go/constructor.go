package main

import (
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quoin"
	"quoin/kubernetes"
)

// newClient uses quoin's constructor if the name of this program ends in "-native", and otherwise etcd's.
func newClient(config clientv3.Config) (*clientv3.Client, error) {
	if !strings.HasSuffix(os.Args[0], "-native") {
		return clientv3.New(config)
	}
	wrapper, err := kubernetes.New(config)
	if err != nil {
		return nil, err
	}
	// A client that falls back to gRPC would pass every test.
	mayBeEtcd := os.Args[2] == "logins" || os.Args[2] == "alike" && config.Endpoints[0] == os.Args[1]
	for end := time.Now().Add(answerIn); !mayBeEtcd && !isNative(wrapper.Client); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			fault("the client of %v uses gRPC", config.Endpoints)
		}
	}
	return wrapper.Client, nil
}

func isNative(client *clientv3.Client) bool { return quoin.ProtocolOf(client) == quoin.Native }
