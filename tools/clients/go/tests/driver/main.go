// Command driver makes the calls of the scenarios with the Go client. tests/scenarios/README.md
// describes its arguments, its input and its output.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quoin"
)

// command is one line of the input.
type command struct {
	name      string
	timeout   time.Duration
	call      string
	arguments []string
}

func main() {
	client, err := quoin.New(configOf(os.Args[1:]))
	if err != nil {
		log.Fatalf("cannot create the client: %v", err)
	}
	fmt.Println("ready")
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		go run(client, parse(lines.Text()))
	}
	if err := lines.Err(); err != nil {
		log.Fatalf("cannot read the input: %v", err)
	}
}

func configOf(arguments []string) clientv3.Config {
	config := clientv3.Config{Logger: zap.NewNop()}
	switch len(arguments) {
	case 1:
	case 3:
		config.Username = arguments[1]
		config.Password = arguments[2]
	case 4:
		files := transport.TLSInfo{TrustedCAFile: arguments[1], CertFile: arguments[2], KeyFile: arguments[3]}
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			log.Fatalf("cannot read the certificates: %v", err)
		}
	default:
		log.Fatal("usage: driver ENDPOINTS [USER PASSWORD | CA CERT KEY]")
	}
	config.Endpoints = strings.Split(arguments[0], ",")
	return config
}

func parse(line string) command {
	words := strings.Fields(line)
	if len(words) < 3 {
		log.Fatalf("the line %q does not have the form NAME MILLISECONDS CALL", line)
	}
	return command{
		name:      words[0],
		timeout:   time.Duration(number(words[1])) * time.Millisecond,
		call:      words[2],
		arguments: words[3:],
	}
}

func number(word string) int64 {
	n, err := strconv.ParseInt(word, 10, 64)
	if err != nil {
		log.Fatalf("%q is not a number", word)
	}
	return n
}

func run(client *clientv3.Client, c command) {
	ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
	defer cancel()
	result, err := call(ctx, client, c)
	if err != nil {
		result = classify(err) + ": " + strings.ReplaceAll(err.Error(), "\n", " ")
	}
	fmt.Println(c.name, result)
}

// classify reads an error as the table in docs/guide/go.md does.
func classify(err error) string {
	if rpctypes.ErrorDesc(err) == "etcdserver: response is too large" {
		return "not-kept"
	}
	if errors.Is(err, rpctypes.ErrNoLeader) || errors.Is(err, rpctypes.ErrLeaderChanged) {
		return "not-executed"
	}
	switch codeOf(err) {
	case codes.Unavailable, codes.Unknown, codes.Canceled, codes.DeadlineExceeded, codes.Internal:
		return "unknown"
	}
	return "refused"
}

func codeOf(err error) codes.Code {
	var known rpctypes.EtcdError
	if errors.As(err, &known) {
		return known.Code()
	}
	return status.Code(err)
}
