package main

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

type renewalStream struct {
	streamPair
}

func (c *comparison) useRenewalStream() {
	if len(c.renewalStreams) < 3 {
		pair := c.open("/etcdserverpb.Lease/LeaseKeepAlive", &pb.LeaseKeepAliveResponse{}, c.randomLogin())
		c.renewalStreams = append(c.renewalStreams, &renewalStream{pair})
	}
	stream := pick(c, c.renewalStreams...)
	// The responses to requests in a row must keep their order, also for a lease that does not exist.
	count, isHalfClosed := pick(c, 0, 1, 1, 1, 3), c.oneIn(6)
	for range count {
		stream.send(&pb.LeaseKeepAliveRequest{ID: int64(c.random.Intn(1 + leaseCount))})
	}
	due := count
	if isHalfClosed {
		stream.halfClose()
		due++
	}
	for number := range due {
		if !c.compareRenewal(stream, number+1 < count) {
			stream.cancel()
			c.renewalStreams = without(c.renewalStreams, stream)
			return
		}
	}
}

// compareRenewal compares the next messages, and returns whether the stream goes on on both servers.
// hasLater says whether further requests were sent.
func (c *comparison) compareRenewal(stream *renewalStream, hasLater bool) bool {
	ofEtcd, ofQuoin := stream.etcd.take(anyMessage), stream.quoin.take(anyMessage)
	switch login := stream.login; {
	case areEqual(ofEtcd, ofQuoin):
		return !isStatus(ofEtcd)
	case c.hasOldJWT(login) && c.hasPasswordSet(login) && says(ofQuoin, rpctypes.ErrGRPCAuthOldRevision):
		oldJWTAfterPassword.met()
	case c.hasOldJWT(login) && says(ofEtcd, rpctypes.ErrGRPCAuthOldRevision):
		oldJWT.met()
	case isAuthError(ofEtcd) && !isStatus(ofQuoin) && hasLater && areEqual(ofEtcd, stream.quoin.take(isStatus)):
		renewalsAfterRefusal.met()
	default:
		stream.differ(describe(ofEtcd), describe(ofQuoin))
	}
	return false
}
