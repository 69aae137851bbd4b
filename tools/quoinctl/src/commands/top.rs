//! `top`: which prefixes receive the most calls, and how long these take.

use super::usage::Grouping;
use crate::context::Context;
use crate::error::{CommandError, exit, exit_code};
use crate::output::{Printer, format_bytes};
use crate::printable::escaped;
use crate::remote::fields::number;
use crate::remote::{Page, Remote};
use crate::screen;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::ops::AddAssign;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub struct TopArgs {
    #[command(flatten)]
    grouping: Grouping,
    /// Seconds between reports
    // At most 60, because a server stops counting two minutes after its counts were last read.
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=60))]
    interval: u64,
    /// Stop after this number of reports
    #[arg(long, value_name = "N")]
    reports: Option<u64>,
}

/// The most groups in a report, so that it fits into a terminal of 24 lines.
const GROUPS_MAX: usize = 18;

/// Prints the busiest prefixes from time to time. A server begins to count calls by prefix when the
/// counts are first requested.
pub fn top(context: &mut Context<'_>, arguments: &TopArgs) -> Result<(), CommandError> {
    let (mut before, _) = read_servers(context)?;
    for _ in 0..arguments.reports.unwrap_or(u64::MAX) {
        std::thread::sleep(Duration::from_secs(arguments.interval));
        let now = read_servers(context);
        let printer = &mut context.output.printer;
        screen::clear(printer.to)?;
        let (now, unreachable) = match now {
            // A server may be restarting.
            Err(error) if error.is_unreachable() => {
                printer.line(error)?;
                printer.to.flush()?;
                continue;
            }
            now => now?,
        };
        let mut groups = BTreeMap::<Vec<u8>, Activity>::new();
        for server in &now {
            // A server that could not be reached before is included in the next report.
            let known = before.iter().find(|old| old.endpoint == server.endpoint);
            if let Some(old) = known {
                printer.line(server.since(old))?;
                server.add_groups(old, &arguments.grouping, &mut groups);
            }
        }
        for endpoint in unreachable {
            printer.line(format_args!(
                "{endpoint} does not respond; its calls are left out"
            ))?;
        }
        printer.line("")?;
        report(groups, printer)?;
        before = now;
    }
    Ok(())
}

/// Calls of one kind: their number, the bytes of requests and responses, and the sum of their
/// latencies in nanoseconds. They are totals, or numbers per second.
#[derive(Debug, Default, Clone, Copy)]
struct Calls {
    calls: f64,
    bytes: f64,
    latency_ns: f64,
}

impl Calls {
    fn read(value: &Value) -> Calls {
        Calls {
            calls: number(&value["calls"]),
            bytes: number(&value["bytes"]),
            latency_ns: number(&value["latency_ns"]),
        }
    }

    /// Returns the calls per second since `before`.
    fn rate(&self, before: &Calls, seconds: f64) -> Calls {
        // A server that has restarted counts from 0 again.
        let before = if self.calls < before.calls {
            Calls::default()
        } else {
            *before
        };
        Calls {
            calls: (self.calls - before.calls) / seconds,
            bytes: (self.bytes - before.bytes) / seconds,
            latency_ns: (self.latency_ns - before.latency_ns) / seconds,
        }
    }

    /// Returns the mean latency in milliseconds, as text.
    fn latency(&self) -> String {
        if self.calls > 0.0 {
            format!("{:.1}", self.latency_ns / self.calls / 1e6)
        } else {
            "-".to_owned()
        }
    }
}

impl AddAssign for Calls {
    fn add_assign(&mut self, other: Calls) {
        self.calls += other.calls;
        self.bytes += other.bytes;
        self.latency_ns += other.latency_ns;
    }
}

/// The calls for the keys of a group.
#[derive(Debug, Default, Clone, Copy)]
struct Activity {
    reads: Calls,
    writes: Calls,
}

/// The counts of a server at the time `at`.
struct Server {
    endpoint: String,
    at: Instant,
    /// The current number of connections.
    connections: f64,
    /// All calls by prefix; `None` stands for the prefixes that the server does not distinguish.
    prefixes: BTreeMap<Option<Vec<u8>>, Activity>,
}

