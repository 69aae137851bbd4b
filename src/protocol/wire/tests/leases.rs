//! Messages about leases: samples, random messages, and their encoding by rkyv.

use proptest::prelude::*;

use super::samples::slice;
use crate::api::{
    GrantedLease, LeaseCheckpointRequest, LeaseExpireRequest, LeaseGrantRequest,
    LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, LeasesResponse, Request, Response,
};
use crate::wire::archive::{
    Granted, Header, Key, LeaseCheckpoint, LeaseExpire, LeaseGrant, LeaseId, LeaseTimeToLive,
    LeaseTimeToLiveResult, LeaseTtlResult, LeasesResult, Remaining, Reply,
};

pub fn requests() -> Vec<Request<'static>> {
    let lease = |id| GrantedLease {
        id,
        granted_at: 0x0102_0304_0506_0708,
    };
    vec![
        Request::LeaseGrant(LeaseGrantRequest { ttl: 60, id: -7 }),
        Request::LeaseRevoke(LeaseRevokeRequest { id: i64::MAX }),
        Request::LeaseKeepAlive(LeaseKeepAliveRequest { id: 7 }),
        Request::LeaseTimeToLive(LeaseTimeToLiveRequest {
            id: 7,
            keys: true,
            limit: 100,
            after: b"key",
        }),
        Request::LeaseTimeToLive(LeaseTimeToLiveRequest::default()),
        Request::Leases,
        Request::LeaseExpire(LeaseExpireRequest {
            leases: vec![lease(1), lease(-2)],
        }),
        Request::LeaseExpire(LeaseExpireRequest::default()),
        Request::LeaseCheckpoint(LeaseCheckpointRequest {
            leases: vec![(lease(1), 30), (lease(2), 0)],
        }),
    ]
}

pub fn responses() -> Vec<Response> {
    vec![
        Response::LeaseGrant(LeaseGrantResponse { id: 7, ttl: 60 }),
        Response::LeaseRevoke,
        Response::LeaseKeepAlive(LeaseKeepAliveResponse { id: 7, ttl: 60 }),
        Response::LeaseTimeToLive(LeaseTimeToLiveResponse {
            id: 7,
            ttl: 59,
            granted_ttl: 60,
            keys: vec![b"a".to_vec(), b"bcd".to_vec(), vec![]],
            more: true,
        }),
        Response::LeaseTimeToLive(LeaseTimeToLiveResponse::default()),
        Response::Leases(LeasesResponse { ids: vec![3, -1] }),
        Response::Leases(LeasesResponse::default()),
    ]
}

/// Returns the body as rkyv encodes it.
pub fn rkyv_request(request: &Request<'_>) -> Vec<u8> {
    match request {
        Request::LeaseGrant(LeaseGrantRequest { ttl, id }) => {
            to_bytes!(LeaseGrant { ttl: *ttl, id: *id })
        }
        Request::LeaseRevoke(LeaseRevokeRequest { id })
        | Request::LeaseKeepAlive(LeaseKeepAliveRequest { id }) => to_bytes!(LeaseId { id: *id }),
        Request::LeaseTimeToLive(ask) => to_bytes!(LeaseTimeToLive {
            after: ask.after.to_vec(),
            id: ask.id,
            limit: ask.limit,
            options: u8::from(ask.keys),
        }),
        Request::Leases => vec![],
        Request::LeaseExpire(expire) => {
            let leases = expire.leases.iter().map(|lease| Granted {
                id: lease.id,
                granted_at: lease.granted_at,
            });
            to_bytes!(LeaseExpire {
                leases: leases.collect()
            })
        }
        Request::LeaseCheckpoint(checkpoint) => {
            let leases = checkpoint.leases.iter().map(|(lease, left)| Remaining {
                id: lease.id,
                granted_at: lease.granted_at,
                remaining: *left,
            });
            to_bytes!(LeaseCheckpoint {
                leases: leases.collect()
            })
        }
        other => panic!("{other:?} is not about leases"),
    }
}

/// Returns the body as rkyv encodes it.
pub fn rkyv_response(header: Header, response: &Response) -> Vec<u8> {
    match response {
        Response::LeaseGrant(LeaseGrantResponse { id, ttl })
        | Response::LeaseKeepAlive(LeaseKeepAliveResponse { id, ttl }) => {
            let result = LeaseTtlResult { id: *id, ttl: *ttl };
            to_bytes!(Reply { header, result })
        }
        Response::LeaseRevoke => to_bytes!(header),
        Response::LeaseTimeToLive(answer) => {
            let keys = answer.keys.iter().map(|key| Key { key: key.clone() });
            let result = LeaseTimeToLiveResult {
                keys: keys.collect(),
                id: answer.id,
                ttl: answer.ttl,
                granted_ttl: answer.granted_ttl,
                more: u8::from(answer.more),
            };
            to_bytes!(Reply { header, result })
        }
        Response::Leases(leases) => {
            let ids = leases.ids.clone();
            let result = LeasesResult { ids };
            to_bytes!(Reply { header, result })
        }
        other => panic!("{other:?} is not about leases"),
    }
}

pub fn any_request() -> impl Strategy<Value = Request<'static>> {
    let lease = || {
        let numbers = any::<(i64, u64)>();
        numbers.prop_map(|(id, granted_at)| GrantedLease { id, granted_at })
    };
    prop_oneof![
        any::<(i64, i64)>()
            .prop_map(|(ttl, id)| Request::LeaseGrant(LeaseGrantRequest { ttl, id })),
        any::<i64>().prop_map(|id| Request::LeaseRevoke(LeaseRevokeRequest { id })),
        any::<i64>().prop_map(|id| Request::LeaseKeepAlive(LeaseKeepAliveRequest { id })),
        (any::<i64>(), any::<bool>(), any::<i64>(), slice()).prop_map(
            |(id, keys, limit, after)| {
                Request::LeaseTimeToLive(LeaseTimeToLiveRequest {
                    id,
                    keys,
                    limit,
                    after,
                })
            }
        ),
        Just(Request::Leases),
        prop::collection::vec(lease(), 0..5)
            .prop_map(|leases| Request::LeaseExpire(LeaseExpireRequest { leases })),
        prop::collection::vec((lease(), any::<i64>()), 0..5)
            .prop_map(|leases| Request::LeaseCheckpoint(LeaseCheckpointRequest { leases })),
    ]
}

pub fn any_response() -> impl Strategy<Value = Response> {
    let bytes = prop::collection::vec(any::<u8>(), 0..20);
    let keys = prop::collection::vec(bytes, 0..5);
    let time = (any::<[i64; 3]>(), keys, any::<bool>()).prop_map(|(numbers, keys, more)| {
        Response::LeaseTimeToLive(LeaseTimeToLiveResponse {
            id: numbers[0],
            ttl: numbers[1],
            granted_ttl: numbers[2],
            keys,
            more,
        })
    });
    prop_oneof![
        any::<(i64, i64)>()
            .prop_map(|(id, ttl)| Response::LeaseGrant(LeaseGrantResponse { id, ttl })),
        Just(Response::LeaseRevoke),
        any::<(i64, i64)>()
            .prop_map(|(id, ttl)| Response::LeaseKeepAlive(LeaseKeepAliveResponse { id, ttl })),
        time,
        prop::collection::vec(any::<i64>(), 0..9)
            .prop_map(|ids| Response::Leases(LeasesResponse { ids })),
    ]
}
