package native

import (
	"context"
	"reflect"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/stats"
)

// settings are the dial options of a client, as they apply to native connections. Dial options are
// opaque, so their effect is read from the private fields of gRPC's connection.
type settings struct {
	cc *grpc.ClientConn
	// gRPC's structs dialOptions and ConnectOptions.
	dial, connect   reflect.Value
	isKeptConnected sync.Once

	dialer         dialer
	keepalive      keepalive.ClientParameters
	handlers       []stats.Handler
	connectTimeout time.Duration
	reconnectPause func(failures int) time.Duration
}

func settingsOf(config clientv3.Config, cc *grpc.ClientConn) *settings {
	s := &settings{cc: cc, dial: field(reflect.ValueOf(cc), "dopts"), dialer: newDialer(config), connectTimeout: 5 * time.Second}
	s.connect = field(s.dial, "copts")
	s.keepalive, _ = valueOf(field(s.connect, "KeepaliveParams")).(keepalive.ClientParameters)
	if s.keepalive.Timeout == 0 {
		s.keepalive.Timeout = 20 * time.Second // gRPC's default
	}
	s.handlers, _ = valueOf(field(s.connect, "StatsHandlers")).([]stats.Handler)
	if only, ok := valueOf(field(s.connect, "StatsHandler")).(stats.Handler); ok {
		s.handlers = []stats.Handler{only}
	}
	if least, _ := valueOf(field(s.dial, "minConnectTimeout")).(func() time.Duration); least != nil && least() > s.connectTimeout {
		s.connectTimeout = least()
	}
	s.reconnectPause = func(failures int) time.Duration { return pauseAfter(failures, outagePauseMax) }
	if strategy, ok := valueOf(field(s.dial, "bs")).(interface{ Backoff(int) time.Duration }); ok {
		if chosen := field(reflect.ValueOf(strategy), "Config"); chosen.IsValid() && chosen.Interface() != backoff.DefaultConfig {
			s.reconnectPause = strategy.Backoff
		}
	}
	return s
}

// unsupported returns the name of a setting that only gRPC can honour, or "" if there is none.
func (s *settings) unsupported(hasAccount bool) string {
	if s.connect.Kind() != reflect.Struct {
		return "options of an unknown version of gRPC"
	}
	for _, options := range []reflect.Value{s.dial, s.connect} {
		for i := 0; i < options.NumField(); i++ {
			if name := options.Type().Field(i).Name; !s.allows(name, options.Field(i), hasAccount) {
				return name
			}
		}
	}
	return ""
}

// allows judges one field. The names are those of all versions of gRPC from 1.38 on.
func (s *settings) allows(name string, value reflect.Value, hasAccount bool) bool {
	switch name {
	case "copts", "KeepaliveParams", "StatsHandler", "StatsHandlers", "bs", "minConnectTimeout", "insecure":
		// Native connections follow these.
	case "unaryInt", "streamInt", "chainUnaryInts", "chainStreamInts", "block", "returnLastError", "timeout", "FailOnNonTempDialError":
		// These act before a call reaches the transport, or within clientv3.New.
	case "UserAgent", "InitialWindowSize", "InitialConnWindowSize", "StaticWindowSize", "MaxHeaderListSize",
		"WriteBufferSize", "ReadBufferSize", "SharedWriteBuffer", "BufferPool", "recvBufferPool",
		"channelzParent", "channelzParentID", "ChannelzParent", "ChannelzParentID":
		// These tune or label HTTP/2, and change no result.
	case "resolvers", "defaultScheme", "disableRetry", "maxCallAttempts", "disableHealthCheck", "healthCheckFunc":
		// clientv3's own resolver comes first, and asks for neither retries nor health checks.
	case "useProxy", "UseProxy", "enableLocalDNSResolution":
		// The dialer leaves each address with a proxy to gRPC.
	case "TransportCredentials":
		return s.dialer.adopt(value)
	case "PerRPCCredentials":
		return value.Len() == 0 || value.Len() == 1 && hasAccount
	case "callOptions":
		defaults, isRead := valueOf(value).([]grpc.CallOption)
		_, ok := optionsOf(context.Background(), defaults)
		return isRead && ok
	case "idleTimeout":
		return value.IsZero() || valueOf(value) == 30*time.Minute // gRPC's default
	default:
		return value.IsZero()
	}
	return true
}

// keepGRPCConnected makes gRPC connect and never become idle, as if a call were always under way.
// Programs read its state as that of the client.
func (s *settings) keepGRPCConnected() {
	s.isKeptConnected.Do(func() {
		switch idleness := valueOf(field(reflect.ValueOf(s.cc), "idlenessMgr")).(type) {
		case interface{ OnCallBegin() }:
			idleness.OnCallBegin()
		case interface{ OnCallBegin() error }:
			_ = idleness.OnCallBegin() // It fails only if the client is closed.
		}
	})
}

// awaitGRPC waits while gRPC connects, so that its state is Ready after the first successful call.
func (s *settings) awaitGRPC(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, searchWaitMax/2)
	defer cancel()
	for state := s.cc.GetState(); state <= connectivity.Connecting && s.cc.WaitForStateChange(ctx, state); {
		state = s.cc.GetState()
	}
}
