// Package tests uses the client as a program does, against real servers. The script run starts it.
package tests

import (
	"context"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quoin"
)

const patience = 2 * time.Minute

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %.300v, want %.300v", fmt.Sprint(got), fmt.Sprint(want))
	}
}

func eventually(t *testing.T, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the condition has not come true")
		}
	}
}

// begin runs a test beside the others, and returns a context that guards against hangs.
func begin(t *testing.T) context.Context {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	return ctx
}

// beginSlow is begin for a test that takes seconds, and runs with only one version of clientv3.
func beginSlow(t *testing.T) context.Context {
	if testing.Short() {
		t.Skip()
	}
	return begin(t)
}

// freeAddress returns an address on a loopback host of its own, so that no other program takes it.
func freeAddress() string {
	listener := must(net.Listen("tcp", fmt.Sprintf("127.%d.%d.%d:0", 1+rand.Intn(250), rand.Intn(256), 1+rand.Intn(250))))
	defer listener.Close()
	return listener.Addr().String()
}

func program(name string) string { return filepath.Join(os.Getenv("QUOIN_PROGRAMS"), name) }

type server struct {
	t       *testing.T
	address string
	flags   []string
	process *exec.Cmd
}

// startCluster starts members, which also listen for clients at the further URLs.
func startCluster(t *testing.T, size int, urls string, flags ...string) (members []*server) {
	var peers []string
	for i := range size {
		s, name, peer := &server{t: t, address: freeAddress()}, strconv.Itoa(i), "http://"+freeAddress()
		s.flags = append([]string{
			"--name", name, "--data-dir", t.TempDir() + "/data", "--bcrypt-cost=4", "--log-level=error",
			"--listen-client-urls=http://" + s.address + urls, "--advertise-client-urls=http://" + s.address,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
		}, flags...)
		members, peers = append(members, s), append(peers, name+"="+peer)
		t.Cleanup(func() { s.stop(syscall.SIGKILL) })
	}
	for _, s := range members {
		s.flags = append(s.flags, "--initial-cluster", strings.Join(peers, ","))
		s.start()
	}
	for _, s := range members {
		s.awaitHealth()
	}
	return members
}

func startServer(t *testing.T, flags ...string) *server { return startCluster(t, 1, "", flags...)[0] }

func (s *server) start() {
	s.process = exec.Command(program("quoin"), s.flags...)
	s.process.Stderr = os.Stderr
	s.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	equal(s.t, s.process.Start(), nil)
}

func (s *server) awaitHealth() {
	eventually(s.t, func() bool { return strings.Contains(s.page("/health"), `"health":"true"`) })
}

func (s *server) stop(signal syscall.Signal) {
	s.process.Process.Signal(signal)
	s.process.Wait()
}

// pause returns when all threads of the process have stopped.
func (s *server) pause() {
	s.process.Process.Signal(syscall.SIGSTOP)
	must(syscall.Wait4(s.process.Process.Pid, nil, syscall.WUNTRACED, nil))
}

func (s *server) resume() { s.process.Process.Signal(syscall.SIGCONT) }

func (s *server) page(path string) string {
	response, err := http.Get("http://" + s.address + path)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return string(text)
}

// metric returns the sum of the series whose beginning matches a pattern.
func (s *server) metric(pattern string) (sum int) {
	for _, match := range regexp.MustCompile(`(?m)^`+pattern+`.* (\d+)$`).FindAllStringSubmatch(s.page("/metrics"), -1) {
		sum += must(strconv.Atoi(match[1]))
	}
	return sum
}

// grpcMessages counts the requests that the client should have sent over the native protocol.
func (s *server) grpcMessages() int {
	return s.metric(`grpc_server_msg_received_total.*etcdserverpb\.(?:KV|Watch|Lease)"`)
}

func configOf(members ...*server) clientv3.Config {
	config := clientv3.Config{Logger: zap.NewNop()}
	for _, s := range members {
		config.Endpoints = append(config.Endpoints, s.address)
	}
	return config
}

func connect(t *testing.T, config clientv3.Config, protocol quoin.Protocol) *clientv3.Client {
	t.Helper()
	client := must(quoin.New(config))
	t.Cleanup(func() { client.Close() })
	eventually(t, func() bool { return quoin.ProtocolOf(client) == protocol })
	return client
}

func enableAuth(t *testing.T, ctx context.Context, s *server, config clientv3.Config) clientv3.Config {
	client := connect(t, configOf(s), quoin.Native)
	must(client.UserAdd(ctx, "root", "secret"))
	must(client.RoleAdd(ctx, "root"))
	must(client.UserGrantRole(ctx, "root", "root"))
	must(client.AuthEnable(ctx))
	config.Username, config.Password = "root", "secret"
	return config
}