/// Reads the state of all servers that can be reached. Also returns the endpoints of the others.
fn read_servers(context: &Context<'_>) -> Result<(Vec<Server>, Vec<String>), CommandError> {
    let mut servers = Vec::new();
    let mut unreachable = Vec::new();
    let mut last = None;
    for endpoint in &context.endpoints {
        match Server::read(&context.remote(endpoint)?) {
            Ok(server) => servers.push(server),
            Err(error) if error.is_unreachable() => {
                unreachable.push(endpoint.clone());
                last = Some(error);
            }
            Err(error) => return Err(error),
        }
    }
    match last {
        Some(error) if servers.is_empty() => Err(error),
        _ => Ok((servers, unreachable)),
    }
}

impl Server {
    fn read(remote: &Remote) -> Result<Server, CommandError> {
        let page = remote.page(Page::Prefixes)?;
        let mut prefixes = BTreeMap::<_, Activity>::new();
        for line in page.lines() {
            let line: Value = serde_json::from_str(line).map_err(|_| {
                let why = "does not count calls by prefix: it is not a quoin server, is an older \
                 one, or this address has neither gRPC nor the JSON gateway";
                exit(exit_code::ERROR, format!("{} {why}", remote.endpoint))
            })?;
            let prefix = line["prefix"].as_str();
            let prefix = prefix.and_then(|prefix| STANDARD.decode(prefix).ok());
            let activity = prefixes.entry(prefix).or_default();
            activity.reads += Calls::read(&line["reads"]);
            activity.writes += Calls::read(&line["writes"]);
        }
        let metrics = remote.page(Page::Metrics)?;
        let connections = metrics.lines().filter_map(|line| {
            let value = line.strip_prefix("quoin_connections")?.rsplit(' ').next()?;
            value.parse::<f64>().ok()
        });
        Ok(Server {
            endpoint: remote.endpoint.clone(),
            at: Instant::now(),
            connections: connections.sum(),
            prefixes,
        })
    }

    /// Returns the calls per second since `before`, by prefix.
    fn rates(&self, before: &Server) -> impl Iterator<Item = (Option<&[u8]>, Activity)> {
        let seconds = (self.at - before.at).as_secs_f64();
        self.prefixes.iter().map(move |(prefix, now)| {
            let old = before.prefixes.get(prefix).copied().unwrap_or_default();
            let activity = Activity {
                reads: now.reads.rate(&old.reads, seconds),
                writes: now.writes.rate(&old.writes, seconds),
            };
            (prefix.as_deref(), activity)
        })
    }

    /// Describes what the server has done since `before`.
    fn since(&self, before: &Server) -> String {
        let mut all = Activity::default();
        for (_, activity) in self.rates(before) {
            all.reads += activity.reads;
            all.writes += activity.writes;
        }
        format!(
            "{}: {} connections, {:.0} reads/s, {:.0} writes/s",
            self.endpoint, self.connections, all.reads.calls, all.writes.calls,
        )
    }

    /// Adds the calls since `before` to their groups.
    fn add_groups(
        &self,
        before: &Server,
        grouping: &Grouping,
        groups: &mut BTreeMap<Vec<u8>, Activity>,
    ) {
        for (prefix, activity) in self.rates(before) {
            let group = match prefix {
                Some(prefix) if !prefix.starts_with(grouping.prefix.as_bytes()) => continue,
                Some(b"") => b"(keys without a slash)",
                Some(prefix) => grouping.group(prefix),
                None => b"(other prefixes)",
            };
            let group = groups.entry(group.to_vec()).or_default();
            group.reads += activity.reads;
            group.writes += activity.writes;
        }
    }
}

/// Prints the groups with the most calls.
fn report(groups: BTreeMap<Vec<u8>, Activity>, to: &mut Printer<'_>) -> io::Result<()> {
    let calls = |activity: &Activity| activity.reads.calls + activity.writes.calls;
    let active = groups.into_iter().filter(|(_, group)| calls(group) > 0.0);
    let mut groups: Vec<(Vec<u8>, Activity)> = active.collect();
    groups.sort_by(|(_, a), (_, b)| calls(b).total_cmp(&calls(a)));
    to.line(format_args!(
        "{:>9} {:>7} {:>9} {:>7} {:>9}  PREFIX",
        "READS/S", "MS", "WRITES/S", "MS", "BYTES/S"
    ))?;
    for (name, Activity { reads, writes }) in groups.iter().take(GROUPS_MAX) {
        write!(
            to.to,
            "{:>9.1} {:>7} {:>9.1} {:>7} {:>9}  ",
            reads.calls,
            reads.latency(),
            writes.calls,
            writes.latency(),
            format_bytes((reads.bytes + writes.bytes) as u64)
        )?;
        to.line(escaped(&String::from_utf8_lossy(name)))?;
    }
    to.line("")?;
    to.to.flush()
}
