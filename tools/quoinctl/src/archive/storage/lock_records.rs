//! The lock records with which archivers acquire a bucket's lease, and one archiver's view of them.

use super::bucket::Bucket;
use super::uptime::uptime;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

/// The maximum lifetime of a lock record. A standby may need one pause between polls to see a
/// record, and another to see that it has expired. Even then, it takes over from a dead archiver in
/// less than five minutes.
pub const LENGTH_MAX: Duration = Duration::from_secs(240);
/// How many times a standby polls during a lock record's lifetime.
const POLLS_PER_RECORD: u32 = 16;
/// The marker file that redirects archivers to the next lock directory.
const CLOSED: &str = "closed";

/// Who has the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    ThisProcess,
    /// Another process that is known to run.
    Running,
    /// Another process that may have ended. Then the lock is free after this time.
    Unknown(Duration),
}

/// A lock record, as encoded in its file name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockRecord {
    /// A random number of the process.
    pub holder: u64,
    /// Rises with each renewal.
    pub number: u32,
    pub length: Duration,
}

impl LockRecord {
    /// Returns the name of the file.
    pub fn name(self) -> String {
        let millis = self.length.as_millis();
        format!("lease-{:016x}-{}-{millis}", self.holder, self.number)
    }

    /// Returns the record that a file name encodes.
    pub fn parse(name: &str) -> Option<LockRecord> {
        let (holder, rest) = name.strip_prefix("lease-")?.split_once('-')?;
        let (number, millis) = rest.split_once('-')?;
        let record = LockRecord {
            holder: u64::from_str_radix(holder, 16).ok()?,
            number: number.parse().ok()?,
            length: Duration::from_millis(millis.parse().ok()?),
        };
        (record.length <= LENGTH_MAX && record.name() == name).then_some(record)
    }

    /// Only a holder's highest-ranked record is in effect.
    fn rank(self) -> (u32, Reverse<Duration>) {
        (self.number, Reverse(self.length))
    }

    /// Returns the lock record that ends this one.
    pub fn withdrawal(self) -> LockRecord {
        LockRecord {
            length: Duration::ZERO,
            ..self
        }
    }
}

/// The newest lock record of a contender, which is another archiver.
#[derive(Debug, Clone, Copy)]
struct ObservedRecord {
    record: LockRecord,
    /// The [`uptime`] at which it was first seen.
    since: Duration,
    /// Whether this process has seen an earlier lock record of that contender.
    is_renewal: bool,
}

impl ObservedRecord {
    fn new(record: LockRecord) -> ObservedRecord {
        ObservedRecord {
            record,
            since: uptime(),
            is_renewal: false,
        }
    }

    /// Returns `None` if the record had expired when a poll began at this time.
    fn holder(&self, polled: Duration) -> Option<Holder> {
        let age = polled.saturating_sub(self.since);
        let length = self.record.length;
        if age >= length {
            None
        } else if self.is_renewal && age < length * 2 / 3 {
            Some(Holder::Running)
        } else {
            Some(Holder::Unknown(length - age))
        }
    }

    /// Compares by rank, because a removal that has failed in part may leave only an older lock
    /// record.
    fn is_newer_than(&self, other: &ObservedRecord) -> bool {
        self.record.rank() > other.record.rank()
    }
}

/// A directory of lock records, as of the last poll.
#[derive(Debug, Clone)]
pub struct LockDirectory {
    key: String,
    /// The holder of this process's lock records.
    own_holder: u64,
    /// The [`uptime`] at which the poll began.
    polled: Duration,
    names: Vec<String>,
    /// By their holders.
    contenders: BTreeMap<u64, ObservedRecord>,
}

impl LockDirectory {
    /// Returns a directory of which nothing is known yet.
    pub fn new(key: &str, own_holder: u64) -> LockDirectory {
        LockDirectory {
            key: key.to_owned(),
            own_holder,
            polled: Duration::ZERO,
            names: Vec::new(),
            contenders: BTreeMap::new(),
        }
    }

    /// Returns the name of a file within the bucket.
    pub fn key_of(&self, name: &str) -> String {
        format!("{}/{name}", self.key)
    }

    /// Writes a lock record.
    pub fn write(&self, bucket: &Bucket, record: LockRecord) -> io::Result<()> {
        // The name holds all the information, but the file repeats it so that it is not empty. Some
        // servers treat empty files differently, and the first lock record also serves to test that
        // the bucket can be read, and refuses to overwrite a file.
        let name = record.name();
        bucket.put(&self.key_of(&name), &name.into())
    }

