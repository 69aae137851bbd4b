//! Views of replies that borrow from the frame.

use rkyv::rend::unaligned::i64_ule;
use rkyv::vec::ArchivedVec;

use super::Malformed;
use super::archive::{ArchivedEvent, ArchivedKv};
use super::layout::{EVENT_DELETE, EVENT_PUT};
use super::validator::Validator;
use crate::api::{
    AddResponse, AlarmResponse, AppendResponse, ClaimResponse, ClaimWaitResponse,
    DeleteRangeResponse, Error, Event, EventKind, KeyValue, LeaseGrantResponse,
    LeaseKeepAliveResponse, LeaseTimeToLiveResponse, LeasesResponse, OutOfBoundsResponse,
    OwnedEvent, OwnedKeyValue, PutResponse, RangeResponse, Response, TxnResponse, WatchResponse,
};

/// A reply, decoded in place.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Reply<'a> {
    /// The reply to a range.
    Range {
        /// The pairs, in the requested order.
        kvs: Kvs<'a>,
        /// Whether there are more keys than the limit allowed.
        more: bool,
        /// The number of existing keys in the range.
        count: i64,
    },
    /// The reply to a put.
    Put {
        /// The pair before the put, if requested and if there was one.
        prev_kv: Option<KeyValue<'a>>,
    },
    /// The reply to a delete.
    DeleteRange {
        /// The number of deleted keys.
        deleted: i64,
        /// The deleted pairs, if requested.
        prev_kvs: Kvs<'a>,
    },
    /// The reply to an add.
    Add(AddResponse),
    /// The reply to an append.
    Append {
        /// The key that was written.
        key: &'a [u8],
    },
    /// The reply to a claim.
    Claim {
        /// The chosen items, in the order of their keys.
        kvs: Kvs<'a>,
    },
    /// The reply to a transaction.
    Txn {
        /// Whether all comparisons were true.
        succeeded: bool,
        /// One reply for each executed operation: never `Compact` or any variant below it.
        responses: Vec<Reply<'a>>,
    },
    /// The reply to a compaction.
    Compact,
    /// The reply to an add or a transaction that a bound has cancelled.
    OutOfBounds {
        /// The key of the add.
        key: &'a [u8],
        /// The value that the key still has; 0 if it is missing.
        value: i64,
        /// Whether the sum would be above the ceiling. Otherwise it would be below the floor.
        above_ceiling: bool,
    },
    /// The reply to a wait for a claim.
    ClaimWait(ClaimWaitResponse),
    /// The reply to a grant.
    LeaseGrant(LeaseGrantResponse),
    /// The reply to a revocation.
    LeaseRevoke,
    /// The reply to a renewal.
    LeaseKeepAlive(LeaseKeepAliveResponse),
    /// The reply to a request for a lease's remaining time.
    LeaseTimeToLive(LeaseTimeToLiveResponse),
    /// The reply to a request for the list of leases.
    Leases(LeasesResponse),
    /// The reply to a request about alarms.
    Alarm(AlarmResponse),
    /// The reply to a ping.
    Ping,
    /// The reply to a status request.
    Status {
        /// The server's version.
        version: &'a str,
    },
    /// The reply to a request for the leader: its id, or 0 if there is none.
    Leader(u64),
    /// A watch was created or refused.
    WatchCreated {
        /// The id of the watch; -1 if it was refused.
        watch_id: i64,
        /// Why the watch was refused; otherwise empty.
        reason: &'a str,
    },
    /// A watch has ended.
    WatchCancelled {
        /// The id of the watch.
        watch_id: i64,
        /// If not 0, events that the watch needed were compacted, and this is the oldest revision
        /// at which a watch can start.
        compact_revision: i64,
        /// The reason if the server ended the watch because of another error; otherwise empty.
        reason: &'a str,
    },
    /// The progress of a watch stream.
    WatchProgress {
        /// The watches concerned; if empty, all watches of the stream.
        watch_ids: WatchIds<'a>,
    },
    /// A watch stream has ended.
    WatchClosed,
    /// Events for watches.
    WatchEvents {
        /// The watches that match all of these events.
        watch_ids: WatchIds<'a>,
        /// The events.
        events: Events<'a>,
        /// Whether more events of the last revision follow.
        fragment: bool,
    },
    /// The server stops and serves no new requests.
    GoingAway {
        /// The ids of the requests that the server still answers. All other requests without a
        /// reply were not executed.
        unanswered: Vec<u64>,
    },
    /// The request was refused.
    Refused(Refusal<'a>),
}

