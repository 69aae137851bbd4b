//! `check`: tests whether a cluster is fast enough for a load, and how much memory data takes.

use super::cluster::defragment;
use super::kv::Interval;
use crate::context::Context;
use crate::error::{CommandError, exit, exit_code};
use crate::remote::Page;
use clap::{Args, Subcommand, ValueEnum};
use quoin_client::{BlockingClient, ClientError};
use quoin_protocol::api::{CompactRequest, DeleteRangeRequest, PutRequest, RangeRequest};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

#[derive(Debug, Subcommand)]
pub enum CheckCommand {
    /// Writes at a fixed rate for 60 seconds, and checks the throughput and the latency
    Perf(CheckArgs),
    /// Writes many keys, and shows how much memory the server needs for them
    Datascale(CheckArgs),
}

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The load: s, m, l or xl
    #[arg(long, value_enum, default_value = "s", hide_possible_values = true)]
    load: Load,
    /// The prefix of the keys, which are deleted at the end
    #[arg(long)]
    prefix: Option<OsString>,
    /// Discard the history of all keys at the end
    #[arg(long)]
    auto_compact: bool,
    /// Run 'defrag' at the end
    #[arg(long)]
    auto_defrag: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Load {
    #[value(alias = "small")]
    S,
    #[value(alias = "medium")]
    M,
    #[value(alias = "large")]
    L,
    #[value(name = "xl", alias = "xLarge")]
    Xl,
}

/// The size of a load; the numbers are etcdctl's.
struct Numbers {
    clients: usize,
    /// The writes per second of `perf`.
    rate: u64,
    /// The number of keys of `datascale`.
    keys: u64,
}

impl Load {
    fn numbers(self) -> Numbers {
        let (clients, rate, keys) = match self {
            Load::S => (50, 150, 10_000),
            Load::M => (200, 1000, 100_000),
            Load::L => (500, 8000, 1_000_000),
            Load::Xl => (1000, 15_000, 3_000_000),
        };
        Numbers {
            clients,
            rate,
            keys,
        }
    }
}

/// The duration of `check perf`, in seconds.
const SECONDS: u64 = 60;
/// The limits for the slowest write, and for the standard deviation of the latencies, in seconds.
const SLOWEST_MAX: f64 = 0.5;
const DEVIATION_MAX: f64 = 0.1;
/// The fraction of the requested rate that must be reached.
const RATE_MIN: f64 = 0.9;
/// The time limit for deleting the keys.
const CLEANUP_LIMIT: Duration = Duration::from_secs(300);

/// The results of a load.
#[derive(Debug, Default)]
struct Results {
    writes: u64,
    /// The sum of the latencies in seconds, and the sum of their squares.
    sum: f64,
    sum_of_squares: f64,
    slowest: f64,
    /// How often each error occurred.
    errors: BTreeMap<String, u64>,
}

impl Results {
    fn add(&mut self, seconds: f64, result: Result<(), ClientError>) {
        match result {
            Err(error) => *self.errors.entry(error.to_string()).or_default() += 1,
            Ok(()) => {
                self.writes += 1;
                self.sum += seconds;
                self.sum_of_squares += seconds * seconds;
                self.slowest = self.slowest.max(seconds);
            }
        }
    }

    fn deviation(&self) -> f64 {
        let count = self.writes.max(1) as f64;
        let mean = self.sum / count;
        (self.sum_of_squares / count - mean * mean).max(0.0).sqrt()
    }
}

/// Returns the key of a load with this number. The keys sort as their numbers do.
fn key_of(prefix: &[u8], number: u64) -> Vec<u8> {
    [prefix, format!("{number:0256}").as_bytes()].concat()
}

/// Writes `count` keys with several clients. With a `rate`, no write begins before its scheduled
/// time.
fn write_keys(
    client: &BlockingClient,
    prefix: &[u8],
    clients: usize,
    count: u64,
    rate: Option<u64>,
) -> Results {
    let next = AtomicU64::new(0);
    let results = Mutex::new(Results::default());
    let began = Instant::now();
    let value = [0; 1024];
    let write = || {
        loop {
            let n = next.fetch_add(1, Ordering::Relaxed);
            if n >= count {
                return;
            }
            if let Some(rate) = rate {
                let due = began + Duration::from_secs_f64(n as f64 / rate as f64);
                thread::sleep(due.saturating_duration_since(Instant::now()));
            }
            let key = key_of(prefix, n);
            let sent_at = Instant::now();
            let written = client.put_with(PutRequest::new(&key, &value));
            let seconds = sent_at.elapsed().as_secs_f64();
            let mut results = results.lock().expect("no client panics");
            results.add(seconds, written.map(|_| ()));
        }
    };
    thread::scope(|scope| {
        for _ in 0..clients {
            scope.spawn(write);
        }
    });
    results.into_inner().expect("no client panics")
}

/// Refuses a prefix that already has keys, because their application would see those of the load.
fn check_is_empty(client: &BlockingClient, interval: &Interval) -> Result<(), CommandError> {
    let found = client.range(RangeRequest {
        key: &interval.key,
        range_end: &interval.end,
        limit: 1,
        keys_only: true,
        ..RangeRequest::default()
    })?;
    if found.body.kvs.is_empty() {
        Ok(())
    } else {
        let prefix = String::from_utf8_lossy(&interval.key);
        let message = format!(
            "prefix {prefix:?} has keys. Delete with 'quoinctl del --prefix {prefix}' first"
        );
        Err(exit(exit_code::INVALID_INPUT, message))
    }
}

