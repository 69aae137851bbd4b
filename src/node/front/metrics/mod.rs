//! What a front counts and times, for metrics, traces and the log of slow requests. None of it affects a response.

pub mod call_counters;
pub mod counts;
pub mod logged_request;
pub mod prefix_counts;
pub mod timed_call;
pub mod timings;

use crate::requests::ids::ConnectionId;
use call_counters::CallCounters;
use counts::FrontCounts;
use prefix_counts::PrefixCounter;
use quoin_etcd::Code;
use quoin_state::limits;
use std::sync::Arc;
use timed_call::{EndedCall, TimedCall};
use timings::Timings;

/// All that one front counts and times.
pub struct FrontMetrics {
    pub prefix_counter: PrefixCounter,
    /// Counters since the start; the fields for current values are unused here.
    pub counts: FrontCounts,
    pub timings: Timings,
    pub call_counters: Arc<CallCounters>,
    /// The calls that have ended in this turn, and were sampled or slow.
    ended_calls: Vec<(ConnectionId, Box<EndedCall>)>,
}

impl FrontMetrics {
    /// Begins with timings that sample no request.
    pub fn new() -> FrontMetrics {
        FrontMetrics {
            prefix_counter: PrefixCounter::default(),
            counts: FrontCounts::default(),
            timings: Timings::new(0, u64::MAX, 0),
            call_counters: Arc::default(),
            ended_calls: Vec::new(),
        }
    }

    /// Counts the end of a connection's call, and keeps it for the worker if it was sampled or slow.
    pub fn record_end(
        &mut self,
        call: &mut TimedCall,
        key: (ConnectionId, u64),
        code: Code,
        now_ns: u64,
    ) {
        let (method, took_ns) = call.elapsed(now_ns);
        self.call_counters.of(method).record_end(code, took_ns);
        if let Some(ended) = call.end(&mut self.timings, key, code, now_ns)
            && self.ended_calls.len() < limits::TIMED_REQUESTS
        {
            self.ended_calls.push((key.0, Box::new(ended)));
        }
    }

    pub fn has_ended_calls(&self) -> bool {
        !self.ended_calls.is_empty()
    }

    pub fn take_ended_calls(&mut self) -> impl Iterator<Item = (ConnectionId, Box<EndedCall>)> {
        self.ended_calls.drain(..)
    }

    /// Drops what was recorded about the requests of a closed connection.
    pub fn forget(&mut self, connection: ConnectionId) {
        self.prefix_counter.forget(connection);
        self.timings.forget(connection);
    }
}
