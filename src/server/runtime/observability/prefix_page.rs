//! `/quoin/prefixes`: the calls by the prefix of the key, for `quoinctl top`.

use super::metrics::Metrics;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin_front::CallCounts;
use std::fmt::Write as _;

/// Returns a line of JSON for each prefix and worker. The prefix is in base64; it is missing in the
/// line that counts the calls for all prefixes beyond the limit.
pub fn text(metrics: &Metrics) -> String {
    let counts = |counts: &CallCounts| {
        let CallCounts {
            calls,
            bytes,
            latency_ns,
        } = counts;
        format!("{{\"calls\":{calls},\"bytes\":{bytes},\"latency_ns\":{latency_ns}}}")
    };
    let mut text = String::new();
    for prefix in metrics.workers.iter().flat_map(|worker| worker.prefixes()) {
        let name = prefix.prefix.as_ref().map_or(String::new(), |name| {
            format!("\"prefix\":\"{}\",", STANDARD.encode(name))
        });
        let reads = counts(&prefix.reads);
        let writes = counts(&prefix.writes);
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{{{name}\"reads\":{reads},\"writes\":{writes}}}");
    }
    text
}
