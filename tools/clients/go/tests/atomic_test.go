package tests

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quoin"
)

// failsWith checks the code of an error, and a part of its text.
func failsWith(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if status.Code(err) != code || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want %v with %q", err, code, text)
	}
}

func countKeys(ctx context.Context, client *clientv3.Client, prefix string) int64 {
	return must(client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())).Count
}

func TestAnAddReturnsItsSumOrTheBoundThatRefuses(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	client := connect(t, configOf(s), quoin.Native)
	do := func(op quoin.Op) (*quoin.Response, error) { return quoin.Do(ctx, client, op) }
	lease := must(client.Grant(ctx, 600)).ID
	equal(t, must(do(quoin.Add{Key: "n", Delta: 5, Lease: lease})).Sum, 5)
	equal(t, must(do(quoin.Add{Key: "n", Delta: -5, Floor: new(int64(0))})).Sum, 0)
	equal[error](t, errorOf(do(quoin.Add{Key: "n", Delta: -1, Floor: new(int64(0))})), &quoin.OutOfBoundsError{Key: "n"})
	equal(t, must(do(quoin.Add{Key: "n", Delta: 7})).Sum, 7)
	nested := quoin.Txn{Then: []quoin.Op{quoin.Add{Key: "n", Delta: 1, Ceiling: new(int64(7))}}}
	equal[error](t, errorOf(do(quoin.Txn{Then: []quoin.Op{quoin.EtcdOp(clientv3.OpPut("k", "")), nested}})),
		&quoin.OutOfBoundsError{Key: "n", Value: 7, AboveCeiling: true})
	equal(t, countKeys(ctx, client, "k"), 0)
	stored := must(client.Get(ctx, "n")).Kvs[0]
	equal(t, string(stored.Value), "7")
	equal(t, stored.Lease, int64(lease))
	equal(t, s.grpcMessages(), 0)
}

func TestATransactionMixesAtomicOperationsWithThoseOfEtcd(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	first := must(quoin.Do(ctx, client, quoin.Append{Prefix: "q/", Suffix: "-a", Value: "first"}))
	before := first.Header.Revision
	equal(t, first.Key, fmt.Sprintf("q/%016x-a", before))
	lease := must(client.Grant(ctx, 600)).ID
	txn := quoin.Txn{
		If: []clientv3.Cmp{clientv3.Compare(clientv3.Version("k"), "=", 0)},
		Then: []quoin.Op{
			quoin.EtcdOp(clientv3.OpGet(first.Key)),
			quoin.Claim{Items: "q/", Marks: "m/", Limit: 5, Lease: lease},
			quoin.Append{Prefix: "q/", Value: "second"},
			quoin.EtcdOp(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("k", "")}, nil)),
		},
		Else: []quoin.Op{quoin.DeletingClaim{Items: "q/", Marks: "m/", Limit: 5}, quoin.EtcdOp(clientv3.OpDelete("k"))},
	}
	marked := must(quoin.Do(ctx, client, txn))
	equal(t, marked.Succeeded, true)
	equal(t, string(marked.Responses[0].Get.Kvs[0].Value), "first")
	equal(t, marked.Responses[0].Get.Header.Revision, before)
	equal(t, len(marked.Responses[1].Items), 1)
	equal(t, marked.Responses[2].Key, fmt.Sprintf("q/%016x", before+1))
	equal(t, marked.Responses[3].Responses[0].Put.Header.Revision, before+1)
	equal(t, must(client.Get(ctx, "m/"+first.Key[2:])).Kvs[0].Lease, int64(lease))

	deleted := must(quoin.Do(ctx, client, txn))
	equal(t, deleted.Succeeded, false)
	equal(t, string(deleted.Responses[0].Items[0].Value), "second")
	equal(t, deleted.Responses[1].Delete.Deleted, 1)
	equal(t, countKeys(ctx, client, "q/"), 1)
}

func TestInvalidAtomicOperationsNameTheirCause(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	fail := func(op quoin.Op) error { return errorOf(quoin.Do(ctx, client, op)) }
	must(client.Put(ctx, "text", "ten"))
	must(client.Put(ctx, "n", "1"))
	failsWith(t, fail(quoin.Add{Key: "text"}), codes.FailedPrecondition, "not a decimal")
	failsWith(t, fail(quoin.Add{Key: "n", Delta: math.MaxInt64}), codes.OutOfRange, "overflow")
	failsWith(t, fail(quoin.Claim{Items: "q/", Marks: "m/", Limit: 1}), codes.InvalidArgument, "a lease")
	failsWith(t, fail(quoin.DeletingClaim{Items: "q/", Marks: "q/m/", Limit: 1}), codes.InvalidArgument, "overlap")
	equal(t, fail(quoin.Add{}), rpctypes.ErrEmptyKey)
	for _, bytes := range []int{1600 << 10, 4 << 20} {
		equal(t, fail(quoin.Append{Prefix: "q/", Value: strings.Repeat("v", bytes)}), rpctypes.ErrRequestTooLarge)
	}
	var deep quoin.Op = quoin.Add{Key: "n"}
	for range 129 {
		deep = quoin.Txn{Then: []quoin.Op{deep}}
	}
	failsWith(t, fail(deep), codes.InvalidArgument, "nested too deeply")
	client.Close()
	equal(t, clientv3.IsConnCanceled(fail(quoin.Add{Key: "n"})), true)
}

