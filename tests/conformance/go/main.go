// Command conformance makes every call that quoin serves through etcd's own client, and prints each
// response on a line. It must print the same for etcd and for quoin.
//
//	conformance ENDPOINT script          the fixed list of calls
//	conformance ETCD alike QUOIN SEED    random calls, sent to both servers
//	conformance ETCD users QUOIN SEED    the same with authentication enabled
//	conformance ENDPOINTS logins         logs in, and uses the keys of a role
//	conformance ENDPOINTS changes        watches and waits while users and roles change
//	conformance ENDPOINT packages        the packages of etcd's client
//	conformance ENDPOINT apiserver       what kube-apiserver does with its storage
//	conformance ENDPOINT survive SEED    writes, and keeps a journal, while the server is killed
//	conformance ENDPOINTS steady         writes to a cluster whose members stop and start
//	conformance ENDPOINT load            makes many large calls at once
//	conformance ENDPOINT storm           makes bursts of calls while it renews leases
//	conformance ENDPOINT kubeadm         adds, promotes and removes members while it writes
//	conformance ENDPOINT reactions       reports what the client makes of the calls in its input
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
)

func number(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	return n
}

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: conformance ENDPOINT script | alike QUOIN SEED | users QUOIN SEED | logins | changes | packages | apiserver | survive SEED | steady | load | storm | kubeadm | reactions")
		os.Exit(2)
	}
	endpoint := os.Args[1]
	switch os.Args[2] {
	case "script":
		ctx, cancel := context.WithTimeout(context.Background(), answerIn)
		defer cancel()
		a := &asker{ctx: ctx, side: newSide("", endpoint)}
		a.script()
		a.leases()
		a.watches()
		a.member()
	case "alike":
		beAlike(endpoint, os.Args[3], int64(number(os.Args[4])))
	case "users":
		beAlikeWithUsers(endpoint, os.Args[3], int64(number(os.Args[4])))
	case "logins":
		logins(endpoint)
	case "changes":
		changes(endpoint)
	case "packages":
		packages(quick(endpoint))
	case "apiserver":
		apiserver(quick(endpoint))
	case "survive":
		survive(endpoint, int64(number(os.Args[3])))
	case "steady":
		steady(endpoint)
	case "load":
		load(endpoint)
	case "storm":
		runStorm(endpoint)
	case "kubeadm":
		kubeadm(endpoint)
	case "reactions":
		reactions(endpoint)
	}
}
