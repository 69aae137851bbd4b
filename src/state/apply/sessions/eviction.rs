//! Frees space when all sessions together cost too much. All members must choose the same sessions, so a
//! change of these rules needs a new [`TagVersion`].

use super::record::{Head, Record, long_reply_bytes};
use crate::apply::envelope::TagVersion;
use crate::apply::replicated_limits::{
    BRIEF_SESSION_NUMBERS, HEAVY_SESSION_BYTES, SESSIONS_COST_KEPT,
};
use quoin_storage::mvcc::Error;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::tree::{TreeRead, TreeWrite};
use std::cmp::Reverse;

/// A stored session, as far as an eviction looks at it.
struct Candidate {
    id: u64,
    head: Head,
    long_reply_bytes: u64,
}

/// Sessions push out only those of their own class.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Ordinary,
    /// It has made only a few writes, like a run of `quoinctl`.
    ShortLived,
    /// It has many or long results.
    Heavy,
}

impl Candidate {
    fn class(&self) -> Class {
        if self.head.result_bytes > HEAVY_SESSION_BYTES {
            Class::Heavy
        } else if self.head.last <= BRIEF_SESSION_NUMBERS {
            Class::ShortLived
        } else {
            Class::Ordinary
        }
    }

    fn load(&self, tree: &impl TreeRead) -> Result<Record, Error> {
        Ok(Record::load(tree, self.id)?.expect("it was just listed"))
    }
}

/// One eviction. The tree must have the current state of all sessions.
pub struct Eviction {
    candidates: Vec<Candidate>,
    /// The cost of all sessions that are left.
    cost: u64,
}

impl Eviction {
    /// Lists the sessions, which must have this cost together.
    pub fn begin(tree: &impl TreeRead, cost: u64) -> Result<Eviction, Error> {
        let mut candidates = Vec::new();
        state::scan(tree, StateKind::SESSION, b"", &mut |name, value| {
            // The record with the empty name has the cost.
            if let Ok(id) = name.try_into()
                && let Some((head, rest)) = Head::decode(value)
            {
                candidates.push(Candidate {
                    id: u64::from_be_bytes(id),
                    head,
                    long_reply_bytes: long_reply_bytes(&head, rest),
                });
            }
            true
        })?;
        let listed_cost: u64 = candidates.iter().map(|it| it.head.cost()).sum();
        assert_eq!(cost, listed_cost, "the cost of the sessions");
        Ok(Eviction { candidates, cost })
    }

    /// Removes all sessions.
    pub fn remove_all(self, tree: &mut impl TreeWrite) -> Result<(), Error> {
        for candidate in &self.candidates {
            candidate.load(tree)?.remove(tree)?;
        }
        Ok(())
    }

    /// Frees enough for the entry at `index`, and returns the remaining cost.
    pub fn free_space(
        mut self,
        tree: &mut impl TreeWrite,
        version: TagVersion,
        index: u64,
    ) -> Result<u64, Error> {
        if let TagVersion::Five { .. } = version {
            self.remove_least_recent(tree, |it| it.head.is_closed())?;
            self.drop_long_replies(tree, index)?;
        }
        // The largest of three classes has more than is needed.
        let class = self.largest_class();
        self.remove_least_recent(tree, |it| it.class() == class)?;
        Ok(self.cost)
    }

    /// Removes the least recently used of some sessions, until enough is free.
    fn remove_least_recent(
        &mut self,
        tree: &mut impl TreeWrite,
        may_go: impl Fn(&Candidate) -> bool,
    ) -> Result<(), Error> {
        let mut chosen = Vec::from_iter(self.candidates.extract_if(.., |it| may_go(it)));
        chosen.sort_unstable_by_key(|it| (it.head.used_at, it.id));
        for candidate in chosen {
            if self.cost <= SESSIONS_COST_KEPT {
                break;
            }
            candidate.load(tree)?.remove(tree)?;
            self.cost -= candidate.head.cost();
        }
        Ok(())
    }

    /// Replaces long replies by an error, until enough is free. Those that have taken the most space for
    /// the longest time go first, so a flood of large ones spares a small one that is older.
    fn drop_long_replies(&mut self, tree: &mut impl TreeWrite, index: u64) -> Result<(), Error> {
        let burden = |it: &Candidate| {
            let age = index.saturating_sub(it.head.used_at) + 1;
            age.saturating_mul(it.long_reply_bytes)
        };
        let candidates = self.candidates.iter_mut();
        let mut chosen = Vec::from_iter(candidates.filter(|it| it.long_reply_bytes > 0));
        chosen.sort_unstable_by_key(|it| (Reverse(burden(it)), it.id));
        for candidate in chosen {
            if self.cost <= SESSIONS_COST_KEPT {
                break;
            }
            let mut record = candidate.load(tree)?;
            record.drop_long_replies(tree)?;
            record.store(tree)?;
            self.cost -= candidate.head.cost() - record.head.cost();
            candidate.head = record.head;
        }
        Ok(())
    }

    fn largest_class(&self) -> Class {
        let cost_of = |class: &Class| -> u64 {
            let members = self.candidates.iter().filter(|it| it.class() == *class);
            members.map(|it| it.head.cost()).sum()
        };
        // Of classes with the same cost, the last one counts.
        let classes = [Class::Ordinary, Class::ShortLived, Class::Heavy];
        classes
            .into_iter()
            .max_by_key(cost_of)
            .expect("there are three")
    }
}
