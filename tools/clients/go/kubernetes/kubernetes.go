// Package kubernetes creates the client of kube-apiserver on quoin's native protocol. It is apart
// from the package quoin, because early versions of clientv3 3.5 lack that client.
package kubernetes

import (
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"

	"quoin"
)

// New replaces the function New of etcd's package kubernetes.
func New(config clientv3.Config) (*kubernetes.Client, error) {
	client, err := quoin.New(config)
	if err != nil {
		return nil, err
	}
	wrapper := &kubernetes.Client{Client: client}
	wrapper.Kubernetes = wrapper
	return wrapper, nil
}
