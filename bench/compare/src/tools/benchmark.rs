//! etcd's own load tool. It cannot measure the latency of watches under load, because its
//! `watch-latency` writes one key at a time.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::load_tool::{LoadTool, RunLength, ToolResult, output, unreadable_output};
use super::prepared::KEY;
use crate::load::{Call, Load};

/// Returns the tool for exactly this load; `None` if the tool cannot send it.
pub fn tool(program: &Path, load: Load) -> Option<LoadTool> {
    let clients = load.connections * load.each;
    match load.call {
        Call::FanOut => Some(fan_out(program.to_path_buf(), load)),
        Call::Put | Call::Get | Call::KeepAlive => {
            Some(with_clients(program, load, load.connections, clients))
        }
        Call::Watch | Call::List | Call::ListStream => None,
    }
}

/// Returns the tool with the settings under which etcd is fastest, or with several from which the
/// best result counts.
pub fn best_tools(program: &Path, load: Load, client_counts: &[usize]) -> Vec<LoadTool> {
    match load.call {
        // The tool has one request in flight per client, so try different numbers of clients.
        Call::Put if load.each > 1 => client_counts
            .iter()
            .map(|&count| with_clients(program, load, count, count))
            .collect(),
        Call::KeepAlive => vec![with_clients(program, load, load.connections, 400)],
        _ => tool(program, load).into_iter().collect(),
    }
}

fn with_clients(program: &Path, load: Load, connections: usize, clients: usize) -> LoadTool {
    let program = program.to_path_buf();
    // More connections would only slow etcd down: its documentation uses 100 for 1000 clients.
    let connections = connections.min(100);
    LoadTool {
        name: format!("etcd benchmark, {connections} connections, {clients} clients"),
        in_flight: clients,
        run: Box::new(move |address, length| {
            let run = |total: u64| {
                let mut command = command(&program, load);
                for (flag, value) in [
                    ("--endpoints", address.to_string()),
                    ("--total", total.to_string()),
                    ("--conns", connections.to_string()),
                    ("--clients", clients.to_string()),
                ] {
                    command.args([flag, &value]);
                }
                let text = output(&mut command)?;
                parse(&text, total).ok_or_else(|| unreadable_output(&program, &text))
            };
            let least = 2 * clients as u64 + 500;
            match length.rate {
                Some(_) => run(length.requests(least)),
                // A short run is dominated by connecting; its rate is only an estimate for the next
                // run.
                None => run(RunLength {
                    rate: Some(run(least)?.rate()),
                    ..length
                }
                .requests(500)),
            }
        }),
    }
}

fn command(program: &Path, load: Load) -> Command {
    let mut command = Command::new(program);
    match load.call {
        Call::Put => {
            command.args(["put", "--key-size", "24"]);
            command.args(["--val-size", &load.data.value_size.to_string()]);
            command.args(["--key-space-size", &load.data.keys.to_string()]);
        }
        Call::KeepAlive => {
            command.arg("lease-keepalive");
        }
        _ => {
            command.args(["range", KEY, "--consistency=l"]);
        }
    }
    command
}

fn fan_out(program: PathBuf, load: Load) -> LoadTool {
    let watches = (load.connections * load.each) as u64;
    LoadTool {
        name: "etcd benchmark".into(),
        in_flight: 1,
        run: Box::new(move |address, length| {
            let puts = (length.requests(10 * watches) / watches).max(1);
            let mut command = Command::new(&program);
            command.args(["watch", "--endpoints", &address.to_string()]);
            for (flag, value) in [
                ("--conns", load.connections as u64),
                ("--clients", load.connections as u64),
                ("--streams", load.connections as u64),
                ("--watch-per-stream", load.each as u64),
                ("--watched-key-total", 1),
                ("--put-total", puts),
            ] {
                command.args([flag, &value.to_string()]);
            }
            let text = output(&mut command)?;
            text.split_once("Watch events received summary:")
                .filter(|_| !has_errors(&text))
                .and_then(|(_, summary)| parse(summary, puts * watches))
                .map(|found| ToolResult::new(found.rate(), None, found.requests))
                .ok_or_else(|| unreadable_output(&program, &text))
        }),
    }
}

fn has_errors(text: &str) -> bool {
    text.contains("Error distribution:")
}

/// Parses the rate and the p99 of `total` requests; `None` if some failed.
fn parse(text: &str, total: u64) -> Option<ToolResult> {
    let (_, rest) = text.split_once("Requests/sec:")?;
    let rate = rest.split_whitespace().next()?.parse::<f64>().ok()?;
    let p99 = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("99% in "));
    let p99 = p99.and_then(|rest| rest.split(' ').next()?.parse::<f64>().ok());
    let is_good = rate > 0.0 && !has_errors(text);
    is_good.then(|| ToolResult::new(rate, p99.map(|seconds| seconds * 1e6), total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcds_benchmark_is_read() {
        let text = "Summary:\n  Requests/sec:\t2297.6784\n\n  99% in 0.1180 secs.\n";
        let found = ToolResult::new(2297.6784, Some(118_000.0), 5);
        assert_eq!(parse(text, 5), Some(found));
        assert_eq!(parse(&format!("{text}Error distribution:\n"), 5), None);
        assert_eq!(parse("usage", 5), None);
    }
}
