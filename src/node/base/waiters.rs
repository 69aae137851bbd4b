//! The requests of a front that wait for a response.
//!
//! A waiter's id consists of its index in a slab and a generation. Generations are counted for the
//! whole front and do not repeat within 2^32 insertions. So a response that arrives too late finds
//! its slot empty, or used by a waiter with another id, and cannot reach the wrong client.
//!
//! Deadlines are kept in a timer wheel, whose lists link the entries of the slab. A request that is
//! answered in time costs only a few memory writes.

use slab::Slab;

/// The number of lists in the wheel.
const BUCKETS: usize = 256;

/// The time covered by one list, as a power of two of nanoseconds: about 17 ms, so the wheel covers
/// 4.3 s. Later deadlines are put on the last list, and sorted in again when that list is due.
const UNIT_BITS: u32 = 24;

/// The link value for "no entry".
const NONE: u32 = u32::MAX;

/// The id of a waiter, which the replica returns with the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WaiterId(pub u64);

impl WaiterId {
    /// An id that belongs to no waiter: the reply to a command with this id is dropped.
    pub const NONE: WaiterId = WaiterId(u64::MAX);

    fn new(slot: u32, generation: u32) -> WaiterId {
        WaiterId(u64::from(generation) << 32 | u64::from(slot))
    }

    fn slot(self) -> usize {
        (self.0 & u64::from(u32::MAX)) as usize
    }

