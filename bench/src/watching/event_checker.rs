//! Checks the events that watches receive: every change of each of their keys must arrive exactly
//! once, in the order of the history, without a gap.
//!
//! The store numbers the versions of a key, so an event itself reveals a gap before it. Events that
//! never arrived are found at the end, when the store is asked for the current versions.

use crate::record::{Failure, Recorder};
use crate::workload;

/// The version of a key and the revision of its newest change; zeros if the key does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeyVersion {
    /// The number of puts since the key was created.
    pub version: i64,
    /// The revision of the key's newest change.
    pub revision: i64,
}

/// The checked parts of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObservedEvent {
    pub key: u64,
    /// The version of the key after the event; 0 after a delete.
    pub key_version: KeyVersion,
    /// The time in the value; `None` after a delete.
    pub timestamp: Option<u64>,
}

/// Which watch covers which keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The prefix of every key.
    pub prefix: String,
    /// The length of a key in bytes.
    pub key_size: usize,
    /// The number of keys.
    pub keys: u64,
    /// The number of keys that each watch covers.
    pub keys_per_watch: u64,
    /// Whether a watch of one key requests that key alone, instead of a range that contains only
    /// it.
    pub single_key: bool,
    /// Whether the watches request the previous values.
    pub previous_values: bool,
}

impl Layout {
    /// Returns the first key of a watch. If there are more watches than groups of keys, several
    /// watches share a group.
    pub fn first(&self, watch: u64) -> u64 {
        let groups = self.keys.div_ceil(self.keys_per_watch);
        watch % groups * self.keys_per_watch
    }

    /// Returns the key range of a watch, with an exclusive end; the end is empty for a single key.
    pub fn key_range(&self, watch: u64) -> (Vec<u8>, Vec<u8>) {
        let first = self.first(watch);
        if self.single_key && self.keys_per_watch == 1 {
            return (self.key(first), Vec::new());
        }
        let last = self.keys.min(first + self.keys_per_watch) - 1;
        let mut end = self.key(last);
        end.push(0);
        (self.key(first), end)
    }

    /// Returns the key with a number.
    pub fn key(&self, number: u64) -> Vec<u8> {
        let mut key = vec![0; self.key_size];
        key[..self.prefix.len()].copy_from_slice(self.prefix.as_bytes());
        crate::keys::write_key(number, &mut key[self.prefix.len()..]);
        key
    }

    /// Returns the number of a key; `None` if it is not one of these keys.
    pub fn number(&self, key: &[u8]) -> Option<u64> {
        let digits = key.strip_prefix(self.prefix.as_bytes())?;
        if key.len() != self.key_size {
            return None;
        }
        digits.iter().try_fold(0u64, |sum, digit| {
            let digit = digit.wrapping_sub(b'0');
            (digit < 10).then_some(())?;
            sum.checked_mul(10)?.checked_add(u64::from(digit))
        })
    }
}

/// The record of all watches.
#[derive(Debug)]
pub struct EventChecker {
    layout: Layout,
    /// The version of every key of every watch.
    key_versions: Vec<KeyVersion>,
    /// The newest revision that each watch has received.
    newest: Vec<i64>,
    recorder: Recorder,
    /// No key may be deleted before this time, from which the latency of deletes counts.
    due: Option<u64>,
    /// The revision of the newest delete, and the number of revisions with deletes.
    deleted: (i64, u64),
    /// When the last event arrived.
    last_event: u64,
    /// The age of the last event with a timestamp, when it arrived.
    last_lag: u64,
}

impl EventChecker {
    /// Creates a checker for `watches` watches whose keys all have the version `version`.
    pub fn new(layout: Layout, watches: u64, version: i64, recorder: Recorder) -> EventChecker {
        let start = KeyVersion {
            version,
            revision: 0,
        };
        EventChecker {
            key_versions: vec![start; (watches * layout.keys_per_watch) as usize],
            newest: vec![0; watches as usize],
            layout,
            recorder,
            due: None,
            deleted: (0, 0),
            last_event: 0,
            last_lag: 0,
        }
    }

    /// Sets the versions that the keys of the only watch have before its first event.
    pub fn starting_from(self, key_versions: Vec<KeyVersion>) -> EventChecker {
        assert_eq!(key_versions.len(), self.key_versions.len());
        EventChecker {
            key_versions,
            ..self
        }
    }

    /// Records a failure if an event lacks the previous value that its watch has requested.
    pub fn check_previous(&mut self, now: u64, has_previous: bool) {
        if self.layout.previous_values && !has_previous {
            self.wrong(now, "an event lacks its previous value".into());
        }
    }

    /// Makes the checker expect that keys are deleted only from `due` on.
    pub fn due(self, due: u64) -> EventChecker {
        EventChecker {
            due: Some(due),
            ..self
        }
    }

    /// Returns the number of revisions with deletes.
    pub fn deletes(&self) -> u64 {
        self.deleted.1
    }

