//! The clients of a timed cluster, and the latencies that they see.

use super::machine::Machine;
use crate::SECOND;
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage};
use quoin_protocol::api::{PutRequest, Request};
use quoin_state::apply::OutcomeKind;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The mean time from a response to the arrival of the same client's next request.
const TURNAROUND_NS: u64 = 100_000;

/// What clients ask for.
#[derive(Debug, Clone, Copy)]
pub enum Call {
    /// A put with a value of this many bytes.
    Put(usize),
    /// A linearizable read.
    Read,
}

/// Names a group of equal clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupId(usize);

struct Group {
    /// The position of the member that serves it.
    at: usize,
    call: Call,
    /// The mean time between two calls; `None` if each client waits for its response.
    interval_ns: Option<u64>,
    is_stopped: bool,
    /// When each successful call has ended, and how long it has taken.
    ended: Vec<(u64, u64)>,
}

/// A summary of the calls of a group.
#[derive(Debug)]
pub struct Latencies {
    pub per_second: u64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub max_us: u64,
}

/// All clients.
#[derive(Default)]
pub struct Clients {
    groups: Vec<Group>,
    /// The next calls, each with its time and its number.
    planned: BTreeSet<(u64, u64, GroupId)>,
    calls: u64,
    /// The calls without a response by their numbers, each with its time.
    waiting: BTreeMap<u64, (u64, GroupId)>,
    now_ns: u64,
}

impl Clients {
    /// Adds clients that each wait for a response before their next call.
    pub fn add_waiting(&mut self, at: usize, call: Call, count: usize) -> GroupId {
        let group = self.add(at, call, None);
        (1..count).for_each(|_| self.plan(group, self.now_ns));
        group
    }

    /// Adds clients that make this many calls a second, however long the responses take.
    pub fn add_steady(&mut self, at: usize, call: Call, per_second: u64) -> GroupId {
        self.add(at, call, Some(SECOND / per_second))
    }

    fn add(&mut self, at: usize, call: Call, interval_ns: Option<u64>) -> GroupId {
        let group = GroupId(self.groups.len());
        self.groups.push(Group {
            at,
            call,
            interval_ns,
            is_stopped: false,
            ended: Vec::new(),
        });
        self.plan(group, self.now_ns);
        group
    }

    /// Ends the calls of a group.
    pub fn stop(&mut self, group: GroupId) {
        self.groups[group.0].is_stopped = true;
    }

    fn plan(&mut self, group: GroupId, at_ns: u64) {
        if !self.groups[group.0].is_stopped {
            self.calls += 1;
            self.planned.insert((at_ns, self.calls, group));
        }
    }

    /// Returns when the next call arrives.
    pub fn next_due_ns(&self) -> Option<u64> {
        self.planned.first().map(|(at_ns, ..)| *at_ns)
    }

    /// Passes the calls that are due to their members.
    pub fn send(&mut self, machines: &mut [Machine], now_ns: u64, rng: &mut Rng) {
        self.now_ns = now_ns;
        while self.next_due_ns().is_some_and(|at_ns| at_ns <= now_ns) {
            let (_, number, id) = self.planned.pop_first().expect("one is due");
            self.waiting.insert(number, (now_ns, id));
            let group = &self.groups[id.0];
            match group.call {
                Call::Put(bytes) => {
                    let (key, value) = ([number as u8], vec![7; bytes]);
                    machines[group.at].write(number, &Request::Put(PutRequest::new(&key, &value)));
                }
                Call::Read => machines[group.at].send(FrontMessage::ReadBarrier {
                    front: FrontId(0),
                    token: number,
                }),
            }
            if let Some(interval_ns) = group.interval_ns {
                self.plan(id, now_ns + rng.below(2 * interval_ns));
            }
        }
    }

    /// Accepts a message for a front, which leaves the replica at `at_ns`. No write may fail.
    pub fn receive(&mut self, input: FrontInput, at_ns: u64, rng: &mut Rng) {
        match input {
            FrontInput::Replies(replies) => {
                for reply in replies.list {
                    assert_eq!(reply.outcome.kind, OutcomeKind::HeaderOnly);
                    self.end(reply.waiter.0, true, at_ns, rng);
                }
            }
            FrontInput::ReadReady { token, ok } => self.end(token, ok, at_ns, rng),
            _ => {}
        }
    }

    fn end(&mut self, number: u64, has_succeeded: bool, at_ns: u64, rng: &mut Rng) {
        let (sent_ns, id) = self.waiting.remove(&number).expect("one response each");
        let group = &mut self.groups[id.0];
        if has_succeeded {
            group.ended.push((at_ns, at_ns - sent_ns));
        }
        if group.interval_ns.is_none() {
            self.plan(id, at_ns + rng.below(2 * TURNAROUND_NS));
        }
    }

    /// Returns how long the last successful call of a group has taken.
    pub fn last_latency_ns(&self, group: GroupId) -> Option<u64> {
        let last = self.groups[group.0].ended.last();
        last.map(|(_, took_ns)| *took_ns)
    }

    /// Summarizes the calls of a group that have ended in a span of time.
    pub fn latencies(&self, group: GroupId, span_ns: Range<u64>) -> Latencies {
        let ended = self.groups[group.0].ended.iter();
        let within = ended.filter(|(at_ns, _)| span_ns.contains(at_ns));
        let mut sorted: Vec<u64> = within.map(|(_, took_ns)| took_ns / 1_000).collect();
        sorted.sort_unstable();
        Latencies {
            max_us: *sorted.last().expect("a call has ended"),
            per_second: sorted.len() as u64 * SECOND / (span_ns.end - span_ns.start),
            p50_us: sorted[sorted.len() / 2],
            p99_us: sorted[sorted.len() * 99 / 100],
        }
    }
}
