package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
)

// reactions makes the calls that its input names, and prints what the client hands to the application.
// tests/conformance/reactions/application.rs describes the lines.
func reactions(endpoint string) {
	config := clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: answerIn, Logger: zap.NewNop(),
		Username: os.Getenv("USER_NAME"), Password: os.Getenv("PASSWORD")}
	client := must(newClient(config))
	cancels := map[string]context.CancelFunc{}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		command, name := words[0], words[1]
		switch command {
		case "watch":
			ctx, cancel := context.WithCancel(context.Background())
			cancels[name] = cancel
			options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(int64(number(words[3])))}
			go reportWatch(name, client.Watch(ctx, words[2], options...))
		case "cancel":
			cancels[name]()
		case "progress":
			check(client.RequestProgress(context.Background()))
		case "renew":
			renewals := must(client.KeepAlive(context.Background(), clientv3.LeaseID(number(words[2]))))
			go func() {
				for renewal := range renewals {
					fmt.Println(name, "event", renewal.TTL)
				}
				reportEnd(name, nil)
			}()
		case "lock":
			request := &v3lockpb.LockRequest{Name: b(words[2]), Lease: int64(number(words[3]))}
			go func() {
				_, err := v3lockpb.NewLockClient(client.ActiveConnection()).Lock(context.Background(), request)
				reportEnd(name, err)
			}()
		case "campaign":
			request := &v3electionpb.CampaignRequest{Name: b(words[2]), Lease: int64(number(words[3]))}
			go func() {
				_, err := v3electionpb.NewElectionClient(client.ActiveConnection()).Campaign(context.Background(), request)
				reportEnd(name, err)
			}()
		case "observe":
			go reportLeaders(name, v3electionpb.NewElectionClient(client.ActiveConnection()), words[2])
		}
	}
}

func reportWatch(name string, responses clientv3.WatchChan) {
	var claimed int64
	for response := range responses {
		if err := response.Err(); err != nil {
			fmt.Println(name, "error", err, response.CancelReason)
			continue
		}
		if response.IsProgressNotify() {
			fmt.Println(name, "progress")
		}
		for _, event := range response.Events {
			if event.Kv.ModRevision <= claimed {
				fmt.Println(name, "error an earlier header has claimed revision", claimed)
			}
			fmt.Println(name, "event", event.Kv.ModRevision)
		}
		claimed = response.Header.Revision
	}
	reportEnd(name, nil)
}

func reportLeaders(name string, elections v3electionpb.ElectionClient, election string) {
	leaders := must(elections.Observe(context.Background(), &v3electionpb.LeaderRequest{Name: b(election)}))
	for {
		leader, err := leaders.Recv()
		if err != nil {
			reportEnd(name, err)
			return
		}
		fmt.Println(name, "event", leader.Kv.ModRevision)
	}
}

func reportEnd(name string, err error) {
	if err != nil {
		fmt.Println(name, "error", err)
	} else {
		fmt.Println(name, "end")
	}
}
