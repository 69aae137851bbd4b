//! Requests and responses of the Lock and Election services (`v3lock.proto`, `v3election.proto`).

use super::method::Method;
use super::pb::{Fields, Malformed, put_bytes, put_i64, put_message};
use super::request::DecodeError;
use super::response::{put_kv, put_response};
use super::status::{Code, Status};
use quoin_protocol::api::{AuthError, Error, Header, KeyValue};

/// A request of the Lock or Election service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ElectionRequest<'a> {
    /// Acquires a lock; waits until it is free.
    Lock {
        /// The name of the lock.
        name: &'a [u8],
        /// The lease that holds the lock; 0 means that the server grants one.
        lease: i64,
    },
    /// Releases a lock.
    Unlock {
        /// The key in the response to [`ElectionRequest::Lock`].
        key: &'a [u8],
    },
    /// Joins an election; waits until the caller is the leader.
    Campaign {
        /// The name of the election.
        name: &'a [u8],
        /// The lease that holds the leadership; 0 means that the server grants one.
        lease: i64,
        /// The value that the leader proclaims.
        value: &'a [u8],
    },
    /// Changes the value that the leader proclaims.
    Proclaim {
        /// The leader.
        leader: LeaderKey<'a>,
        /// The new value.
        value: &'a [u8],
    },
    /// Returns the current leader.
    Leader {
        /// The name of the election.
        name: &'a [u8],
    },
    /// Streams the current leader, and every later leader and proclaimed value.
    Observe {
        /// The name of the election.
        name: &'a [u8],
    },
    /// Gives up the leadership, or the candidacy.
    Resign {
        /// The leader or candidate.
        leader: LeaderKey<'a>,
    },
}

/// Identifies a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaderKey<'a> {
    /// The name of the election.
    pub name: &'a [u8],
    /// The leader's key.
    pub key: &'a [u8],
    /// The key's creation revision.
    pub rev: i64,
    /// The lease that the key is attached to.
    pub lease: i64,
}

/// Decodes a request of the Lock or Election service; `None` for methods of other services.
pub fn decode_election(
    method: Method,
    message: &[u8],
) -> Result<Option<ElectionRequest<'_>>, Status> {
    if !is_election(method) {
        return Ok(None);
    }
    let unreadable = |malformed| DecodeError::Malformed(malformed).on(method);
    let parts = parts(message).map_err(unreadable)?;
    let leader = || match parts.leader {
        Some(leader) => leader_key(leader).map_err(unreadable),
        None => Err(Status::new(
            Code::Unknown,
            "\"leader\" field must be provided",
        )),
    };
    let Parts {
        first,
        second,
        lease,
        third,
        ..
    } = parts;
    Ok(Some(match method {
        Method::Lock => ElectionRequest::Lock { name: first, lease },
        Method::Unlock => ElectionRequest::Unlock { key: first },
        Method::Campaign => ElectionRequest::Campaign {
            name: first,
            lease,
            value: third,
        },
        Method::Proclaim => ElectionRequest::Proclaim {
            leader: leader()?,
            value: second,
        },
        Method::Leader => ElectionRequest::Leader { name: first },
        Method::Observe => ElectionRequest::Observe { name: first },
        _ => ElectionRequest::Resign { leader: leader()? },
    }))
}

/// Whether a method belongs to the Lock or Election service.
pub fn is_election(method: Method) -> bool {
    matches!(
        method,
        Method::Lock
            | Method::Unlock
            | Method::Campaign
            | Method::Proclaim
            | Method::Leader
            | Method::Observe
            | Method::Resign
    )
}

/// Fields 1 to 3 of a request. Their types differ between requests, so each field is decoded as
/// every type that it may have.
#[derive(Default)]
struct Parts<'a> {
    first: &'a [u8],
    /// Field 1, in messages where it contains a leader.
    leader: Option<&'a [u8]>,
    second: &'a [u8],
    lease: i64,
    third: &'a [u8],
}

fn parts(message: &[u8]) -> Result<Parts<'_>, Malformed> {
    let mut parts = Parts::default();
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        match number {
            1 => {
                value.set_bytes(&mut parts.first);
                parts.leader = value.bytes().or(parts.leader);
            }
            2 => {
                value.set_i64(&mut parts.lease);
                value.set_bytes(&mut parts.second);
            }
            3 => value.set_bytes(&mut parts.third),
            _ => {}
        }
    }
    Ok(parts)
}

fn leader_key(message: &[u8]) -> Result<LeaderKey<'_>, Malformed> {
    let mut leader = LeaderKey::default();
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        match number {
            1 => value.set_bytes(&mut leader.name),
            2 => value.set_bytes(&mut leader.key),
            3 => value.set_i64(&mut leader.rev),
            4 => value.set_i64(&mut leader.lease),
            _ => {}
        }
    }
    Ok(leader)
}

