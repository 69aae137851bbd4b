//! How long a well-behaved client waits beside a misbehaving one. Each experiment runs the clients of
//! one kind, each on a new server, and the one that delays its neighbour most counts.
//!
//! etcd is the peer for floods and for the progress of a watch. The other clients ask for gigabytes
//! or open hundreds of thousands of calls. etcd does not limit these, so quoin is compared with
//! itself before the client begins.

use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use super::{Experiment, Prepare, Round};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::setup::Setup;
use quoin_bench::options::Target;
use quoin_bench::spread::spread;
use quoin_bench_kit::grpc;
use quoin_bench_kit::misbehaving::floods::{self, Flood};
use quoin_bench_kit::misbehaving::neighbour::{Times, beside};
use quoin_bench_kit::misbehaving::{
    Misbehaviour, calls, crowds, progress, requests, unread, watches,
};

/// The name that selects all of these experiments.
pub const GROUP: &str = "neighbour";

/// Floods of frames on one connection.
pub const HTTP2: Experiment = Experiment::on_servers("neighbour-http2", |setup, target| {
    beside_floods(setup, target, floods::http2())
})
.in_group(GROUP);

/// Endless and pipelined requests on one connection.
pub const HTTP1: Experiment = Experiment::on_servers("neighbour-http1", |setup, target| {
    beside_floods(setup, target, floods::http1())
})
.in_group(GROUP);

/// Large reads on the connection of a watch.
pub const PROGRESS: Experiment =
    Experiment::on_servers("neighbour-progress", watch_progress).in_group(GROUP);

/// Clients that fill the server's buffers.
pub const CROWDS: Experiment = experiment("neighbour-crowds", |setup, _| {
    rounds(setup, crowds::ALL.to_vec(), Figure::Max, None)
});

/// Large responses that are not read.
pub const UNREAD: Experiment = experiment("neighbour-unread", |setup, _| {
    let clients = [unread::RESPONSES_TO_WRITES, unread::RESPONSES_TO_READS];
    rounds(setup, clients.concat(), Figure::Max, None)
});

/// Thousands of lists that are not read. The neighbour lists the same keys.
pub const LISTS: Experiment = experiment("neighbour-lists", |setup, _| {
    rounds(
        setup,
        vec![unread::LISTS],
        Figure::P99,
        Some(unread::list()),
    )
});

/// Thousands of calls and connections.
pub const CALLS: Experiment = experiment("neighbour-calls", |setup, _| {
    rounds(setup, calls::ALL.to_vec(), Figure::P99, None)
});

/// Expensive watches.
pub const WATCHES: Experiment = experiment("neighbour-watches", |setup, _| {
    rounds(setup, watches::ALL.to_vec(), Figure::P99, None)
});

/// Single requests that cause much work.
pub const REQUESTS: Experiment = experiment("neighbour-requests", |setup, _| {
    rounds(setup, requests::all(), Figure::P99, None)
});

/// The latency of the neighbour's own lists in [`LISTS`].
pub const LIST_P99: Figure = Figure::P99Of("list");

/// How long the neighbour is measured before a client begins.
const ALONE: Duration = Duration::from_secs(1);

const fn experiment(name: &'static str, prepare: Prepare) -> Experiment {
    Experiment::prepared(name, prepare).in_group(GROUP)
}

/// Returns the longest get beside any of the floods.
fn beside_floods(setup: &Setup, target: Target, floods: Vec<Flood>) -> Result<Sample, String> {
    let mut delays = Vec::new();
    for flood in floods {
        let name = flood.name;
        let server = setup.start(target, Mode::Usual)?;
        let times = beside(server.address(), None, |_| {
            flood.run(server.address(), floods::DURATION)?;
            // The server may still work on what it has received.
            std::thread::sleep(floods::DURATION / 4);
            Ok(())
        });
        let times = times.map_err(|error| format!("{name}: {error}"))?;
        print_times(name, &times);
        delays.push((name, delay(&times, Figure::Max)));
    }
    Ok(worst(&delays, Figure::Max))
}

/// Prepares the rounds of clients that only quoin gets. `list` is a range that the neighbour reads.
fn rounds(
    setup: &Setup,
    clients: Vec<Misbehaviour>,
    figure: Figure,
    list: Option<Vec<u8>>,
) -> Result<Round<'_>, String> {
    // Some clients open thousands of connections.
    quoin_bench::os::raise_open_file_limit();
    Ok(Box::new(move || {
        let mut delays = Vec::new();
        let mut usual = Vec::new();
        let mut restart = Duration::ZERO;
        let mut lists = Vec::new();
        let mut usual_lists = Vec::new();
        for client in &clients {
            let found = measure(setup, client, &list);
            let found = found.map_err(|error| format!("{}: {error}", client.name))?;
            print_times(client.name, &found.beside);
            delays.push((client.name, delay(&found.beside, figure)));
            // The longest call of an idle server varies too much to be a unit.
            usual.push(delay(&found.alone, Figure::P99));
            restart = restart.max(found.restart);
            lists.extend(found.beside.lists);
            usual_lists.extend(found.alone.lists);
        }
        let usual = spread(usual.into_iter()).ok_or("there is no client")?;
        let mut sample = worst(&delays, figure).with(Figure::Seconds, restart.as_secs_f64());
        sample.undisturbed.insert(figure, usual.median);
        if list.is_some() {
            let p99 = percentile(&lists, 99);
            let usual_p99 = percentile(&usual_lists, 99);
            sample = sample.compared(LIST_P99, p99, usual_p99);
        }
        Ok(sample)
    }))
}

