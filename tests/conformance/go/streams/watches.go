package main

import (
	"math"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

const (
	watchMethod = "/etcdserverpb.Watch/Watch"
	// The id in a refusal, and in the progress of a whole stream.
	noWatch = -1
)

type watchStream struct {
	streamPair
	// Whether the stream has the headers of etcd's gRPC proxy, and not those of clientv3.
	isProxy      bool
	isHalfClosed bool
	watches      []*watch
	// The watches that a compaction has cancelled, and the client has not.
	compactedIDs []int64
}

type watch struct {
	id      int64
	request *pb.WatchCreateRequest
	// The first revision that the watch has not received.
	next int64
	// Whether it begins in the past, and has received nothing yet.
	isCatchingUp bool
}

func creation(request *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}
}

func isCreated(message proto.Message) bool {
	return message.(*pb.WatchResponse).Created
}

func concerns(id int64) func(proto.Message) bool {
	return func(message proto.Message) bool {
		response := message.(*pb.WatchResponse)
		return response.WatchId == id && !response.Created
	}
}

func (c *comparison) useWatchStream() {
	if len(c.watchStreams) < 6 && (len(c.watchStreams) < 2 || c.oneIn(4)) {
		c.openWatchStream()
		return
	}
	stream := pick(c, c.watchStreams...)
	if stream.isHalfClosed {
		if c.oneIn(3) {
			c.closeWatchStream(stream)
		}
		return
	}
	// Otherwise the token could expire between the checks of the two servers.
	time.Sleep(time.Until(stream.login.expiry.Add(time.Second)))
	switch drawn := c.random.Intn(20); {
	case drawn < 10 && len(stream.watches) < 5:
		c.createWatch(stream, c.randomWatch())
	case drawn < 14:
		c.cancelWatch(stream)
	case drawn < 17:
		c.requestProgress(stream)
	case drawn < 18:
		stream.send(&pb.WatchRequest{})
		c.fence(stream)
	case drawn < 19:
		stream.halfClose()
		stream.isHalfClosed = true
	default:
		c.closeWatchStream(stream)
	}
}

func (c *comparison) openWatchStream() {
	login := c.randomLogin()
	if c.isEnabled && c.jwtKey != nil && c.oneIn(8) {
		login = c.expiringLogin()
	}
	stream := &watchStream{isProxy: c.oneIn(3)}
	headers := []string{rpctypes.MetadataClientAPIVersionKey, "3.7"}
	if stream.isProxy {
		headers = nil
	}
	stream.streamPair = c.open(watchMethod, &pb.WatchResponse{}, login, headers...)
	c.watchStreams = append(c.watchStreams, stream)
	c.createWatch(stream, c.randomWatch())
}

// watchWithEndedToken may add a watch to a stream whose user has got the same password again. Few streams last until
// the random steps do that.
func (c *comparison) watchWithEndedToken() {
	at := slices.IndexFunc(c.watchStreams, func(s *watchStream) bool {
		return !s.isHalfClosed && s.login.expiry.IsZero() && c.hasPasswordSet(s.login) && !c.hasNewPassword(s.login)
	})
	if at >= 0 && c.oneIn(2) {
		c.createWatch(c.watchStreams[at], c.randomWatch())
	}
}

func (c *comparison) closeWatchStream(stream *watchStream) {
	stream.cancel()
	c.watchStreams = without(c.watchStreams, stream)
}

