module quoin

// A later version here would raise the go line of each program that uses this module, and so change the
// program's GODEBUG defaults and the scope of its loop variables.
go 1.17

// These are the versions of clientv3 3.5.0, so that no program has to upgrade. Do not run `go mod
// tidy` here: it adds their old genproto, which conflicts with the one of newer programs. Within
// the repository, go.work supplies all dependencies.
require (
	go.etcd.io/etcd/api/v3 v3.5.0
	go.etcd.io/etcd/client/v3 v3.5.0
	google.golang.org/grpc v1.38.0
	google.golang.org/protobuf v1.26.0
)
