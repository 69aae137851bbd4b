//! Writes that reach a follower. The follower forwards each write to the leader, and answers the
//! client after it has applied the write itself. If the leader changes, and the log soon shows that
//! the write is lost, the follower forwards it to the next leader.
//!
//! A forwarded batch names the term of the leader that it is for. No member leads the same term
//! twice, so a late copy of the message cannot be executed by a later leader, nor by the same
//! member after a restart. Within the term the leader accepts each batch once. So a write is
//! applied at most once, although the follower repeats it whenever a connection may have lost it.

use crate::peer::message::ForwardedWrites;
use quoin_protocol::api::Error;
use quoin_state::apply::{Action, Envelope};
use quoin_state::command::{Batch, BatchId, EncodedBatch, Incarnation, envelope_bytes};
use std::collections::BTreeMap;

/// The maximum number of fronts of other members that may write in one term. The fronts of a
/// restarted member count again.
const FRONTS_MAX: usize = 1 << 16;

/// What the leader does with a forwarded batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The batch is new, and may be proposed.
    Accept,
    /// The batch is a copy, a later batch has overtaken it, or it was sent to the leader of another
    /// term. It is not refused, because this member may have proposed an earlier copy. The follower
    /// learns the outcome from the log.
    Ignore,
    /// The batch was never proposed, and the follower receives this error.
    Refuse(Error),
}

/// A front in one incarnation of another member.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RemoteFront {
    member: u64,
    boot: u64,
    front: u16,
}

/// The leader's record, for one term, of the writes that were forwarded to it.
#[derive(Debug, Default)]
pub struct ForwardedBatches {
    term: u64,
    /// The sequence number of the newest batch of each front.
    newest: BTreeMap<RemoteFront, u64>,
}

impl ForwardedBatches {
    /// Decides whether a batch may be proposed; `led_term` is the term in which this member leads.
    pub fn accept(&mut self, writes: &ForwardedWrites, led_term: Option<u64>) -> Verdict {
        if led_term != Some(writes.term) {
            return Verdict::Ignore;
        }
        if self.term != writes.term {
            *self = ForwardedBatches {
                term: writes.term,
                newest: BTreeMap::new(),
            };
        }
        let BatchId {
            incarnation: Incarnation { member, boot },
            front,
            sequence,
        } = writes.id;
        let front = RemoteFront {
            member,
            boot,
            front,
        };
        if !self.newest.contains_key(&front) && self.newest.len() >= FRONTS_MAX {
            return Verdict::Refuse(Error::TooManyRequests);
        }
        let newest = self.newest.entry(front).or_default();
        if sequence <= *newest {
            return Verdict::Ignore;
        }
        *newest = sequence;
        Verdict::Accept
    }
}

/// Checks forwarded writes; `None` if a command cannot be decoded, because such a command would
/// stop every member.
pub fn check(writes: ForwardedWrites) -> Option<EncodedBatch> {
    let batch = Batch::decode(&writes.batch).ok()?;
    let id = batch.id();
    let count = batch.count();
    let mut longest_command = 0;
    let mut may_change_much = false;
    for command in batch.commands() {
        Envelope::decode(id, &command).ok()?;
        longest_command =
            longest_command.max(command.body.len() + envelope_bytes(command.envelope));
        let action = Action::decode(&command).ok()?;
        if !action.large_changes().is_empty() {
            may_change_much = true;
        }
    }
    if id != writes.id {
        return None;
    }
    Some(EncodedBatch {
        id,
        count,
        longest_command,
        may_change_much,
        bytes: writes.batch,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_protocol::api::{DeleteRangeRequest, Request};
    use quoin_state::command::{BatchBuilder, CommandKind};

    fn writes(boot: u64, sequence: u64, term: u64) -> ForwardedWrites {
        let incarnation = Incarnation { member: 2, boot };
        ForwardedWrites {
            term,
            id: BatchId {
                incarnation,
                front: 0,
                sequence,
            },
            batch: Default::default(),
        }
    }

    #[test]
    fn a_batch_is_accepted_once_and_only_in_its_term() {
        let mut batches = ForwardedBatches::default();
        for led_term in [None, Some(6)] {
            assert_eq!(batches.accept(&writes(1, 1, 5), led_term), Verdict::Ignore);
        }
        assert_eq!(batches.accept(&writes(1, 2, 5), Some(5)), Verdict::Accept);
        assert_eq!(batches.accept(&writes(1, 2, 5), Some(5)), Verdict::Ignore);
        assert_eq!(batches.accept(&writes(1, 1, 5), Some(5)), Verdict::Ignore);
        assert_eq!(batches.accept(&writes(2, 1, 5), Some(5)), Verdict::Accept);
        assert_eq!(batches.accept(&writes(1, 2, 5), Some(5)), Verdict::Ignore);
        assert_eq!(batches.accept(&writes(1, 2, 6), Some(6)), Verdict::Accept);
    }

    #[test]
    fn a_batch_that_no_member_could_apply_is_refused() {
        let incarnation = Incarnation { member: 2, boot: 1 };
        let mut builder = BatchBuilder::new(incarnation, 0, 1 << 20, 10);
        builder
            .push(1, CommandKind::Put, b"no archive of a put")
            .unwrap();
        let mut writes = writes(1, 1, 5);
        assert!(check(writes.clone()).is_none(), "no batch at all");
        writes.batch = builder.take().unwrap().bytes;
        assert!(check(writes).is_none());
    }

    #[test]
    fn a_forwarded_delete_of_an_interval_may_change_much() {
        for (range_end, may_change_much) in [(&b""[..], false), (b"z", true)] {
            let delete = Request::DeleteRange(DeleteRangeRequest::new(b"a", range_end));
            let mut writes = writes(1, 1, 5);
            let mut builder = BatchBuilder::new(writes.id.incarnation, 0, 1 << 20, 10);
            builder.push_request(1, &delete, None).unwrap();
            writes.batch = builder.take().unwrap().bytes;
            let checked = check(writes).unwrap();
            assert_eq!(checked.may_change_much, may_change_much);
        }
    }
}
