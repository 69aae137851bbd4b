//! Where the time of a request goes, for traces and for the log of slow requests.
//!
//! Only a few requests get a record: those that are sampled, and those that turn out to wait for long.
//! The record is an output of the front when its request has ended; see also `timed_call`.

use crate::requests::ids::ConnectionId;
use quoin_etcd::request_summary;
use quoin_node_base::messages::BatchTimes;
use quoin_protocol::api::Request;
use quoin_protocol::wire::TraceParent;
use quoin_state::audit::request_name;
use quoin_state::limits;
use quoin_state::rng::Rng;
use std::collections::BTreeMap;

/// How long the times of a request are kept at most.
const TIMED_REQUEST_MS: u64 = 60_000;

/// A part of a request's time. They follow each other in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// Until the front serves it, and for a write until it is proposed.
    Queue,
    /// Until the leader's entry with it reaches this member.
    Forwarding,
    /// Until that entry is durable on this member.
    LogSync,
    /// Until this member learns that it is durable on a quorum.
    Majority,
    /// Until it is applied and published.
    Apply,
    /// Until its response is ready for the socket.
    Reply,
    /// Until this member has all writes that a read must see.
    Barrier,
    /// The sum of a read's waits for the disk.
    ColdPages,
    /// A wait that ended without an answer, because the request reached its time limit.
    Unanswered,
    /// All else, for a request that was not applied.
    Serve,
}

impl Part {
    /// Returns the name in traces and in the log.
    pub fn name(self) -> &'static str {
        match self {
            Part::Queue => "queue",
            Part::Forwarding => "forwarding",
            Part::LogSync => "log sync",
            Part::Majority => "majority",
            Part::Apply => "apply",
            Part::Reply => "reply",
            Part::Barrier => "barrier",
            Part::ColdPages => "cold pages",
            Part::Unanswered => "unanswered",
            Part::Serve => "serve",
        }
    }
}

/// The record of a request.
#[derive(Debug, Default)]
pub struct Timing {
    /// When the request reached the front.
    pub since_ns: u64,
    /// Whether a trace needs all its parts, however short.
    pub is_sampled: bool,
    /// The method of a sampled native request.
    pub name: &'static str,
    /// The keys and sizes of such a request, without its values.
    pub request: String,
    /// The span that its client has named.
    pub parent: Option<Box<TraceParent>>,
    /// Why the request has failed, if it has.
    pub error: Option<&'static str>,
    parts: BTreeMap<Part, u64>,
}

impl Timing {
    /// Returns the record of a request that has not waited.
    pub fn since(since_ns: u64) -> Timing {
        Timing {
            since_ns,
            ..Timing::default()
        }
    }

    fn add(&mut self, part: Part, ns: u64) {
        *self.parts.entry(part).or_default() += ns;
    }

    /// Returns the nanoseconds of the parts, in order. They add up to the time from `began_ns` to `ended_ns`: the parts
    /// are cut off there, and a last part gets the time that no other one has.
    pub fn parts(&self, began_ns: u64, ended_ns: u64) -> Vec<(Part, u64)> {
        let mut parts = self.parts.clone();
        *parts.entry(Part::Queue).or_default() += self.since_ns.saturating_sub(began_ns);
        let last = if parts.contains_key(&Part::Apply) {
            Part::Reply
        } else {
            Part::Serve
        };
        let mut left = ended_ns.saturating_sub(began_ns);
        let fit = |(part, ns): (Part, u64)| {
            let ns = ns.min(left);
            left -= ns;
            (part, ns)
        };
        parts
            .into_iter()
            .chain([(last, u64::MAX)])
            .map(fit)
            .collect()
    }
}

/// Reads the span that a client names by the headers `traceparent` and `tracestate`; `None` if they are invalid.
pub type ParentReader = fn(&[u8], &[u8]) -> Option<TraceParent>;

