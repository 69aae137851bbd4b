//! The profile of the heap, from the allocations that jemalloc has sampled.

use super::format::{Profile, Stack};
use crate::runtime::machine::allocator;
use std::io;
use std::time::Duration;

/// The functions of jemalloc, and those of Rust that only lead to it.
const ALLOCATOR: &str = "_rjem_.*|do_rallocx|.*__rust_.*alloc.*|<?alloc::(alloc|raw_vec)::.*";

/// Returns where the memory that is in use was allocated.
pub fn profile() -> io::Result<Profile> {
    let dump = allocator::sampled_allocations()?;
    parse(&String::from_utf8_lossy(&dump))
        .ok_or_else(|| io::Error::other("the allocator's dump has an unknown format"))
}

/// Parses a dump. A line `@ ADDRESS...` is followed by `t*: OBJECTS: BYTES [...]`.
fn parse(dump: &str) -> Option<Profile> {
    let mut lines = dump.lines();
    let period: u64 = lines.next()?.strip_prefix("heap_v2/")?.parse().ok()?;
    let mut samples = Vec::new();
    while let Some(stack) = lines.find_map(|line| line.strip_prefix('@')) {
        let addresses = stack.split_whitespace().map(|word| {
            let after_call = u64::from_str_radix(word.strip_prefix("0x")?, 16).ok()?;
            Some(after_call.saturating_sub(1))
        });
        let thread = String::new();
        let addresses = addresses.collect::<Option<_>>()?;
        let mut words = lines.next()?.trim().strip_prefix("t*:")?.split_whitespace();
        let mut number = || words.next()?.trim_end_matches(':').parse::<f64>().ok();
        let objects = number()?;
        let bytes = number()?;
        if objects > 0.0 && bytes > 0.0 {
            // A small allocation is rarely sampled, so its sample stands for many.
            let chance = 1.0 - (-bytes / objects / period as f64).exp();
            let values = [objects, bytes].map(|value| (value / chance) as u64);
            samples.push((Stack { thread, addresses }, values));
        }
    }
    Some(Profile {
        units: [("inuse_objects", "count"), ("inuse_space", "bytes")],
        period,
        duration: Duration::ZERO,
        hidden: ALLOCATOR,
        samples,
    })
}