func (c *comparison) randomWatch() *pb.WatchCreateRequest {
	request := &pb.WatchCreateRequest{PrevKv: c.oneIn(2), Fragment: c.oneIn(2), ProgressNotify: c.oneIn(4)}
	switch drawn := c.random.Intn(20); {
	case drawn < 5:
		request.Key = c.randomKey()
	case drawn < 17:
		prefix := pick(c, "a/", "b/")
		request.Key, request.RangeEnd = []byte(prefix), prefixEnd(prefix)
	case drawn < 19:
		request.Key, request.RangeEnd = pick(c, nil, []byte("a/3")), []byte{0}
	default:
		request.Key, request.RangeEnd = []byte("z"), []byte("a")
	}
	if c.oneIn(2) {
		recent, old := c.revision-int64(c.random.Intn(4)), c.revision-int64(c.random.Intn(40))
		request.StartRevision = pick(c, max(recent, 1), max(old, 1), max(old, 1), c.compacted, c.compacted-1, c.revision+1, c.revision+3, -1)
	}
	if c.oneIn(4) {
		request.WatchId = int64(1 + c.random.Intn(3))
	}
	if c.oneIn(5) {
		request.Filters = append(request.Filters, pick(c, pb.WatchCreateRequest_NOPUT, pb.WatchCreateRequest_NODELETE))
	}
	return request
}

// createWatch closes the stream if the servers have different watches afterwards.
func (c *comparison) createWatch(stream *watchStream, request *pb.WatchCreateRequest) {
	sent := time.Now()
	stream.send(creation(request))
	ofEtcd, ofQuoin := stream.etcd.take(isCreated), stream.quoin.take(isCreated)
	if expiry := stream.login.expiry; sent.Before(expiry) && time.Now().After(expiry) {
		note("the machine has stalled while the token expired")
		c.closeWatchStream(stream)
		return
	}
	if !areEqual(ofEtcd, ofQuoin) {
		c.differenceInCreation(stream, request, ofEtcd, ofQuoin).met()
		c.closeWatchStream(stream)
		return
	}
	created := ofEtcd.(*pb.WatchResponse)
	switch start := request.StartRevision; {
	case created.Canceled:
	case start > 0 && start < c.compacted:
		stream.expectEqual(concerns(created.WatchId))
		stream.compactedIDs = append(stream.compactedIDs, created.WatchId)
	case start == 0:
		stream.watches = append(stream.watches, &watch{id: created.WatchId, request: request, next: c.revision + 1})
	default:
		added := &watch{id: created.WatchId, request: request, next: start, isCatchingUp: start <= c.revision}
		stream.watches = append(stream.watches, added)
		c.compareEvents(stream, added)
		c.etcd.waitUntilSynced()
		c.quoin.waitUntilSynced()
	}
}

func (c *comparison) differenceInCreation(stream *watchStream, request *pb.WatchCreateRequest, ofEtcd, ofQuoin proto.Message) *difference {
	login := stream.login
	isInvalid := says(ofEtcd, rpctypes.ErrGRPCInvalidAuthToken)
	created, _ := ofQuoin.(*pb.WatchResponse)
	switch {
	case created != nil && slices.Contains(stream.compactedIDs, created.WatchId):
		return idAfterCompaction
	case request.StartRevision < 0 && c.isEnabled && isAuthError(ofQuoin):
		return permissionsFirst
	case c.hasOldJWT(login) && !c.hasNewPassword(login) && says(ofEtcd, rpctypes.ErrGRPCAuthOldRevision):
		return oldJWT
	case c.hasPasswordSet(login) && !c.hasNewPassword(login) && isInvalid:
		return samePassword
	case login.user == "" && says(ofEtcd, rpctypes.ErrGRPCUserEmpty) && isUnavailableForUser(ofQuoin):
		return lostPermission
	case stream.isProxy && created != nil && !created.Canceled && (isAuthError(ofEtcd) || request.StartRevision < 0):
		end, _ := stream.quoin.take(concerns(created.WatchId)).(*pb.WatchResponse)
		if end.GetCompactRevision() > 0 && isAuthError(end) {
			return deniedProxyWatch
		}
	}
	stream.differ(describe(ofEtcd), describe(ofQuoin))
	return nil
}

func isAuthError(message proto.Message) bool {
	all := []error{rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCPermissionDenied}
	return slices.ContainsFunc(all, func(err error) bool { return says(message, err) })
}