    /// Extracts the checked parts of an event.
    pub fn read(
        &self,
        key: &[u8],
        key_version: KeyVersion,
        value: Option<&[u8]>,
    ) -> Result<ObservedEvent, Failure> {
        let number = self.layout.number(key);
        let key = number.ok_or("an event of a key that no watch covers")?;
        let timestamp = match value {
            None => None,
            Some(value) => Some(
                workload::timestamp(value)
                    .ok_or("the value of an event does not begin with a time")?,
            ),
        };
        Ok(ObservedEvent {
            key,
            key_version,
            timestamp,
        })
    }

    /// Records that an event arrived at `now` for some watches.
    pub fn record_event(
        &mut self,
        watches: impl Iterator<Item = u64>,
        observed: &ObservedEvent,
        now: u64,
    ) {
        let mut good = 0;
        for watch in watches {
            match self.check(watch, observed) {
                Ok(()) => good += 1,
                Err(wrong) => self.recorder.record_failure(now, wrong.into()),
            }
        }
        self.last_event = now;
        if observed.timestamp.is_none() && self.deleted.0 != observed.key_version.revision {
            self.deleted = (observed.key_version.revision, self.deleted.1 + 1);
        }
        match (observed.timestamp, self.due) {
            (Some(start), _) => {
                self.last_lag = now.saturating_sub(start);
                self.recorder.record_successes(start, now, good);
            }
            (None, Some(due)) if now < due => {
                let early = "a key was deleted before its lease was due".into();
                self.recorder.record_failure(now, early);
            }
            (None, Some(due)) => self.recorder.record_successes(due, now, good),
            (None, None) => self.recorder.record_untimed(now, good),
        }
    }

    /// Records something that cannot be an event of these watches.
    pub fn wrong(&mut self, now: u64, what: Failure) {
        self.recorder.record_failure(now, what);
    }

