package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"os"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
)

// loadCall makes one call with a value, or reads that value.
type loadCall func(ctx context.Context, client *clientv3.Client, value []byte) error

var loadCalls = map[string]loadCall{
	"put": func(ctx context.Context, client *clientv3.Client, value []byte) error {
		_, err := client.Put(ctx, "load", string(value))
		return err
	},
	"gzip": func(ctx context.Context, client *clientv3.Client, value []byte) error {
		request := &pb.PutRequest{Key: []byte("load"), Value: value}
		kv := pb.NewKVClient(client.ActiveConnection())
		_, err := kv.Put(ctx, request, grpc.UseCompressor(gzip.Name))
		return err
	},
	"get": func(ctx context.Context, client *clientv3.Client, value []byte) error {
		return readValue(ctx, client, value)
	},
	"list": func(ctx context.Context, client *clientv3.Client, value []byte) error {
		return readValue(ctx, client, value, clientv3.WithPrefix())
	},
}

func readValue(ctx context.Context, client *clientv3.Client, value []byte, options ...clientv3.OpOption) error {
	response, err := client.Get(ctx, "load", options...)
	if err == nil && (len(response.Kvs) != 1 || !bytes.Equal(response.Kvs[0].Value, value)) {
		return fmt.Errorf("the value is not the one that was put")
	}
	return err
}

// jsonPut returns a put through the gateway. Each concurrent call has a connection of its own.
func jsonPut(endpoint string, value []byte) loadCall {
	body, err := json.Marshal(map[string][]byte{"key": []byte("load"), "value": value})
	if err != nil {
		fault("no JSON: %v", err)
	}
	return func(ctx context.Context, _ *clientv3.Client, _ []byte) error {
		url := "http://" + endpoint + "/v3/kv/put"
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
		if err != nil {
			return err
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if err == nil && response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s", text)
		}
		return err
	}
}

// load reads lines of the form "KIND CLIENTS CALLS BYTES". For each, that many clients start that
// many calls each, all at once, with values of that size. It prints how many calls have failed.
func load(endpoint string) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var kind string
		var clients, calls, size int
		if _, err := fmt.Sscan(lines.Text(), &kind, &clients, &calls, &size); err != nil {
			fault("%q: %v", lines.Text(), err)
		}
		// The value can be compressed to about an eighth.
		value := make([]byte, size)
		rand.New(rand.NewSource(1)).Read(value[:size/8])
		call := loadCalls[kind]
		if kind == "json" {
			call = jsonPut(endpoint, value)
		}
		began := time.Now()
		failed, last := runAtOnce(endpoint, clients, calls, call, value)
		fmt.Printf("failed=%d ms=%d last error: %v\n", failed, time.Since(began).Milliseconds(), last)
	}
}

func runAtOnce(endpoint string, clients, calls int, call loadCall, value []byte) (failed int, last error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	var running sync.WaitGroup
	var results sync.Mutex
	start := make(chan struct{})
	for range clients {
		client, err := newClient(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
		if err != nil {
			fault("no client: %v", err)
		}
		defer client.Close()
		for range calls {
			running.Go(func() {
				<-start
				if err := call(ctx, client, value); err != nil {
					results.Lock()
					defer results.Unlock()
					failed, last = failed+1, err
				}
			})
		}
	}
	close(start)
	running.Wait()
	return failed, last
}
