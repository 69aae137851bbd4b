//! The metrics of logins, and of requests that were refused for their user. No label names a user.

use super::metrics::Metrics;
use super::text_format::family;
use quoin_front::AccessCounts;
use std::fmt::Write as _;

/// Appends the metrics of this module.
pub fn put_access(text: &mut String, metrics: &Metrics) {
    let fronts = Vec::from_iter(metrics.workers.iter().map(|worker| worker.front().access));
    let sum = |of: &dyn Fn(&AccessCounts) -> u64| fronts.iter().map(of).sum::<u64>();
    let name = "quoin_auth_logins_total";
    family(
        text,
        name,
        "counter",
        "Logins with a password while authentication is enabled.",
    );
    for (result, count) in [
        ("success", sum(&|front| front.logins)),
        ("failure", sum(&|front| front.failed_logins)),
        ("throttled", sum(&|front| front.throttled_logins)),
    ] {
        // Writing to a string cannot fail, here and below.
        let _ = writeln!(text, "{name}{{result=\"{result}\"}} {count}");
    }
    let name = "quoin_auth_refusals_total";
    family(
        text,
        name,
        "counter",
        "Requests denied and watches ended by access control.",
    );
    for (at, (_, reason)) in AccessCounts::REASONS.iter().enumerate() {
        let count = sum(&|front| front.refusals[at]);
        let _ = writeln!(text, "{name}{{reason=\"{reason}\"}} {count}");
    }
}