/// A call over HTTP of which a trace is made.
#[derive(Debug, Clone)]
pub struct Sample {
    /// The span that its client has named.
    pub parent: Option<TraceParent>,
}

/// A connection, and its client's number for a request.
type Key = (ConnectionId, u64);

/// The records of a front.
pub struct Timings {
    /// How many of a million requests are sampled.
    rate: u64,
    rng: Rng,
    /// Present if calls over HTTP are traced.
    read_parent: Option<ParentReader>,
    /// A request that takes longer than this is logged.
    pub(crate) slow_ns: u64,
    open: BTreeMap<Key, Timing>,
    /// The native requests that have ended in this turn.
    pub(crate) ended: Vec<(ConnectionId, Timing)>,
}

impl Timings {
    /// Samples `rate` of a million requests. A request that takes longer than `slow_ns` is logged. Whether it will is
    /// known only at its end, so every wait of a quarter of that time is recorded, to explain it in the log.
    pub fn new(rate: u32, slow_ns: u64, seed: u64) -> Timings {
        Timings {
            rate: rate.into(),
            rng: Rng::new(seed),
            read_parent: None,
            slow_ns,
            open: BTreeMap::new(),
            ended: Vec::new(),
        }
    }

    /// Decides whether a request is sampled.
    #[inline]
    pub fn draw(&mut self) -> bool {
        self.rate > 0 && self.rng.below(1_000_000) < self.rate
    }

    /// Lets [`Timings::sample_call`] sample calls.
    pub fn trace_calls(&mut self, read_parent: ParentReader) {
        self.read_parent = Some(read_parent);
    }

    /// Decides whether a call over HTTP is sampled; `metadata` returns its headers by name. As in etcd, a client that
    /// names its span decides that.
    #[inline]
    pub fn sample_call<'h>(
        &mut self,
        metadata: impl Fn(&str) -> Option<&'h [u8]>,
    ) -> Option<Box<Sample>> {
        let read_parent = self.read_parent?;
        let state = metadata("tracestate").unwrap_or_default();
        let parent = metadata("traceparent").and_then(|parent| read_parent(parent, state));
        let is_sampled = parent
            .as_ref()
            .map_or_else(|| self.draw(), |it| it.is_sampled);
        is_sampled.then(|| Box::new(Sample { parent }))
    }

    /// Gives a request a record, unless there are too many.
    pub(crate) fn open(&mut self, key: Key, since_ns: u64) -> Option<&mut Timing> {
        // In a stall all requests are slow, and would take all records. So they get only half, which leaves space for
        // the sampled ones.
        self.open_below(limits::TIMED_REQUESTS / 2, key, since_ns)
    }

    fn open_below(&mut self, most: usize, key: Key, since_ns: u64) -> Option<&mut Timing> {
        if self.open.len() + self.ended.len() < most {
            Some(
                self.open
                    .entry(key)
                    .or_insert_with(|| Timing::since(since_ns)),
            )
        } else {
            self.open.get_mut(&key)
        }
    }

    /// Records all parts of a request. A native one is described here.
    #[cold]
    pub fn sample(
        &mut self,
        key: Key,
        native: Option<&Request<'_>>,
        now_ns: u64,
    ) -> Option<&mut Timing> {
        let timing = self.open_below(limits::TIMED_REQUESTS, key, now_ns)?;
        timing.is_sampled = true;
        if let Some(request) = native {
            (timing.name, timing.request) = (request_name(request), String::new());
            request_summary::describe(&mut timing.request, request);
        }
        Some(timing)
    }

    /// Returns the record of a request whose wait has ended, if it has or deserves one.
    #[inline]
    pub(crate) fn after_wait(
        &mut self,
        key: Key,
        since_ns: u64,
        now_ns: u64,
    ) -> Option<&mut Timing> {
        match now_ns.saturating_sub(since_ns) >= self.slow_ns / 4 {
            true => self.open(key, since_ns),
            false if self.open.is_empty() => None,
            false => self.open.get_mut(&key),
        }
    }

    /// Records a wait, from `since_ns` until `now_ns`.
    #[inline]
    pub(crate) fn waited(&mut self, key: Key, part: Part, since_ns: u64, now_ns: u64) {
        if let Some(timing) = self.after_wait(key, since_ns, now_ns) {
            timing.add(part, now_ns.saturating_sub(since_ns));
        }
    }

    /// Records the error of a request that has a record.
    pub(crate) fn fail(&mut self, key: Key, error: &'static str) {
        if let Some(timing) = self.open.get_mut(&key) {
            timing.error = Some(error);
        }
    }

    /// Removes the record of a request that has ended.
    #[inline]
    pub fn take(&mut self, key: Key) -> Option<Timing> {
        if self.open.is_empty() {
            None
        } else {
            self.open.remove(&key)
        }
    }

    /// Drops the records of a closed connection.
    pub(crate) fn forget(&mut self, id: ConnectionId) {
        while let Some((&key, _)) = self.open.range((id, 0)..=(id, u64::MAX)).next() {
            self.open.remove(&key);
        }
    }

    /// Drops the records that nobody has taken, because their clients had given up.
    pub(crate) fn expire(&mut self, now_ns: u64) {
        let limit_ns = TIMED_REQUEST_MS * 1_000_000;
        self.open
            .retain(|_, timing| now_ns.saturating_sub(timing.since_ns) < limit_ns);
    }
}