impl Reply<'_> {
    /// Returns an owned copy of a response to a [`crate::api::Request`]; `None` for all other
    /// messages.
    pub fn to_response(&self) -> Option<Response> {
        Some(match self {
            Reply::Range { kvs, more, count } => Response::Range(RangeResponse {
                kvs: kvs.to_vec(),
                more: *more,
                count: *count,
            }),
            Reply::Put { prev_kv } => Response::Put(PutResponse {
                prev_kv: prev_kv.map(|kv| kv.to_owned()),
            }),
            Reply::DeleteRange { deleted, prev_kvs } => {
                Response::DeleteRange(DeleteRangeResponse {
                    deleted: *deleted,
                    prev_kvs: prev_kvs.to_vec(),
                })
            }
            Reply::Txn {
                succeeded,
                responses,
            } => {
                let responses = responses
                    .iter()
                    .map(Reply::to_response)
                    .collect::<Option<_>>()?;
                Response::Txn(TxnResponse {
                    succeeded: *succeeded,
                    responses,
                })
            }
            Reply::Add(add) => Response::Add(*add),
            Reply::Append { key } => Response::Append(AppendResponse::new(key.to_vec())),
            Reply::Claim { kvs } => Response::Claim(ClaimResponse::new(kvs.to_vec())),
            Reply::ClaimWait(wait) => Response::ClaimWait(*wait),
            Reply::OutOfBounds {
                key,
                value,
                above_ceiling,
            } => {
                let refused = OutOfBoundsResponse::new(key.to_vec(), *value, *above_ceiling);
                Response::OutOfBounds(refused)
            }
            Reply::Compact => Response::Compact,
            Reply::LeaseGrant(grant) => Response::LeaseGrant(*grant),
            Reply::LeaseRevoke => Response::LeaseRevoke,
            Reply::LeaseKeepAlive(kept) => Response::LeaseKeepAlive(*kept),
            Reply::LeaseTimeToLive(answer) => Response::LeaseTimeToLive(answer.clone()),
            Reply::Leases(leases) => Response::Leases(leases.clone()),
            Reply::Alarm(alarms) => Response::Alarm(alarms.clone()),
            Reply::Ping
            | Reply::Status { .. }
            | Reply::Leader(_)
            | Reply::WatchCreated { .. }
            | Reply::WatchCancelled { .. }
            | Reply::WatchProgress { .. }
            | Reply::WatchClosed
            | Reply::WatchEvents { .. }
            | Reply::GoingAway { .. }
            | Reply::Refused(_) => return None,
        })
    }

    /// Whether this is a message of a watch stream.
    pub fn is_watch(&self) -> bool {
        matches!(
            self,
            Reply::WatchCreated { .. }
                | Reply::WatchCancelled { .. }
                | Reply::WatchProgress { .. }
                | Reply::WatchClosed
                | Reply::WatchEvents { .. }
        )
    }

    /// Returns an owned copy of a watch stream's message; `None` for all others.
    pub fn to_watch(&self) -> Option<WatchResponse> {
        Some(match self {
            Reply::WatchCreated {
                watch_id,
                reason: "",
            } => {
                let watch_id = *watch_id;
                WatchResponse::Created { watch_id }
            }
            Reply::WatchCreated { reason, .. } => WatchResponse::Refused {
                reason: (*reason).to_owned(),
            },
            Reply::WatchCancelled {
                watch_id,
                compact_revision,
                reason,
            } => WatchResponse::Cancelled {
                watch_id: *watch_id,
                compact_revision: *compact_revision,
                reason: (*reason).to_owned(),
            },
            Reply::WatchProgress { watch_ids } => WatchResponse::Progress {
                watch_ids: watch_ids.iter().collect(),
            },
            Reply::WatchClosed => WatchResponse::Closed,
            Reply::WatchEvents {
                watch_ids,
                events,
                fragment,
            } => WatchResponse::Events {
                watch_ids: watch_ids.iter().collect(),
                events: events.to_vec(),
                fragment: *fragment,
            },
            _ => return None,
        })
    }
}

