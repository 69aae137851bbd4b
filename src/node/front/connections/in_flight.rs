//! The unfinished requests and calls of one connection.

use super::budget::Budgets;
use quoin_protocol::api;

/// A connection with this many unanswered requests pipelines them.
const PIPELINE_DEPTH: usize = 8;

/// A connection's part of the budgets for requests and long calls.
#[derive(Debug, Default)]
pub struct InFlight {
    /// Unanswered requests, and their bytes.
    requests: usize,
    request_bytes: usize,
    /// Bytes reserved for the responses to these requests.
    reserved_bytes: usize,
    /// Bytes that the connection's calls hold until they end.
    long_call_bytes: usize,
    /// The number of reads that were parked for lack of memory, and have not been resumed. At a limit, further native
    /// frames wait; see `Connection::must_hold_input`.
    pub reads_without_memory: usize,
    /// The part of `reserved_bytes` for those of these reads that have got their memory, and wait for their turn. While
    /// it is large, the connection's other parked reads get none; see `Client::has_reserved_much`.
    pub reserved_for_reads: usize,
}

impl InFlight {
    /// Returns the number of unanswered requests.
    pub fn len(&self) -> usize {
        self.requests
    }

    pub fn is_empty(&self) -> bool {
        self.requests == 0
    }

    /// Returns whether the client sends many requests without waiting for their responses.
    pub fn is_pipeline(&self) -> bool {
        self.requests >= PIPELINE_DEPTH
    }

    pub fn request_bytes(&self) -> usize {
        self.request_bytes
    }

    pub fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    /// Adds `count` requests of `bytes` in all, with `response_bytes` reserved for their responses.
    #[inline]
    pub fn add(&mut self, count: usize, bytes: usize, response_bytes: usize) {
        self.requests += count;
        self.request_bytes += bytes;
        self.reserved_bytes += response_bytes;
    }

    /// Reserves `bytes` for the response to a request that was added before.
    pub fn reserve(&mut self, bytes: usize) {
        self.reserved_bytes += bytes;
    }

    /// Removes requests that were added with these sizes.
    #[inline]
    pub(super) fn remove(&mut self, count: usize, bytes: usize, response_bytes: usize) {
        assert!(
            self.reserved_bytes >= response_bytes,
            "a request is answered twice"
        );
        self.requests -= count;
        self.request_bytes -= bytes;
        self.reserved_bytes -= response_bytes;
    }

    pub(super) fn charge_long_call(
        &mut self,
        bytes: usize,
        budgets: &mut Budgets,
    ) -> Result<(), api::Error> {
        budgets.charge_long_call(bytes, self.long_call_bytes)?;
        self.long_call_bytes += bytes;
        Ok(())
    }

    pub(super) fn release_long_call(&mut self, bytes: usize, budgets: &mut Budgets) {
        budgets.release_long_call(bytes);
        self.long_call_bytes -= bytes;
    }
}