/// Adds the parts of a write that has waited for the replica from `since_ns` until `applied_ns`.
#[cold]
pub(crate) fn add_write(timing: &mut Timing, since_ns: u64, batch: &BatchTimes, applied_ns: u64) {
    let mut from_ns = since_ns;
    for (part, until_ns) in [
        (Part::Queue, batch.proposed_ns),
        (Part::Forwarding, batch.appended_ns),
        (Part::LogSync, batch.synced_ns),
        (Part::Majority, batch.committed_ns),
        (Part::Apply, applied_ns),
    ] {
        // A quorum of other members may have the entry before this member's disk does, so the times need not be in
        // order. A part that ends before the previous one gets 0, and none extends beyond `applied_ns`.
        let ns = until_ns.min(applied_ns).saturating_sub(from_ns);
        if ns > 0 || part != Part::Forwarding {
            timing.add(part, ns);
        }
        from_ns += ns;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_of_a_write_gets_its_own_time() {
        for (committed_ns, expected) in [(25, [3, 3, 4, 6, 15, 7]), (17, [3, 3, 4, 0, 21, 7])] {
            let batch = BatchTimes {
                sequence: 1,
                proposed_ns: 12,
                appended_ns: 15,
                synced_ns: 19,
                committed_ns,
            };
            let mut timing = Timing::since(10);
            add_write(&mut timing, 10, &batch, 40);
            assert_eq!(
                Vec::from_iter(timing.parts(9, 47).iter().map(|part| part.1)),
                expected
            );
        }
    }

    #[test]
    fn samples_have_their_rate_and_records_their_bound() {
        let mut timings = Timings::new(1_000, 400, 1);
        assert!((850..1_150).contains(&(0..1_000_000).filter(|_| timings.draw()).count()));
        let id = ConnectionId::new(0, 0);
        timings.waited((id, 0), Part::Barrier, 0, 99);
        assert!(timings.open.is_empty());
        (1..20_000).for_each(|number| timings.waited((id, number), Part::Barrier, 0, 100));
        timings.sample((id, 0), None, 1);
        assert_eq!(timings.open.len(), limits::TIMED_REQUESTS / 2 + 1);
        timings.expire(TIMED_REQUEST_MS * 1_000_000);
        assert_eq!(timings.open.len(), 1);
        timings.forget(id);
        assert!(timings.open.is_empty());
    }
}
