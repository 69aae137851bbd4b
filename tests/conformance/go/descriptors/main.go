// Command descriptors prints the protobuf descriptors of the services on etcd's client port, as a
// FileDescriptorSet in JSON. tests/conformance/descriptors.rs compares quoin's tables with them.
//
//	descriptors SET    also prints the files in SET, which `protoc --descriptor_set_out` has written
package main

import (
	"fmt"
	"log"
	"os"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// Importing these packages registers their files, and the files that those import.
var _ = []proto.Message{
	&etcdserverpb.RangeRequest{},
	&v3electionpb.CampaignRequest{},
	&v3lockpb.LockRequest{},
	&healthpb.HealthCheckRequest{},
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: descriptors SET")
	}
	encoded, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	set := &descriptorpb.FileDescriptorSet{}
	if err := proto.Unmarshal(encoded, set); err != nil {
		log.Fatal(err)
	}
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		set.File = append(set.File, protodesc.ToFileDescriptorProto(file))
		return true
	})
	text, err := protojson.Marshal(set)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(text))
}