/// Why a request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal<'a> {
    /// The number of an [`Error`], or, with the top bit set, of a [`Malformed`].
    pub code: u16,
    /// The text.
    pub message: &'a str,
}

impl Refusal<'_> {
    /// Returns the error with the number `code`, if this version defines it.
    pub fn error(&self) -> Option<Error> {
        Error::from_code(self.code)
    }
}

/// A list of pairs, decoded in place.
#[derive(Clone, Copy)]
pub struct Kvs<'a> {
    archived: &'a [ArchivedKv],
}

impl<'a> Kvs<'a> {
    /// Returns the number of pairs.
    pub fn len(&self) -> usize {
        self.archived.len()
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.archived.is_empty()
    }

    /// The pairs, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = KeyValue<'a>> + use<'a> {
        self.archived.iter().map(view)
    }

    /// Returns owned copies of the pairs.
    pub fn to_vec(&self) -> Vec<OwnedKeyValue> {
        self.iter().map(|kv| kv.to_owned()).collect()
    }
}

impl std::fmt::Debug for Kvs<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

fn view(kv: &ArchivedKv) -> KeyValue<'_> {
    KeyValue {
        key: kv.key.as_slice(),
        create_revision: kv.create_revision.to_native(),
        mod_revision: kv.mod_revision.to_native(),
        version: kv.version.to_native(),
        value: kv.value.as_slice(),
        lease: kv.lease.to_native(),
    }
}

pub(super) fn text<'a>(
    bytes: &'a ArchivedVec<u8>,
    validator: &mut Validator,
    field: &'static str,
) -> Result<&'a str, Malformed> {
    std::str::from_utf8(validator.vec(bytes)?).map_err(|_| Malformed::BadValue(field))
}

pub(super) fn kvs<'a>(
    archived: &'a ArchivedVec<ArchivedKv>,
    validator: &mut Validator,
) -> Result<Kvs<'a>, Malformed> {
    for kv in archived.as_slice() {
        validator.vec(&kv.key)?;
        validator.vec(&kv.value)?;
    }
    Ok(Kvs {
        archived: validator.vec(archived)?,
    })
}

/// A list of watch ids, decoded in place.
#[derive(Clone, Copy)]
pub struct WatchIds<'a> {
    pub(super) archived: &'a [i64_ule],
}

impl<'a> WatchIds<'a> {
    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.archived.is_empty()
    }

    /// Returns the ids.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = i64> + use<'a> {
        self.archived.iter().map(|id| id.to_native())
    }
}

impl std::fmt::Debug for WatchIds<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// A list of events, decoded in place.
#[derive(Clone, Copy)]
pub struct Events<'a> {
    archived: &'a [ArchivedEvent],
}

impl<'a> Events<'a> {
    /// Returns the events, in the order of their revisions.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Event<'a>> + Clone + use<'a> {
        self.archived.iter().map(|event| Event {
            kind: match event.kind {
                EVENT_PUT => EventKind::Put,
                _ => EventKind::Delete,
            },
            kv: view(&event.kv),
            prev_kv: event.prev_kvs.as_slice().first().map(view),
        })
    }

    /// Returns owned copies of the events.
    pub fn to_vec(&self) -> Vec<OwnedEvent> {
        self.iter().map(|event| event.to_owned()).collect()
    }
}

impl std::fmt::Debug for Events<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

pub(super) fn events<'a>(
    archived: &'a ArchivedVec<ArchivedEvent>,
    validator: &mut Validator,
) -> Result<Events<'a>, Malformed> {
    for event in archived.as_slice() {
        validator.vec(&event.kv.key)?;
        validator.vec(&event.kv.value)?;
        if kvs(&event.prev_kvs, validator)?.len() > 1 {
            return Err(Malformed::BadValue("prev_kvs"));
        }
        if !matches!(event.kind, EVENT_PUT | EVENT_DELETE) {
            return Err(Malformed::BadValue("kind"));
        }
    }
    Ok(Events {
        archived: validator.vec(archived)?,
    })
}