func isUnavailableForUser(message proto.Message) bool {
	status, _ := message.(*statuspb.Status)
	return status.GetCode() == int32(codes.Unavailable) && isAuthError(message)
}

// fence waits until both servers have handled the earlier requests of a stream, which may have no response.
func (c *comparison) fence(stream *watchStream) {
	c.createWatch(stream, &pb.WatchCreateRequest{Key: []byte("z"), RangeEnd: []byte("z")})
}

func (c *comparison) cancelWatch(stream *watchStream) {
	ids := append([]int64{77}, stream.compactedIDs...)
	for _, watch := range stream.watches {
		ids = append(ids, watch.id)
	}
	id := pick(c, ids...)
	stream.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
	if at := slices.IndexFunc(stream.watches, func(w *watch) bool { return w.id == id }); at >= 0 {
		stream.watches = slices.Delete(stream.watches, at, at+1)
		stream.expectEqual(concerns(id))
		return
	}
	if slices.Contains(stream.compactedIDs, id) {
		stream.compactedIDs = without(stream.compactedIDs, id)
		stream.etcd.take(concerns(id))
		idAfterCompaction.met()
	}
	c.fence(stream)
}

func (c *comparison) requestProgress(stream *watchStream) {
	stream.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
	beginsInFuture := func(w *watch) bool { return w.request.StartRevision > c.revision }
	switch {
	case len(stream.watches) == 0 || slices.ContainsFunc(stream.watches, beginsInFuture):
		c.fence(stream)
	case len(stream.compactedIDs) == 0:
		stream.expectEqual(concerns(noWatch))
	default:
		expected := &pb.WatchResponse{Header: normalizedHeader(c.revision), WatchId: noWatch}
		if progress := stream.quoin.take(concerns(noWatch)); !areEqual(expected, progress) {
			stream.differ("nothing", describe(progress))
		}
		progressAfterCompaction.met()
		c.fence(stream)
	}
}

// endUnauthorizedWatches checks how quoin ends the watches whose users have lost the permission. On etcd they go on.
func (c *comparison) endUnauthorizedWatches(isRevocation bool) {
	for _, stream := range c.watchStreams {
		// The watches of a proxy may be those of any user.
		endsAll := stream.isProxy && isRevocation
		isPermitted := func(w *watch) bool { return !endsAll && c.mayUse(stream.login, w.request.Key) }
		unauthorized := slices.DeleteFunc(slices.Clone(stream.watches), isPermitted)
		if len(unauthorized) == 0 {
			continue
		}
		if stream.isProxy {
			for _, watch := range unauthorized {
				c.expectCompactedForUser(stream, watch)
			}
		} else if end := stream.quoin.take(func(m proto.Message) bool { return !c.isProgress(m) }); !isUnavailableForUser(end) {
			stream.differ("nothing", describe(end))
		}
		stream.etcd.expectSilence()
		lostPermission.met()
		c.closeWatchStream(stream)
	}
}

func (c *comparison) isProgress(message proto.Message) bool {
	id := message.(*pb.WatchResponse).WatchId
	return proto.Equal(message, &pb.WatchResponse{Header: normalizedHeader(c.revision), WatchId: id})
}

func (c *comparison) expectCompactedForUser(stream *watchStream, watch *watch) {
	end := stream.quoin.take(func(m proto.Message) bool { return concerns(watch.id)(m) && !c.isProgress(m) })
	response, _ := end.(*pb.WatchResponse)
	expected := &pb.WatchResponse{
		Header:          normalizedHeader(math.MaxInt64 - 1),
		WatchId:         watch.id,
		Canceled:        true,
		CompactRevision: watch.next,
		CancelReason:    response.GetCancelReason(),
	}
	if !areEqual(expected, end) || !isAuthError(end) {
		stream.differ("nothing", describe(end))
	}
}