/// Returns an error as etcd's lock and election services report it: with its text, but with the
/// code `Unknown`. In etcd these services are clients of the store, and the code is lost on the
/// way.
pub fn election_status(error: Error) -> Status {
    Status::new(Code::Unknown, error.message())
}

/// Like [`election_status`], for a call that is refused for its user.
pub fn election_denial(error: AuthError) -> Status {
    Status::new(Code::Unknown, error.message())
}

/// Completes the key of a lock or a candidate. As in etcd, it ends with the lease in hexadecimal, and
/// Go writes a negative number with a minus sign.
pub fn append_lease(key: &mut Vec<u8>, lease: i64) {
    let sign = if lease < 0 { "-" } else { "" };
    key.extend_from_slice(format!("{sign}{:x}", lease.unsigned_abs()).as_bytes());
}

/// Another client leads.
pub fn not_leader() -> Status {
    Status::new(Code::Unknown, "election: not leader")
}

/// There is no leader.
pub fn no_leader() -> Status {
    Status::new(Code::Unknown, "election: no leader")
}

/// The lease expired before the lock was free.
pub fn session_expired() -> Status {
    Status::new(Code::Unknown, "mutex: session is expired")
}

/// Appends the response that a lock is held, with its key.
pub fn encode_lock_response(header: &Header, key: &[u8], out: &mut Vec<u8>) {
    put_response(out, Some(header), |out| put_bytes(out, 2, key));
}

/// Appends the response that an election is won, with the leader.
pub fn encode_campaign_response(header: &Header, leader: &LeaderKey<'_>, out: &mut Vec<u8>) {
    put_response(out, Some(header), |out| {
        put_message(out, 2, |out| {
            put_bytes(out, 1, leader.name);
            put_bytes(out, 2, leader.key);
            put_i64(out, 3, leader.rev);
            put_i64(out, 4, leader.lease);
        });
    });
}

/// Appends the response with the current leader.
pub fn encode_leader_response(header: &Header, kv: &KeyValue<'_>, out: &mut Vec<u8>) {
    put_response(out, Some(header), |out| put_kv(out, 2, kv));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{SHORT_HEADER as HEADER, SHORT_HEADER_BYTES, written};

    #[test]
    fn requests_are_read() {
        let lock = b"\x0a\x01n\x10\x07";
        let read = |method, message| decode_election(method, message).unwrap().unwrap();
        let expected = ElectionRequest::Lock {
            name: b"n",
            lease: 7,
        };
        assert_eq!(read(Method::Lock, lock), expected);
        let campaign = b"\x0a\x01n\x10\x07\x1a\x01v";
        let expected = ElectionRequest::Campaign {
            name: b"n",
            lease: 7,
            value: b"v",
        };
        assert_eq!(read(Method::Campaign, campaign), expected);
        let proclaim = b"\x0a\x0a\x0a\x01n\x12\x01k\x18\x05\x20\x07\x12\x01v";
        let leader = LeaderKey {
            name: b"n",
            key: b"k",
            rev: 5,
            lease: 7,
        };
        let expected = ElectionRequest::Proclaim {
            leader,
            value: b"v",
        };
        assert_eq!(read(Method::Proclaim, proclaim), expected);
        let resign = &proclaim[..12];
        assert_eq!(
            read(Method::Resign, resign),
            ElectionRequest::Resign { leader }
        );
        assert_eq!(decode_election(Method::Put, lock), Ok(None));
        let missing = decode_election(Method::Resign, b"").unwrap_err();
        assert_eq!(missing.message, "\"leader\" field must be provided");
        let broken = decode_election(Method::Proclaim, b"\x0a\x01\x0a").unwrap_err();
        assert_eq!(broken.code, Code::Internal);
    }

    #[test]
    fn answers_have_the_numbers_of_etcd() {
        let locked = written(|out| encode_lock_response(&HEADER, b"key", out));
        assert_eq!(locked, [SHORT_HEADER_BYTES, b"\x12\x03key"].concat());
        let leader = LeaderKey {
            name: b"n",
            key: b"k",
            rev: 5,
            lease: 7,
        };
        let won = written(|out| encode_campaign_response(&HEADER, &leader, out));
        let fields = b"\x12\x0a\x0a\x01n\x12\x01k\x18\x05\x20\x07";
        assert_eq!(won, [SHORT_HEADER_BYTES, fields].concat());
        let kv = KeyValue {
            key: b"k",
            value: b"v",
            ..KeyValue::default()
        };
        let leads = written(|out| encode_leader_response(&HEADER, &kv, out));
        let fields = b"\x12\x06\x0a\x01k\x2a\x01v";
        assert_eq!(leads, [SHORT_HEADER_BYTES, fields].concat());
    }
}
