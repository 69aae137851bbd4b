//! What a front counts and times, for metrics, traces and the log of slow requests. None of it affects a response.

pub mod call_counters;
pub mod counts;
pub mod logged_request;
pub mod prefix_counts;
pub mod timed_call;
pub mod timings;