/// The effects of one client.
struct Effects {
    alone: Times,
    beside: Times,
    /// The time until the server, killed after the client has ended, accepts a write again.
    restart: Duration,
}

fn measure(
    setup: &Setup,
    client: &Misbehaviour,
    list: &Option<Vec<u8>>,
) -> quoin_bench_kit::misbehaving::Result<Effects> {
    let mut server = setup.start(Target::Quoin, Mode::Flags(client.flags))?;
    let address = server.address();
    (client.prepare)(address)?;
    let wait = |_: &AtomicUsize| {
        std::thread::sleep(ALONE);
        Ok(())
    };
    Ok(Effects {
        alone: beside(address, list.clone(), wait)?,
        beside: beside(address, list.clone(), |puts| client.run(address, puts))?,
        restart: server.kill_and_resume()?,
    })
}

fn watch_progress(setup: &Setup, target: Target) -> Result<Sample, String> {
    let server = setup.start(target, Mode::Usual)?;
    let found = grpc::run(progress::beside_large_reads(server.address()));
    let (times, bytes) = found.map_err(|error| error.to_string())?;
    eprintln!("    the other streams have read {} MB", bytes / 1_000_000);
    let load = format!(
        "both: {} requests for a watch's progress, beside four reads of 5 MB on its connection",
        progress::REQUESTS
    );
    Ok(Sample::of(load)
        .with(Figure::P50, percentile(&times, 50))
        .with(Figure::Max, percentile(&times, 100)))
}

/// Returns the neighbour's delay in microseconds: the 99th percentile of its puts or gets, whichever
/// is larger, or its longest get. The longest put would depend on the disk.
fn delay(times: &Times, figure: Figure) -> f64 {
    match figure {
        Figure::Max => percentile(&times.gets, 100),
        _ => percentile(&times.puts, 99).max(percentile(&times.gets, 99)),
    }
}

/// Returns the time that `percent` of the calls did not exceed, in microseconds; 0 without calls.
pub fn percentile(times: &[Duration], percent: usize) -> f64 {
    let mut times = times.to_vec();
    times.sort_unstable();
    times.truncate((times.len() * percent).div_ceil(100));
    times.last().map_or(0.0, |time| time.as_secs_f64() * 1e6)
}

/// Returns a sample with the largest delay, which names the client that caused it.
fn worst(delays: &[(&str, f64)], figure: Figure) -> Sample {
    let worst = delays.iter().max_by(|a, b| a.1.total_cmp(&b.1));
    worst.map_or_else(Sample::default, |(name, delay)| {
        Sample::of(format!("worst: {name}")).with(figure, *delay)
    })
}

fn print_times(client: &str, times: &Times) {
    let text = |times, percent| Figure::P99.text(percentile(times, percent));
    let [puts, gets] = [&times.puts, &times.gets]
        .map(|times| format!("p99 {:>8}, max {:>8}", text(times, 99), text(times, 100)));
    eprintln!("    {client:<38} puts: {puts}  gets: {gets}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figure::Figures;

    fn millis(times: impl IntoIterator<Item = u64>) -> Vec<Duration> {
        times.into_iter().map(Duration::from_millis).collect()
    }

    #[test]
    fn the_slowest_kind_of_call_counts_but_not_a_single_slow_put() {
        let mut times = Times {
            puts: millis([9000].into_iter().chain([2; 199])),
            gets: millis((1..=100).rev()),
            lists: Vec::new(),
        };
        assert_eq!(delay(&times, Figure::P99).round(), 99_000.0);
        assert_eq!(delay(&times, Figure::Max).round(), 100_000.0);
        times.puts = millis([500]);
        assert_eq!(delay(&times, Figure::P99).round(), 500_000.0);
    }

    #[test]
    fn the_worst_client_is_named() {
        let sample = worst(&[("a", 2.0), ("b", 7.0), ("c", 3.0)], Figure::Max);
        assert_eq!(sample.figures, Figures::from([(Figure::Max, 7.0)]));
        assert_eq!(sample.load, "worst: b");
    }
}
