//! Measures the load that a leader admits, and whether it saturates the leader.
//!
//! Whatever the limit is, a CPU, the disks or the network, writes queue up in front of it. So the
//! leader is *saturated* while it has many writes in flight, and these take much longer than an entry
//! without a queue. Neither sign suffices alone: distant members have many writes in flight at any
//! load, and a few writes may be slow because a disk is.

use quoin_state::limits;
use std::collections::VecDeque;

/// This many commands in flight are many, and so are this many bytes.
const MANY_COMMANDS: u64 = 64;
const MANY_BYTES: u64 = 2 * limits::BATCH_BYTES_MAX as u64;
/// Without a queue, a write waits for the running sync and for its own: twice the quickest commit.
const UNQUEUED_FACTOR: u64 = 2;

/// The writes of one period.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// The length of the period; not 0.
    pub ns: u64,
    /// The bytes that were proposed.
    pub bytes: u64,
    /// The mean time from the proposal of a command until it was applied.
    pub latency_ns: u64,
    /// Whether writes were admitted, and the leader was saturated for most of the period.
    pub is_saturating: bool,
}

impl Load {
    /// Returns the bytes that this load has in another span of time.
    pub fn bytes_in(&self, ns: u64) -> u64 {
        (u128::from(self.bytes) * u128::from(ns) / u128::from(self.ns)) as u64
    }
}

/// Entries that were proposed together.
#[derive(Debug, Clone, Copy)]
struct Proposal {
    last: u64,
    at_ns: u64,
    commands: u64,
    bytes: u64,
}

/// The sums of the running period.
#[derive(Debug, Default)]
struct Period {
    began_ns: u64,
    bytes: u64,
    saturated_ns: u64,
    /// The commands that were applied, and the sum of their latencies.
    applied: u64,
    latencies_ns: u64,
}

/// The entry whose commit is being timed.
#[derive(Debug)]
struct TimedEntry {
    index: u64,
    proposed_ns: u64,
}

/// Follows the proposals of one leadership.
#[derive(Debug)]
pub struct LoadMeter {
    /// The proposals that are not applied, and their sums. The writes in flight bound their number.
    in_flight: VecDeque<Proposal>,
    commands: u64,
    bytes: u64,
    timed: Option<TimedEntry>,
    quickest_commit_ns: u64,
    observed_ns: u64,
    period: Period,
}

impl LoadMeter {
    /// Begins with the leader's first entry. No write is ahead of it, so it shows the time without a
    /// queue even if the writers never let up.
    pub fn new(first: u64, now_ns: u64) -> LoadMeter {
        LoadMeter {
            in_flight: VecDeque::new(),
            commands: 0,
            bytes: 0,
            timed: Some(TimedEntry {
                index: first,
                proposed_ns: now_ns,
            }),
            quickest_commit_ns: u64::MAX,
            observed_ns: now_ns,
            period: Period {
                began_ns: now_ns,
                ..Period::default()
            },
        }
    }

    /// Records a proposal that ends with the entry `last`.
    pub fn proposed(&mut self, last: u64, commands: u64, bytes: u64, now_ns: u64) {
        self.in_flight.push_back(Proposal {
            last,
            at_ns: now_ns,
            commands,
            bytes,
        });
        self.commands += commands;
        self.bytes += bytes;
        self.period.bytes += bytes;
        self.timed.get_or_insert(TimedEntry {
            index: last,
            proposed_ns: now_ns,
        });
    }

    /// Records up to which entries the log is committed and applied.
    pub fn observe(&mut self, commit: u64, applied: u64, now_ns: u64) {
        if let Some(timed) = self.timed.take_if(|timed| timed.index <= commit) {
            let took_ns = now_ns.saturating_sub(timed.proposed_ns);
            self.quickest_commit_ns = self.quickest_commit_ns.min(took_ns);
        }
        let since_ns = std::mem::replace(&mut self.observed_ns, now_ns);
        if let Some(oldest) = self.in_flight.front()
            && (self.commands >= MANY_COMMANDS || self.bytes >= MANY_BYTES)
        {
            let unqueued_ns = self.quickest_commit_ns.saturating_mul(UNQUEUED_FACTOR);
            let late_ns = oldest.at_ns.saturating_add(unqueued_ns);
            self.period.saturated_ns += now_ns.saturating_sub(late_ns.max(since_ns));
        }
        while let Some(&done) = self.in_flight.front().filter(|it| it.last <= applied) {
            self.in_flight.pop_front();
            self.commands -= done.commands;
            self.bytes -= done.bytes;
            let latencies_ns = now_ns
                .saturating_sub(done.at_ns)
                .saturating_mul(done.commands);
            self.period.applied += done.commands;
            self.period.latencies_ns = self.period.latencies_ns.saturating_add(latencies_ns);
        }
    }

    /// Returns for how long the period has run.
    pub fn elapsed_ns(&self, now_ns: u64) -> u64 {
        now_ns.saturating_sub(self.period.began_ns)
    }

    /// Returns the load of the period, and begins the next one.
    pub fn end_period(&mut self, now_ns: u64) -> Load {
        let ns = self.elapsed_ns(now_ns);
        assert!(ns > 0, "a period has a length");
        let next = Period {
            began_ns: now_ns,
            ..Period::default()
        };
        let period = std::mem::replace(&mut self.period, next);
        Load {
            ns,
            bytes: period.bytes,
            latency_ns: period.latencies_ns / period.applied.max(1),
            is_saturating: period.bytes > 0 && period.saturated_ns > ns / 2,
        }
    }
}