    fn generation(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

#[derive(Debug)]
struct Entry<T> {
    generation: u32,
    bucket: u16,
    previous: u32,
    next: u32,
    deadline_ns: u64,
    value: T,
}

/// The waiting requests of one front. `T` describes the client to answer.
#[derive(Debug)]
pub struct Waiters<T> {
    entries: Slab<Entry<T>>,
    limit: usize,
    next_generation: u32,
    /// The first entry of each list. An entry is on the list `deadline >> UNIT_BITS` modulo
    /// `BUCKETS`, or on the last list if its deadline is beyond the wheel.
    buckets: Box<[u32; BUCKETS]>,
    /// The time unit up to which (exclusive) all lists have been processed.
    unit: u64,
}

/// The limit on waiting requests is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooMany;

impl<T> Waiters<T> {
    /// Creates an empty set for at most `limit` waiters; time starts at `now_ns`.
    pub fn new(limit: usize, now_ns: u64) -> Waiters<T> {
        Waiters {
            entries: Slab::new(),
            limit: limit.min(NONE as usize),
            next_generation: 1,
            buckets: Box::new([NONE; BUCKETS]),
            unit: now_ns >> UNIT_BITS,
        }
    }

    /// Returns the number of waiters.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there are no waiters.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds a waiter that has to be answered by `deadline_ns`.
    #[inline]
    pub fn insert(&mut self, deadline_ns: u64, value: T) -> Result<WaiterId, TooMany> {
        if self.entries.len() >= self.limit {
            return Err(TooMany);
        }
        let generation = self.next_generation;
        self.next_generation = self.next_generation.wrapping_add(1);
        let slot = self.entries.insert(Entry {
            generation,
            bucket: 0,
            previous: NONE,
            next: NONE,
            deadline_ns,
            value,
        }) as u32;
        self.link(slot);
        Ok(WaiterId::new(slot, generation))
    }

    /// Removes and returns the waiter with that id; `None` if it was answered or has expired.
    #[inline]
    pub fn take(&mut self, id: WaiterId) -> Option<T> {
        let slot = id.slot();
        if self.entries.get(slot)?.generation != id.generation() {
            return None;
        }
        Some(self.remove(slot as u32))
    }

    /// Returns the waiter with that id.
    pub fn get(&self, id: WaiterId) -> Option<&T> {
        let entry = self.entries.get(id.slot())?;
        (entry.generation == id.generation()).then_some(&entry.value)
    }

    /// Like [`Waiters::get`], for a change.
    pub fn get_mut(&mut self, id: WaiterId) -> Option<&mut T> {
        let entry = self.entries.get_mut(id.slot())?;
        (entry.generation == id.generation()).then_some(&mut entry.value)
    }

    /// Iterates over all waiters, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (WaiterId, &T)> {
        let entries = self.entries.iter();
        entries.map(|(slot, entry)| (WaiterId::new(slot as u32, entry.generation), &entry.value))
    }

    /// Removes every waiter whose deadline has passed, and calls `expired` for each. A waiter
    /// expires at most one unit of the wheel (17 ms) late.
    pub fn expire(&mut self, now_ns: u64, mut expired: impl FnMut(WaiterId, T)) {
        let now = now_ns >> UNIT_BITS;
        if now <= self.unit {
            return;
        }
        // After a stall longer than the wheel covers, every list is due once.
        let first = self.unit;
        let due = (now - first).min(BUCKETS as u64);
        self.unit = now;
        for step in 0..due {
            let bucket = ((first + step) % BUCKETS as u64) as usize;
            let mut slot = std::mem::replace(&mut self.buckets[bucket], NONE);
            while slot != NONE {
                let entry = &mut self.entries[slot as usize];
                let next = entry.next;
                if entry.deadline_ns >> UNIT_BITS < now {
                    let id = WaiterId::new(slot, entry.generation);
                    let entry = self.entries.remove(slot as usize);
                    expired(id, entry.value);
                } else {
                    // The entry's deadline was beyond the wheel when the entry was put on this
                    // list.
                    self.link(slot);
                }
                slot = next;
            }
        }
    }

    fn link(&mut self, slot: u32) {
        let entry = &self.entries[slot as usize];
        let due = entry.deadline_ns >> UNIT_BITS;
        let at = due.clamp(self.unit, self.unit + BUCKETS as u64 - 1);
        let bucket = (at % BUCKETS as u64) as u16;
        let first = std::mem::replace(&mut self.buckets[usize::from(bucket)], slot);
        if first != NONE {
            self.entries[first as usize].previous = slot;
        }
        let entry = &mut self.entries[slot as usize];
        entry.bucket = bucket;
        entry.previous = NONE;
        entry.next = first;
    }

    fn remove(&mut self, slot: u32) -> T {
        let entry = self.entries.remove(slot as usize);
        if entry.next != NONE {
            self.entries[entry.next as usize].previous = entry.previous;
        }
        if entry.previous == NONE {
            self.buckets[usize::from(entry.bucket)] = entry.next;
        } else {
            self.entries[entry.previous as usize].next = entry.next;
        }
        entry.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    const MS: u64 = 1_000_000;

    #[test]
    fn a_late_answer_never_reaches_the_next_in_the_same_place() {
        let mut waiters = Waiters::new(10, 0);
        let first = waiters.insert(5000 * MS, "first").unwrap();
        assert_eq!(waiters.take(first), Some("first"));
        let second = waiters.insert(5000 * MS, "second").unwrap();
        assert_eq!(first.slot(), second.slot(), "the slab reuses the place");
        assert_eq!(waiters.take(first), None);
        assert_eq!(waiters.get(first), None);
        assert_eq!(waiters.get(second), Some(&"second"));
        assert_eq!(waiters.take(WaiterId(u64::MAX)), None);
        assert_eq!(waiters.take(second), Some("second"));
    }

    #[test]
    fn no_more_wait_than_allowed() {
        let mut waiters = Waiters::new(2, 0);
        let a = waiters.insert(1, ()).unwrap();
        waiters.insert(1, ()).unwrap();
        assert_eq!(waiters.insert(1, ()), Err(TooMany));
        waiters.take(a);
        assert!(waiters.insert(1, ()).is_ok());
    }

    #[test]
    fn an_answer_after_expiry_finds_nobody() {
        let mut waiters = Waiters::new(2, 0);
        let id = waiters.insert(30 * MS, 'a').unwrap();
        let mut expired = Vec::new();
        waiters.expire(30 * MS, |id, value| expired.push((id, value)));
        assert!(expired.is_empty(), "not before its unit has passed");
        waiters.expire(30 * MS + (1 << UNIT_BITS), |id, value| {
            expired.push((id, value))
        });
        assert_eq!(expired, [(id, 'a')]);
        assert_eq!(waiters.take(id), None);
    }

    #[derive(Debug, Clone)]
    enum Step {
        Insert { after_ms: u64 },
        Take { which: usize },
        Pass { ms: u64 },
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            4 => (0u64..9000).prop_map(|after_ms| Step::Insert { after_ms }),
            2 => any::<usize>().prop_map(|which| Step::Take { which }),
            2 => (0u64..400).prop_map(|ms| Step::Pass { ms }),
            1 => (0u64..20_000).prop_map(|ms| Step::Pass { ms }),
        ];
        prop::collection::vec(step, 0..200)
    }

    proptest! {
        /// Compares with a map: no waiter expires early, all expire within two units, and every id
        /// is answered once.
        #[test]
        fn behaves_like_a_map(steps in steps()) {
            let mut now = 77 * MS;
            let mut waiters = Waiters::new(usize::MAX, now);
            let mut model = BTreeMap::new();
            let mut ids = Vec::new();
            for step in steps {
                match step {
                    Step::Insert { after_ms } => {
                        let deadline = now + after_ms * MS;
                        let id = waiters.insert(deadline, deadline).unwrap();
                        prop_assert_eq!(model.insert(id, deadline), None);
                        ids.push(id);
                    }
                    Step::Take { which } if !ids.is_empty() => {
                        let id = ids[which % ids.len()];
                        prop_assert_eq!(waiters.take(id), model.remove(&id));
                    }
                    Step::Take { .. } => {}
                    Step::Pass { ms } => {
                        now += ms * MS;
                        let mut early = None;
                        waiters.expire(now, |id, deadline| {
                            if deadline > now || model.remove(&id) != Some(deadline) {
                                early = Some((id, deadline));
                            }
                        });
                        prop_assert_eq!(early, None);
                        for deadline in model.values() {
                            prop_assert!(deadline + (2 << UNIT_BITS) > now, "{deadline} at {now}");
                        }
                    }
                }
                prop_assert_eq!(waiters.len(), model.len());
            }
        }
    }
}
