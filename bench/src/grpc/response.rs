//! Decodes the parts of responses that the loads check.

use std::borrow::Cow;

use http::HeaderValue;
use quoin_etcd::pb::{Malformed, bytes_of, elements_of, numbers_of};
use quoin_protocol::api::{Event, EventKind, KeyValue};

use super::error::GrpcError;
use crate::record::Failure;
use crate::stored_keys::ModRevisions;
use crate::workload::Op;

/// What the response to a request of a load must show.
#[derive(Debug)]
pub enum Expected {
    /// Any response means success.
    Anything,
    /// A read has found a key.
    Keys,
    /// The condition of a transaction has held.
    Commit,
    /// The same for the update of the key `number`, whose new revision is then recorded.
    Update {
        /// The known revisions of all keys.
        revisions: ModRevisions,
        /// The number of the key.
        number: u64,
    },
    /// This lease was renewed.
    Renewal {
        /// The id of the lease.
        id: i64,
    },
}

impl Expected {
    /// Returns what the response to `op` must show.
    pub fn of(op: &Op<'_>) -> Expected {
        match *op {
            Op::Put { .. } | Op::Delete { .. } | Op::Grant { .. } | Op::Add { .. } => {
                Expected::Anything
            }
            Op::Range { may_be_empty, .. } if may_be_empty => Expected::Anything,
            Op::Get { .. } | Op::Range { .. } => Expected::Keys,
            Op::Txn { .. } => Expected::Commit,
            Op::Update(update) => Expected::Update {
                revisions: update.revisions.clone(),
                number: update.number,
            },
            Op::KeepAlive { id } => Expected::Renewal { id },
        }
    }

    /// Returns the outcome of the request, and records the revision of an update.
    pub fn complete(self, response: &[u8]) -> Result<(), Failure> {
        match self {
            Expected::Keys if Range::decode(response)?.kvs.is_empty() => {
                Err("key not found".into())
            }
            Expected::Commit | Expected::Update { .. } if !has_succeeded(response)? => {
                Err("the condition did not hold".into())
            }
            Expected::Anything | Expected::Keys | Expected::Commit => Ok(()),
            Expected::Update { revisions, number } => {
                revisions.set(number, revision(response)?);
                Ok(())
            }
            Expected::Renewal { id } => match Lease::decode(response)? {
                lease if lease.id != id => Err("the response belongs to another lease".into()),
                lease if lease.ttl > 0 => Ok(()),
                _ => Err("the lease does not exist".into()),
            },
        }
    }
}

/// Returns the revision in the header of any response.
pub fn revision(response: &[u8]) -> Result<i64, GrpcError> {
    let [header] = bytes_of(response, [1])?;
    let [revision] = numbers_of(header, [3])?;
    Ok(revision)
}

/// Whether the condition of a transaction has held.
pub fn has_succeeded(response: &[u8]) -> Result<bool, GrpcError> {
    let [succeeded] = numbers_of(response, [2])?;
    Ok(succeeded != 0)
}

/// Returns the response to the only operation of a transaction, which is a read.
pub fn only_range(response: &[u8]) -> Result<Range<'_>, GrpcError> {
    let [op] = bytes_of(response, [3])?;
    let [range] = bytes_of(op, [1])?;
    Range::decode(range)
}

/// Returns the number of keys that a delete has removed.
pub fn deleted(response: &[u8]) -> Result<u64, GrpcError> {
    let [count] = numbers_of(response, [2])?;
    Ok(count.cast_unsigned())
}

/// Returns the number of events in a message on a stream of watches, without decoding them.
pub fn event_count(message: &[u8]) -> Result<usize, GrpcError> {
    Ok(elements_of(message, 11)?.len())
}

/// Returns the token of a login.
pub fn token(response: &[u8]) -> Result<HeaderValue, GrpcError> {
    let [token] = bytes_of(response, [2])?;
    HeaderValue::from_bytes(token).map_err(|_| Malformed("the token is not a valid header").into())
}

/// Returns the ids in a list of leases.
pub fn lease_ids(response: &[u8]) -> Result<Vec<i64>, GrpcError> {
    let leases = elements_of(response, 2)?.into_iter();
    leases.map(|lease| Ok(numbers_of(lease, [1])?[0])).collect()
}

/// The response to a grant or a renewal.
pub struct Lease {
    /// The id of the lease.
    pub id: i64,
    /// In seconds; not positive if the lease does not exist.
    pub ttl: i64,
}

impl Lease {
    /// Decodes the response.
    pub fn decode(response: &[u8]) -> Result<Lease, GrpcError> {
        let [id, ttl] = numbers_of(response, [2, 3])?;
        Ok(Lease { id, ttl })
    }
}

/// The response to a read.
pub struct Range<'a> {
    /// The pairs that were found.
    pub kvs: Vec<KeyValue<'a>>,
    /// Whether the limit has left keys out.
    pub more: bool,
    /// The number of keys in the range, regardless of the limit.
    pub count: i64,
}

impl Range<'_> {
    /// Decodes the response in place.
    pub fn decode(response: &[u8]) -> Result<Range<'_>, GrpcError> {
        let kvs = elements_of(response, 2)?.into_iter().map(key_value);
        let [more, count] = numbers_of(response, [3, 4])?;
        Ok(Range {
            kvs: kvs.collect::<Result<_, _>>()?,
            more: more != 0,
            count,
        })
    }
}

/// A message on a stream of watches.
pub struct Watch<'a> {
    /// The id of the watch on its stream.
    pub watch_id: i64,
    /// Whether it confirms a new watch.
    pub created: bool,
    /// Why the watch has ended, if it has.
    pub cancel_reason: Option<Cow<'a, str>>,
    /// The events, in the order of their revisions.
    pub events: Vec<Event<'a>>,
}

impl Watch<'_> {
    /// Decodes the message in place.
    pub fn decode(message: &[u8]) -> Result<Watch<'_>, GrpcError> {
        let [watch_id, created, canceled, compact_revision] = numbers_of(message, [2, 3, 4, 5])?;
        let cancel_reason = if compact_revision > 0 {
            Some("it fell behind a compaction".into())
        } else if canceled != 0 {
            let [reason] = bytes_of(message, [6])?;
            Some(String::from_utf8_lossy(reason))
        } else {
            None
        };
        let events = elements_of(message, 11)?.into_iter().map(event);
        Ok(Watch {
            watch_id,
            created: created != 0,
            cancel_reason,
            events: events.collect::<Result<_, _>>()?,
        })
    }
}

fn event(message: &[u8]) -> Result<Event<'_>, Malformed> {
    let kind = match numbers_of(message, [1])? {
        [0] => EventKind::Put,
        _ => EventKind::Delete,
    };
    let [kv, prev_kv] = bytes_of(message, [2, 3])?;
    let prev_kv = match prev_kv {
        [] => None,
        _ => Some(key_value(prev_kv)?),
    };
    Ok(Event {
        kind,
        kv: key_value(kv)?,
        prev_kv,
    })
}

fn key_value(message: &[u8]) -> Result<KeyValue<'_>, Malformed> {
    let [key, value] = bytes_of(message, [1, 5])?;
    let [create_revision, mod_revision, version, lease] = numbers_of(message, [2, 3, 4, 6])?;
    Ok(KeyValue {
        key,
        create_revision,
        mod_revision,
        version,
        value,
        lease,
    })
}