    fn check(&mut self, watch: u64, observed: &ObservedEvent) -> Result<(), &'static str> {
        let offset = observed.key.wrapping_sub(self.layout.first(watch));
        let newest = self.newest.get_mut(watch as usize);
        let newest = newest.ok_or("an event of a watch that does not exist")?;
        if offset >= self.layout.keys_per_watch {
            return Err("an event of another watch's key");
        }
        let key_version =
            &mut self.key_versions[(watch * self.layout.keys_per_watch + offset) as usize];
        let verdict = match (observed.timestamp.is_some(), key_version.version) {
            _ if observed.key_version.revision < *newest => Err("an event out of order"),
            _ if observed.key_version.revision == key_version.revision => {
                Err("an event arrived twice")
            }
            (false, 0) => Err("a delete of a key that did not exist: an event is missing"),
            (true, before) if observed.key_version.version <= before => {
                Err("a version arrived twice")
            }
            (true, before) if observed.key_version.version > before + 1 => {
                Err("an event is missing")
            }
            _ => Ok(()),
        };
        // Continue from this event even after an error, so that a gap is reported only once.
        *key_version = observed.key_version;
        *newest = observed.key_version.revision.max(*newest);
        verdict
    }

    /// Returns the number of watched keys with missing events, given the final versions of all
    /// keys.
    pub fn missing(&self, final_versions: &[KeyVersion]) -> u64 {
        let keys_per_watch = self.layout.keys_per_watch;
        let missing = |watch: u64| {
            let first = self.layout.first(watch);
            let keys = (0..keys_per_watch).filter(|offset| first + offset < self.layout.keys);
            keys.filter(|offset| {
                let current = self.key_versions[(watch * keys_per_watch + offset) as usize];
                let expected = final_versions[(first + offset) as usize];
                // Compare only the versions in two cases: if no event has arrived, because a key
                // without changes needs none; and if the key does not exist, because the store does
                // not record when it was deleted.
                let unseen = current.revision == 0 || expected.version == 0;
                current != expected && !(unseen && current.version == expected.version)
            })
            .count() as u64
        };
        (0..self.newest.len() as u64).map(missing).sum()
    }

    /// Returns the recorder of the events.
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Returns when the last event arrived.
    pub fn last_event(&self) -> u64 {
        self.last_event
    }

    /// Returns the nanoseconds from the last timestamped write to its event.
    pub fn last_lag(&self) -> u64 {
        self.last_lag
    }

    /// Keeps the records up to date.
    pub fn advance(&mut self, now: u64) {
        self.recorder.advance(now);
    }

    /// Completes the records; the last events of `missing` keys never arrived.
    pub fn end(&mut self, now: u64, missing: u64) {
        for _ in 0..missing {
            self.recorder
                .record_failure(now, "the last event of a key never arrived".into());
        }
        self.recorder.flush(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::StatsCollector;

    fn layout(keys: u64, keys_per_watch: u64) -> Layout {
        Layout {
            prefix: "p/".into(),
            key_size: 8,
            keys,
            keys_per_watch,
            single_key: false,
            previous_values: false,
        }
    }

    fn event_checker(
        keys: u64,
        keys_per_watch: u64,
        watches: u64,
    ) -> (EventChecker, std::sync::Arc<StatsCollector>) {
        let collector = StatsCollector::new(1_000_000);
        let recorder = Recorder::new(collector.clone(), 0, u64::MAX);
        (
            EventChecker::new(layout(keys, keys_per_watch), watches, 0, recorder),
            collector,
        )
    }

    fn put(key: u64, version: i64, revision: i64) -> ObservedEvent {
        let key_version = KeyVersion { version, revision };
        ObservedEvent {
            key,
            key_version,
            timestamp: Some(1),
        }
    }

    fn deleted(key: u64, revision: i64) -> ObservedEvent {
        ObservedEvent {
            timestamp: None,
            ..put(key, 0, revision)
        }
    }

    fn failures(events: &[ObservedEvent]) -> Vec<String> {
        let (mut event_checker, collector) = event_checker(2, 2, 1);
        for observed in events {
            event_checker.record_event([0].into_iter(), observed, 5);
        }
        event_checker.end(6, 0);
        let totals = collector.totals();
        totals.errors.keys().map(ToString::to_string).collect()
    }

    #[test]
    fn keys_have_numbers_and_watches_intervals() {
        let layout = layout(5, 2);
        assert_eq!(layout.key(42), b"p/000042");
        assert_eq!(layout.number(b"p/000042"), Some(42));
        for other in [&b"q/000042"[..], b"p/00042", b"p/0000420", b"p/00004x"] {
            assert_eq!(layout.number(other), None);
        }
        let firsts: Vec<u64> = (0..4).map(|watch| layout.first(watch)).collect();
        assert_eq!(firsts, [0, 2, 4, 0]);
        let last = (b"p/000004".to_vec(), b"p/000004\0".to_vec());
        assert_eq!(layout.key_range(2), last);
        let single_key = Layout {
            single_key: true,
            ..super::tests::layout(5, 1)
        };
        assert_eq!(single_key.key_range(3), (b"p/000003".to_vec(), Vec::new()));
    }

    #[test]
    fn a_history_without_gaps_is_good() {
        let history = [
            put(0, 1, 5),
            put(1, 1, 6),
            put(0, 2, 8),
            deleted(0, 9),
            deleted(1, 9),
            put(0, 1, 12),
        ];
        assert_eq!(failures(&history), [""; 0]);
    }

    #[test]
    fn every_kind_of_wrong_history_is_found() {
        let found = |events: &[ObservedEvent], what: &str| {
            let failures = failures(events);
            assert!(
                failures.len() == 1 && failures[0].contains(what),
                "{failures:?}"
            );
        };
        found(&[put(0, 2, 5)], "missing");
        found(&[put(0, 1, 5), put(0, 3, 6)], "missing");
        found(&[put(0, 1, 5), put(0, 1, 5)], "twice");
        found(&[put(0, 1, 5), put(0, 1, 6)], "twice");
        found(&[put(0, 1, 5), put(1, 1, 4)], "out of order");
        found(&[deleted(0, 5)], "missing");
        found(&[put(0, 1, 5), deleted(0, 6), deleted(0, 7)], "missing");
        found(&[put(2, 1, 5)], "another watch's key");
    }

    #[test]
    fn what_never_came_is_found_at_the_end() {
        let (mut event_checker, _board) = event_checker(3, 1, 4);
        event_checker.record_event([0, 3].into_iter(), &put(0, 1, 5), 1);
        let key_version = |version, revision| KeyVersion { version, revision };
        let final_versions = [key_version(1, 5), key_version(1, 6), key_version(0, 0)];
        assert_eq!(event_checker.missing(&final_versions), 1);
        event_checker.record_event([1].into_iter(), &put(1, 1, 6), 1);
        assert_eq!(event_checker.missing(&final_versions), 0);
        // The same version at a later revision means that the key was deleted and created again.
        assert_eq!(
            event_checker.missing(&[key_version(1, 9), key_version(1, 6), key_version(0, 0)]),
            2
        );
    }

    #[test]
    fn events_are_read_with_their_times() {
        let (event_checker, _board) = event_checker(3, 1, 1);
        let key_version = KeyVersion::default();
        let observed =
            event_checker.read(b"p/000002", key_version, Some(&[7, 0, 0, 0, 0, 0, 0, 0, 9]));
        let expected = ObservedEvent {
            key: 2,
            key_version,
            timestamp: Some(7),
        };
        assert_eq!(observed, Ok(expected));
        assert!(
            event_checker
                .read(b"p/000002", key_version, Some(b"short"))
                .is_err()
        );
        assert!(event_checker.read(b"elsewhere", key_version, None).is_err());
    }
}
