//! The result as a table for the terminal.

use std::fmt::Write as _;

use super::{KIND_PERCENTILES, Outcome, digits, format_count, latency_text, percentile_name};

/// Returns the result as lines of text.
pub fn render(outcome: &Outcome) -> String {
    let mut text = String::new();
    settings(outcome, &mut text);
    let _ = writeln!(
        text,
        "  throughput {:>12}/s   {} {} in {:.1} s",
        format_count(outcome.throughput),
        format_count(outcome.good as f64),
        outcome.item_name,
        outcome.seconds
    );
    for (percentile, latency) in &outcome.percentiles {
        let name = percentile_name(*percentile);
        let _ = writeln!(text, "  {name:<10} {:>12}", latency_text(*latency));
    }
    if outcome.unsent > 0 {
        let _ = writeln!(
            text,
            "  unsent     {:>12}   requests were due but never sent; the latencies include their wait",
            format_count(outcome.unsent as f64)
        );
    }
    let _ = writeln!(
        text,
        "  failed     {:>12}",
        format_count(outcome.failed() as f64)
    );
    for (failure, count) in &outcome.errors {
        let _ = writeln!(text, "    {:>10}  {failure}", format_count(*count as f64));
    }
    for (name, value) in &outcome.extra_figures {
        let _ = writeln!(text, "  {name:<10} {value:>12}");
    }
    kinds(outcome, &mut text);
    if let Some(warning) = outcome.tool_warning() {
        let _ = writeln!(text, "\n{warning}");
    }
    text
}

/// Appends what was run.
fn settings(outcome: &Outcome, text: &mut String) {
    let setting = |name| outcome.setting(name);
    if outcome.kinds.is_empty() {
        let pacing = match outcome.rate {
            Some(rate) => format!("open loop at {rate} requests/s"),
            None => "closed loop".to_string(),
        };
        let _ = writeln!(
            text,
            "{} on {} at {}: {} connections, each {} in flight, {pacing}",
            setting("workload"),
            setting("target"),
            setting("endpoints"),
            setting("connections"),
            setting("in flight"),
        );
        for name in ["client", "prefix"] {
            if !setting(name).is_empty() {
                let _ = writeln!(text, "{name}: {}", setting(name));
            }
        }
        if !setting("keys").is_empty() {
            let _ = writeln!(
                text,
                "{} keys of {} bytes ({}), values of {} bytes",
                setting("keys"),
                setting("key size"),
                setting("distribution"),
                setting("value size"),
            );
        }
    } else {
        for (name, value) in &outcome.settings {
            let _ = writeln!(text, "{name}: {value}");
        }
    }
    text.push('\n');
}

/// Appends a line for each kind of call.
fn kinds(outcome: &Outcome, text: &mut String) {
    if outcome.kinds.is_empty() {
        return;
    }
    let _ = write!(text, "\n  {:<12} {:>9}", "", "per s");
    for percentile in KIND_PERCENTILES {
        let _ = write!(text, " {:>9}", percentile_name(percentile));
    }
    let _ = writeln!(text, " {:>8} {:>8}", "failed", "unsent");
    for kind in &outcome.kinds {
        let _ = write!(text, "  {:<12} {:>9}", kind.name, digits(kind.throughput));
        for latency in kind.latencies {
            let _ = write!(text, " {:>9}", latency_text(latency));
        }
        let _ = writeln!(text, " {:>8} {:>8}", kind.failed, kind.unsent);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_heading_names_the_loop() {
        for (rate, end) in [
            (Some(1000.0), "in flight, open loop at 1000 requests/s\n"),
            (None, "in flight, closed loop\n"),
        ] {
            let text = super::render(&super::Outcome {
                rate,
                kinds: Vec::new(),
                ..super::super::tests::sample()
            });
            assert!(text.contains(end), "{text}");
        }
    }

    #[test]
    fn the_table_names_every_figure() {
        let text = super::render(&super::super::tests::sample());
        for wanted in [
            "2 000/s",
            "p50 ",
            "p90 ",
            "p99 ",
            "p99.9 ",
            "p99.99 ",
            "max ",
            "failed",
            "timed out",
            "unsent ",
            "17 <of> them",
            "update ",
        ] {
            assert!(text.contains(wanted), "{wanted} is missing in\n{text}");
        }
    }
}