func TestAtomicOperationsFailWhereTheyWouldLoseAGuarantee(t *testing.T) {
	ctx, s := begin(t), startServer(t)
	etcd, old := startProxy(t, s), startProxy(t, s)
	etcd.onlyGRPC.Store(true)
	old.hidesAtomicOps.Store(true)
	usual, wrapped := must(clientv3.New(configOf(s))), connect(t, configOf(s), quoin.Native)
	defer usual.Close()
	wrapped.KV = namespace.NewKV(wrapped.KV, "app/")
	for cause, client := range map[string]*clientv3.Client{
		"the server is etcd": connect(t, etcd.config, quoin.GRPC), "0.11.0 or later": connect(t, old.config, quoin.Native),
		"quoin.New": usual, "namespace": wrapped,
	} {
		add := quoin.Add{Key: "n", Delta: 1}
		failsWith(t, errorOf(quoin.Do(ctx, client, add)), codes.FailedPrecondition, cause)
		failsWith(t, errorOf(quoin.Do(ctx, client, quoin.Txn{Then: []quoin.Op{add}})), codes.FailedPrecondition, cause)
		failsWith(t, errorOf(quoin.WaitForItem(ctx, client, "q/", "m/", 0)), codes.FailedPrecondition, cause)
		must(client.Put(ctx, "k", ""))
	}
	equal(t, countKeys(ctx, usual, "n"), 0)
}

func TestAtomicOperationsTakeEffectOnceIfTheirRepliesAreLost(t *testing.T) {
	ctx, p := begin(t), startProxy(t, startServer(t))
	client := connect(t, p.config, quoin.Native)
	lose := func(reply byte, op quoin.Op) (response *quoin.Response) {
		equal(t, p.loseReply(reply, func() {}, func() (err error) {
			response, err = quoin.Do(ctx, client, op)
			return err
		}), nil)
		return response
	}
	add := quoin.Add{Key: "n", Delta: 3}
	equal(t, lose(addReply, add).Sum, 3)
	equal(t, lose(txnReply, quoin.Txn{Then: []quoin.Op{add}}).Responses[0].Sum, 6)
	first := lose(appendReply, quoin.Append{Prefix: "q/"}).Key
	lose(appendReply, quoin.Append{Prefix: "q/"})
	equal(t, string(lose(claimReply, quoin.DeletingClaim{Items: "q/", Marks: "m/", Limit: 1}).Items[0].Key), first)
	equal(t, countKeys(ctx, client, "q/"), 1)
	equal(t, must(quoin.Do(ctx, client, quoin.Add{Key: "n"})).Sum, 6)
}

func TestInterceptorsAndStatsHandlersSeeAtomicOperations(t *testing.T) {
	ctx, s, handler := begin(t), startServer(t), &recorder{}
	var methods []string
	config := enableAuth(t, ctx, s, configOf(s))
	config.DialOptions = []grpc.DialOption{grpc.WithStatsHandler(handler), grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, request, response any, cc *grpc.ClientConn, next grpc.UnaryInvoker, options ...grpc.CallOption) error {
			if strings.HasPrefix(method, "/quoin.") {
				methods = append(methods, method)
			}
			return next(ctx, method, request, response, cc, options...)
		})}
	client := connect(t, config, quoin.Native)
	equal(t, must(quoin.Do(ctx, client, quoin.Add{Key: "n", Delta: 2})).Sum, 2)
	equal(t, must(quoin.WaitForItem(ctx, client, "q/", "m/", 0)), false)
	equal(t, methods, []string{"/quoin.Native/Do", "/quoin.Native/WaitForItem"})
	equal(t, strings.Contains(fmt.Sprint(handler.sorted()), "/quoin.Native/Do *stats.End OK"), true)
}

func TestAWaitEndsWithAnItemItsTimeOrItsContext(t *testing.T) {
	ctx, client := begin(t), connect(t, configOf(startServer(t)), quoin.Native)
	equal(t, must(quoin.WaitForItem(ctx, client, "q/", "m/", 20*time.Millisecond)), false)
	short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	equal(t, errorOf(quoin.WaitForItem(short, client, "q/", "m/", time.Hour)), context.DeadlineExceeded)
	ready := make(chan bool)
	go func() { ready <- must(quoin.WaitForItem(ctx, client, "q/", "m/", math.MaxInt64)) }()
	must(quoin.Do(ctx, client, quoin.Append{Prefix: "q/"}))
	equal(t, <-ready, true)
}

func TestMoreWaitsThanAConnectionTakesDelayNoWrite(t *testing.T) {
	const queues = 1500
	ctx, client := beginSlow(t), connect(t, configOf(startServer(t)), quoin.Native)
	var consumers sync.WaitGroup
	for i := range queues {
		consumers.Go(func() {
			if isReady, err := quoin.WaitForItem(ctx, client, fmt.Sprint("q/", i, "/"), "m/", time.Hour); !isReady {
				t.Errorf("queue %d: %v", i, err)
			}
		})
	}
	for i := range queues {
		must(quoin.Do(ctx, client, quoin.Append{Prefix: fmt.Sprint("q/", i, "/")}))
	}
	consumers.Wait()
}
