// A receiver of OTLP, made of the packages of OpenTelemetry's collector. It listens at the address in
// its argument, and answers each line of its input with all spans so far, as a line of JSON.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"log"
	"net"
	"os"
	"sync"

	"go.opentelemetry.io/collector/pdata/ptrace/ptraceotlp"
	"google.golang.org/grpc"
)

type receiver struct {
	ptraceotlp.UnimplementedGRPCServer
	sync.Mutex
	spans []map[string]any
}

func (r *receiver) Export(_ context.Context, request ptraceotlp.ExportRequest) (ptraceotlp.ExportResponse, error) {
	r.Lock()
	defer r.Unlock()
	for _, resource := range request.Traces().ResourceSpans().All() {
		for _, scope := range resource.ScopeSpans().All() {
			for _, span := range scope.Spans().All() {
				r.spans = append(r.spans, map[string]any{
					"resource":   resource.Resource().Attributes().AsRaw(),
					"attributes": span.Attributes().AsRaw(),
					"trace":      span.TraceID().String(),
					"state":      span.TraceState().AsRaw(),
					"id":         span.SpanID().String(),
					"parent":     span.ParentSpanID().String(),
					"name":       span.Name(),
					"start":      uint64(span.StartTimestamp()),
					"end":        uint64(span.EndTimestamp()),
					"error":      span.Status().Message(),
				})
			}
		}
	}
	return ptraceotlp.NewExportResponse(), nil
}

func main() {
	listener, err := net.Listen("tcp", os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	server, r := grpc.NewServer(), &receiver{spans: []map[string]any{}}
	ptraceotlp.RegisterGRPCServer(server, r)
	go func() { log.Fatal(server.Serve(listener)) }()
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		r.Lock()
		if err := json.NewEncoder(os.Stdout).Encode(r.spans); err != nil {
			log.Fatal(err)
		}
		r.Unlock()
	}
}