fn clean_up(
    context: &mut Context<'_>,
    arguments: &CheckArgs,
    interval: &Interval,
) -> Result<(), CommandError> {
    let client = context.client().with_deadline(CLEANUP_LIMIT);
    // An application may have written below the prefix since it was found empty.
    let [first, end] = [0, u64::MAX].map(|number| key_of(&interval.key, number));
    let deleted = client.delete_range(DeleteRangeRequest::new(&first, &end))?;
    let revision = deleted.header.revision;
    if arguments.auto_compact {
        client.compact(CompactRequest {
            revision,
            physical: true,
        })?;
        context.line(format_args!("Compacted with revision {revision}"))?;
    }
    if arguments.auto_defrag {
        for endpoint in context.endpoints.clone() {
            let timeout = context.flags.long_command_timeout();
            defragment(&context.remote(&endpoint)?, timeout)?;
            context.line(format_args!("Defragmented {endpoint:?}"))?;
        }
    }
    Ok(())
}

pub fn check(context: &mut Context<'_>, command: &CheckCommand) -> Result<(), CommandError> {
    let (arguments, default_prefix) = match command {
        CheckCommand::Perf(arguments) => (arguments, "/etcdctl-check-perf/"),
        CheckCommand::Datascale(arguments) => (arguments, "/etcdctl-check-datascale/"),
    };
    let prefix = arguments
        .prefix
        .as_ref()
        .map_or(default_prefix.as_bytes(), |p| p.as_bytes());
    let interval = Interval::prefix(prefix);
    check_is_empty(&context.client(), &interval)?;
    let passed = match command {
        CheckCommand::Perf(_) => check_rate(context, arguments, &interval)?,
        CheckCommand::Datascale(_) => check_memory(context, arguments, &interval)?,
    };
    if passed {
        Ok(())
    } else {
        Err(exit(exit_code::ERROR, ""))
    }
}

/// Prints the errors of a load; returns whether there were none.
fn print_errors(context: &mut Context<'_>, results: &Results) -> Result<bool, CommandError> {
    if !results.errors.is_empty() {
        context.line("FAIL: too many errors")?;
    }
    for (error, count) in &results.errors {
        context.line(format_args!("FAIL: ERROR({error}) -> {count}"))?;
    }
    Ok(results.errors.is_empty())
}

fn check_rate(
    context: &mut Context<'_>,
    arguments: &CheckArgs,
    interval: &Interval,
) -> Result<bool, CommandError> {
    let Numbers { clients, rate, .. } = arguments.load.numbers();
    eprintln!("writing {rate} keys per second for {SECONDS} s with {clients} clients");
    let began = Instant::now();
    let client = context.client();
    let results = write_keys(&client, &interval.key, clients, rate * SECONDS, Some(rate));
    let reached = results.writes as f64 / began.elapsed().as_secs_f64().max(SECONDS as f64);
    clean_up(context, arguments, interval)?;
    let mut passed = print_errors(context, &results)?;
    let slowest = results.slowest;
    let deviation = results.deviation();
    let mut judge = |is_good, good: String, bad: String| {
        passed &= is_good;
        context.line(if is_good { good } else { bad })
    };
    judge(
        reached / rate as f64 > RATE_MIN,
        format!("PASS: Throughput is {reached:.0} writes/s"),
        format!("FAIL: Throughput too low: {reached:.0} writes/s"),
    )?;
    judge(
        slowest <= SLOWEST_MAX,
        format!("PASS: Slowest request took {slowest:.6}s"),
        format!("Slowest request took too long: {slowest:.6}s"),
    )?;
    judge(
        deviation <= DEVIATION_MAX,
        format!("PASS: Stddev is {deviation:.6}s"),
        format!("Stddev too high: {deviation:.6}s"),
    )?;
    context.line(if passed { "PASS" } else { "FAIL" })?;
    Ok(passed)
}

/// Returns the resident memory of the first server.
fn memory(context: &Context<'_>) -> Result<f64, CommandError> {
    context.first_remote(|remote| {
        let page = remote.page(Page::Metrics)?;
        let mut lines = page.lines();
        let value = lines.find_map(|line| line.strip_prefix("process_resident_memory_bytes "));
        value
            .and_then(|value| value.trim().parse().ok())
            .ok_or_else(|| {
                let message = "Could not read process_resident_memory_bytes";
                exit(
                    exit_code::ERROR,
                    format_args!("{}: {message}", remote.endpoint),
                )
            })
    })
}

fn check_memory(
    context: &mut Context<'_>,
    arguments: &CheckArgs,
    interval: &Interval,
) -> Result<bool, CommandError> {
    let Numbers { clients, keys, .. } = arguments.load.numbers();
    let before = memory(context)?;
    context.line_now(format_args!(
        "Start data scale check for work load [{keys} key-value pairs, 1024 bytes per key-value, \
         {clients} concurrent clients]."
    ))?;
    let results = write_keys(&context.client(), &interval.key, clients, keys, None);
    let used = (memory(context)? - before) / f64::from(1 << 20);
    clean_up(context, arguments, interval)?;
    let passed = print_errors(context, &results)?;
    if passed {
        context.line(format_args!(
            "PASS: Approximate system memory used : {used:.2} MB."
        ))?;
    }
    Ok(passed)
}

#[cfg(test)]
mod tests {
    use super::Results;

    #[test]
    fn the_deviation_is_that_of_the_times() {
        let mut results = Results::default();
        for seconds in [0.1, 0.3, 0.1, 0.3] {
            results.add(seconds, Ok(()));
        }
        assert!((results.deviation() - 0.1).abs() < 1e-9);
        assert!((results.slowest - 0.3).abs() < 1e-9);
        assert_eq!(results.writes, 4);
    }
}