    /// Redirects all archivers to the next lock directory.
    pub fn close(&self, bucket: &Bucket) -> io::Result<()> {
        bucket.put(&self.key_of(CLOSED), &CLOSED.into())
    }

    /// Lists the lock records, and notes which are new.
    pub fn poll(&mut self, bucket: &Bucket) -> io::Result<()> {
        let began = uptime();
        let names = bucket.names(&self.key)?;
        let mut records = Vec::from_iter(names.iter().filter_map(|name| LockRecord::parse(name)));
        records.retain(|record| record.holder != self.own_holder);
        records.sort_by_key(|record| record.rank());

        let mut contenders = BTreeMap::new();
        for record in records {
            contenders.insert(record.holder, ObservedRecord::new(record));
        }
        for (contender, observed_record) in &mut contenders {
            match self.contenders.remove(contender) {
                Some(known) if !observed_record.is_newer_than(&known) => *observed_record = known,
                known => observed_record.is_renewal = known.is_some(),
            }
        }
        (self.contenders, self.names, self.polled) = (contenders, names, began);
        Ok(())
    }

    /// Returns whether a later lock directory has replaced this one.
    pub fn is_closed(&self) -> bool {
        self.names.iter().any(|name| name == CLOSED)
    }

    /// Returns whether the last poll found this record, and it has not expired since.
    pub fn has_recent(&self, record: LockRecord) -> bool {
        self.names.contains(&record.name()) && uptime() < self.polled + record.length
    }

    /// Returns the holder, if another archiver has an unexpired record.
    pub fn contender(&self) -> Option<Holder> {
        let holders = self
            .contenders
            .values()
            .filter_map(|it| it.holder(self.polled));
        holders.max_by_key(|holder| match holder {
            Holder::Unknown(left) => *left,
            _ => Duration::MAX,
        })
    }

    /// Returns the highest number of another holder's lock record, or 0.
    pub fn highest_contender_number(&self) -> u32 {
        let numbers = self.contenders.values().map(|it| it.record.number);
        numbers.max().unwrap_or(0)
    }

    /// Returns the [`uptime`] at which a standby should poll again; `None` if no contender has an
    /// unexpired record.
    pub fn next_poll(&self) -> Option<Duration> {
        let counting = self.contenders.values().filter(|it| self.counts(it));
        let shortest = counting.map(|it| it.record.length).min()?;
        Some(self.polled + shortest / POLLS_PER_RECORD)
    }

    fn counts(&self, observed_record: &ObservedRecord) -> bool {
        observed_record.holder(self.polled).is_some()
    }

    /// Returns the last lock records of the contenders that have ended without a withdrawal.
    pub fn abandoned(&self) -> impl Iterator<Item = LockRecord> {
        let ended = self.contenders.values().filter(|it| !self.counts(it));
        ended
            .map(|it| it.record)
            .filter(|record| !record.length.is_zero())
    }

    /// Returns the keys of the files that no longer count. Those of this process count from
    /// `own_number` on.
    pub fn outdated(&self, own_number: u32) -> impl Iterator<Item = String> {
        let has_ended = |contender| {
            self.contenders
                .get(&contender)
                .is_some_and(|it| !self.counts(it))
        };
        let is_outdated = move |name: &&String| match LockRecord::parse(name) {
            Some(record) if record.holder == self.own_holder => record.number < own_number,
            Some(record) => has_ended(record.holder),
            None => false,
        };
        let names = self.names.iter().filter(is_outdated);
        names.map(|name| self.key_of(name))
    }

    /// Forgets the files with these keys, which have been removed.
    pub fn forget(&mut self, keys: &[String]) {
        let keys = BTreeSet::from_iter(keys);
        let mut names = std::mem::take(&mut self.names);
        names.retain(|name| !keys.contains(&self.key_of(name)));
        self.names = names;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_this_name() {
        let record = LockRecord {
            holder: 0xab,
            number: 7,
            length: Duration::from_secs(15),
        };
        let name = "lease-00000000000000ab-7-15000";
        assert_eq!(
            (&*record.name(), LockRecord::parse(name)),
            (name, Some(record))
        );
        assert_eq!(record.withdrawal().name(), "lease-00000000000000ab-7-0");
        for other in ["lease-ab-7-15000", "lease-00000000000000ab-7-999999999"] {
            assert_eq!(LockRecord::parse(other), None);
        }
    }
}
