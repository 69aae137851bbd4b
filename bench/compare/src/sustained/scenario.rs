//! What the sustained rows measure.

use crate::figure::Figure;
use crate::load::KeySizes;
use quoin_bench::sustained::Writes;

/// The 99th percentile of the time from a write to its event.
pub const EVENT_P99: Figure = Figure::P99Of("event");

/// A sustained load with 50 x 32 requests in flight, and its servers.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub writes: Writes,
    /// The number of keys in the store.
    pub keys: u64,
    pub variant: Variant,
}

/// The servers of a scenario, and how they are driven.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    /// One server, in its own protocol.
    Single,
    /// The same with keys of 240 bytes.
    LongKeys,
    /// The same with one key of 512 bytes in a hundred, and for comparison without these.
    MixedKeys,
    /// One server, over gRPC, with 50 x 8 requests in flight.
    Grpc,
    /// The same with 50 x 32, which saturate a worker.
    Overload,
    /// One server with the threads of a large machine, for a third of the time, without compactions.
    Threads,
    /// The leader of three members.
    Cluster,
    /// Three members that are killed at random.
    Kills,
}

impl Variant {
    /// Returns the sizes of the keys in the store.
    pub fn key_sizes(self) -> KeySizes {
        match self {
            Variant::LongKeys => KeySizes::Long,
            Variant::MixedKeys => KeySizes::Mixed,
            _ => KeySizes::Short,
        }
    }
}
