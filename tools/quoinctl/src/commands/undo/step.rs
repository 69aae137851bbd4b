//! The write that undoes the change of one key, and the reasons to leave it out.

use crate::commands::changes::History;
use crate::error::CommandError;
use crate::go_text::{lease_id, quote};
use crate::output::format_bytes;
use quoin_client::BlockingClient;
use quoin_etcd::pb::{self, Malformed};
use quoin_protocol::api::{LeaseTimeToLiveRequest, OwnedKeyValue};
use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};

/// The most leases whose state is remembered.
const LEASES_MAX: usize = 100_000;

/// A write on the condition that its key has not changed.
#[derive(Clone)]
pub struct Step {
    pub key: Vec<u8>,
    /// The old value; `None` deletes the key.
    pub value: Option<Vec<u8>>,
    pub lease: i64,
    /// The key's mod revision after the change; 0 if that has deleted it.
    pub expected: i64,
}

impl Step {
    /// Returns about as many bytes as the step takes in a transaction.
    pub fn bytes(&self) -> usize {
        2 * self.key.len() + self.value.as_ref().map_or(0, Vec::len) + 64
    }

    /// Appends the step to a list in protobuf.
    pub fn encode(&self, list: &mut Vec<u8>) {
        pb::put_message(list, 1, |out| {
            pb::put_bytes(out, 1, &self.key);
            pb::put_bytes(out, 2, self.value.as_deref().unwrap_or_default());
            pb::put_bool(out, 3, self.value.is_some());
            pb::put_i64(out, 4, self.lease);
            pb::put_i64(out, 5, self.expected);
        });
    }

    /// Reads such a list.
    pub fn decode(list: &[u8]) -> Result<Vec<Step>, Malformed> {
        let decode = |step| {
            let [key, value] = pb::bytes_of(step, [1, 2])?.map(<[u8]>::to_vec);
            let [has_value, lease, expected] = pb::numbers_of(step, [3, 4, 5])?;
            Ok(Step {
                key,
                value: (has_value != 0).then_some(value),
                lease,
                expected,
            })
        };
        pb::elements_of(list, 1)?.into_iter().map(decode).collect()
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = quote(&self.key);
        let size = self.value.as_ref().map(|it| format_bytes(it.len() as u64));
        match (size, self.lease) {
            (None, _) => write!(f, "  delete  {key}"),
            (Some(size), 0) => write!(f, "  restore {key} ({size})"),
            (Some(size), id) => write!(f, "  restore {key} ({size}, lease {})", lease_id(id)),
        }
    }
}

/// The keys that were deleted after the revisions to undo. Nothing but the history shows that a key
/// which does not exist was created and deleted again.
pub struct LaterDeletes {
    /// Hashes take less memory than keys, and at worst cause a skip, which is listed.
    hashes: Vec<u64>,
    hasher: RandomState,
    /// The last revision that has been read.
    through: i64,
    /// Whether some of these revisions are compacted, so that their deletes are unknown.
    pub has_gap: bool,
}

impl LaterDeletes {
    /// Why such a key is skipped.
    pub const REASON: &str = "it was deleted later";

    /// Creates a set that takes the deletes after a revision from the server.
    pub fn after(through: i64) -> LaterDeletes {
        LaterDeletes {
            hashes: Vec::new(),
            hasher: RandomState::new(),
            through,
            has_gap: false,
        }
    }

    /// Adds a key; it counts from the next [`LaterDeletes::read`].
    pub fn add(&mut self, key: &[u8]) {
        self.hashes.push(self.hasher.hash_one(key));
    }

    /// Adds the server's deletes up to its newest revision, which it returns.
    pub fn read(&mut self, history: &History<'_>) -> Result<i64, CommandError> {
        let from = self.through + 1;
        let newest = history.newest()?;
        let begins = history.read(from..=newest, true, &mut |event| {
            self.add(event.key);
            true
        })?;
        if begins > from {
            self.has_gap = true;
            let last = begins - 1;
            eprintln!(
                "Warning: revisions {from} to {last} are compacted, so keys that they have deleted may come back, too."
            );
        }
        self.hashes.sort_unstable();
        self.through = newest;
        Ok(newest)
    }

    /// Returns whether a step would bring back one of the keys.
    pub fn forbid(&self, step: &Step) -> bool {
        step.expected == 0
            && self
                .hashes
                .binary_search(&self.hasher.hash_one(&step.key[..]))
                .is_ok()
    }
}

/// What becomes of a step.
pub enum Verdict {
    Write,
    /// The key is as it was, for example after an undo that was interrupted.
    Done,
    Skip(String),
}

/// Decides about steps.
pub struct Judge<'c> {
    client: &'c BlockingClient,
    /// Whether each lease lives.
    leases: HashMap<i64, bool>,
}

impl Judge<'_> {
    /// Creates a judge that knows no lease yet.
    pub fn new(client: &BlockingClient) -> Judge<'_> {
        Judge {
            client,
            leases: HashMap::new(),
        }
    }

    /// Decides about a step whose key has this `current` pair.
    pub fn verdict(
        &mut self,
        step: &Step,
        current: Option<&OwnedKeyValue>,
    ) -> Result<Verdict, CommandError> {
        let wanted = step.value.as_ref().map(|value| (value, step.lease));
        Ok(match current {
            _ if current.map(|pair| (&pair.value, pair.lease)) == wanted => Verdict::Done,
            Some(pair) if pair.mod_revision != step.expected => Verdict::Skip(format!(
                "it was written later, at revision {}",
                pair.mod_revision
            )),
            None if step.expected != 0 => Verdict::Skip(LaterDeletes::REASON.to_owned()),
            _ if step.lease != 0 && !self.lives(step.lease)? => {
                Verdict::Skip(format!("its lease {} has ended", lease_id(step.lease)))
            }
            _ => Verdict::Write,
        })
    }

    fn lives(&mut self, id: i64) -> Result<bool, CommandError> {
        if let Some(lives) = self.leases.get(&id) {
            return Ok(*lives);
        }
        if self.leases.len() == LEASES_MAX {
            self.leases.clear();
        }
        let request = LeaseTimeToLiveRequest {
            id,
            ..LeaseTimeToLiveRequest::default()
        };
        let lives = self.client.lease_time_to_live(request)?.body.granted_ttl > 0;
        self.leases.insert(id, lives);
        Ok(lives)
    }
}
