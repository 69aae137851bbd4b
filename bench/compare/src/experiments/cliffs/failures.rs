//! Counts the calls that are refused or hang.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::figure::{Figure, Sample};
use quoin_bench::grpc::{Client, Request};

/// The time after which a call counts as hung. It exceeds quoin's own waits for memory and for readers.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of failed calls, by their reason.
#[derive(Default)]
pub struct Failures(BTreeMap<String, u32>);

impl Failures {
    /// Makes a call; returns its response unless it has failed.
    pub async fn call(&mut self, client: &Client, request: &Request) -> Option<Bytes> {
        self.record(within(CALL_TIMEOUT, client.call(request)).await)
    }

    /// Makes all calls at once; returns the results of those that succeed in time, in any order.
    pub async fn call_all<T: Send + 'static>(
        &mut self,
        limit: Duration,
        calls: impl Iterator<Item = impl Future<Output = Result<T, String>> + Send + 'static>,
    ) -> Vec<T> {
        let tasks: JoinSet<_> = calls.map(|call| within(limit, call)).collect();
        let results = tasks.join_all().await.into_iter();
        results.filter_map(|result| self.record(result)).collect()
    }

    /// Returns the value of a success, or counts the failure.
    pub fn record<T>(&mut self, result: Result<T, String>) -> Option<T> {
        result
            .map_err(|why| *self.0.entry(why).or_default() += 1)
            .ok()
    }

    /// Returns a sample with the number of failures; their reasons follow the description `load`.
    pub fn into_sample(self, mut load: String) -> Sample {
        for (why, count) in &self.0 {
            load += &format!("; {count} failed: {why}");
        }
        Sample::of(load).with(Figure::Failures, self.0.values().sum::<u32>().into())
    }

    /// Returns that sample with a time. It misses its bar after any failure, because a refusal is fast.
    pub fn into_timed_sample(self, load: String, figure: Figure, time: f64) -> Sample {
        Sample {
            doubt: (!self.0.is_empty()).then_some("calls were refused or hung"),
            ..self.into_sample(load).with(figure, time)
        }
    }
}

/// Turns a call that takes longer than `limit` into a failure.
pub async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, impl Into<String>>>,
) -> Result<T, String> {
    match timeout(limit, call).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(format!("no response in {} s", limit.as_secs())),
    }
}
