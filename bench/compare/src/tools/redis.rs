//! Redis' own load tool.

use std::path::Path;
use std::process::Command;

use super::load_tool::{LoadTool, ToolResult, output, unreadable_output};
use crate::load::Load;

/// Returns redis-benchmark with the same keys, values, connections and pipeline depth as our tool.
pub fn tool(program: &Path, load: Load) -> LoadTool {
    let program = program.to_path_buf();
    LoadTool {
        name: "redis-benchmark".into(),
        in_flight: load.connections * load.each,
        run: Box::new(move |address, length| {
            let total = length.requests(20_000);
            let mut command = Command::new(&program);
            command.args(["-h", "127.0.0.1", "--csv"]);
            for (flag, value) in [
                ("-p", u64::from(address.port())),
                ("-c", load.connections as u64),
                ("-P", load.each as u64),
                ("-n", total),
                ("-r", load.data.keys),
            ] {
                command.args([flag, &value.to_string()]);
            }
            // The placeholder becomes 12 digits.
            let key = "000000000000__rand_int__";
            if load.writes() {
                command.args(["SET", key, &"v".repeat(load.data.value_size)]);
            } else {
                command.args(["GET", key]);
            }
            let text = output(&mut command)?;
            parse(&text, total).ok_or_else(|| unreadable_output(&program, &text))
        }),
    }
}

fn parse(text: &str, total: u64) -> Option<ToolResult> {
    let mut lines = text.lines().filter(|line| line.starts_with('"'));
    let names: Vec<&str> = lines.next()?.split("\",\"").collect();
    // The first field is the command itself and may contain anything, so count from the end.
    let last = lines.next_back()?.trim_end_matches('"');
    let values: Vec<&str> = last.rsplit("\",\"").collect();
    let value = |name: &str| {
        let from_end = names
            .iter()
            .rev()
            .position(|field| field.trim_matches('"') == name)?;
        values.get(from_end)?.parse::<f64>().ok()
    };
    let p99_us = value("p99_latency_ms").map(|ms| ms * 1000.0);
    Some(ToolResult::new(value("rps")?, p99_us, total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redis_benchmark_is_read() {
        let text = "\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\
             \"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n\
             \"SET \",\" k\",\"178041.55\",\"8.761\",\"2.544\",\"6.295\",\"20.015\",\"40.895\",\
             \"67.199\"\n";
        let expected = ToolResult::new(178_041.55, Some(40_895.0), 5);
        assert_eq!(parse(text, 5), Some(expected));
        assert_eq!(parse("", 5), None);
    }
}
