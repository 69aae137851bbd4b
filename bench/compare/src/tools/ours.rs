//! Our own load tool, in this process.

use std::net::SocketAddr;

use super::load_tool::{LoadTool, RunLength, ToolResult};
use crate::figure::{Figure, Figures};
use crate::load::{Call, DataSet, KeySizes, Load};
use quoin_bench::options::{Leases, Options, Stop, Target, Workload};
use quoin_bench::report::{Outcome, micros};
use quoin_bench::watching::WatchLoad;

/// The leases that are renewed.
const LEASES: u64 = 10_000;

/// Returns a load of puts over a data set, with `connections` connections and `in_flight` requests
/// in flight on each.
pub fn puts(
    target: Target,
    server: SocketAddr,
    data: DataSet,
    connections: usize,
    in_flight: usize,
) -> Options {
    let mut options = Options {
        connections,
        in_flight,
        keys: data.keys,
        value_size: data.value_size,
        ..Options::plain(target, server)
    };
    match data.key_sizes {
        KeySizes::Short => {}
        KeySizes::Mixed => options.long_key_size = Some(512),
        KeySizes::Long => options.key_size = 240,
    }
    options
}

pub fn write_data_set(target: Target, server: SocketAddr, data: DataSet) -> Result<(), String> {
    let options = Options {
        workload: Workload::Get,
        preload: true,
        stop: Stop::Total(1),
        // Show the progress of large data sets, which take minutes.
        quiet: data.keys * data.versions <= 1_000_000,
        ..puts(target, server, data, 16, 32)
    };
    for _ in 0..data.versions {
        run(&options)?;
    }
    Ok(())
}

/// Runs a load; any failed request is an error.
pub fn run(options: &Options) -> Result<ToolResult, String> {
    result(&quoin_bench::run::run(options)?)
}

/// Returns the figures of a run; any failed request is an error.
pub fn result(outcome: &Outcome) -> Result<ToolResult, String> {
    if let Some((failure, _)) = outcome.errors.first() {
        return Err(format!("{} requests failed: {failure}", outcome.failed()));
    }
    let us = |percentile| micros(outcome.percentile(percentile));
    Ok(ToolResult {
        figures: Figures::from([
            (Figure::Rate, outcome.throughput),
            (Figure::P50, us(50.0)),
            (Figure::P99, us(99.0)),
            (Figure::P999, us(99.9)),
            (Figure::Max, us(100.0)),
        ]),
        requests: outcome.requests,
    })
}

/// Returns our tool with the given load, and with variants of the load under which a server may be
/// faster. A caller that needs only one of them uses the last.
pub fn tools(target: Target, load: Load) -> Vec<LoadTool> {
    match load.call {
        Call::Get => vec![plain(target, load, Workload::Get)],
        Call::Put => vec![plain(target, load, Workload::Put)],
        Call::KeepAlive => [load, Load { each: 8, ..load }]
            .map(|load| plain(target, load, Workload::KeepAlive))
            .into(),
        Call::FanOut => [1, 16].map(|writes| fan_out(target, load, writes)).into(),
        Call::Watch => vec![watch_latency(target, load)],
        Call::List | Call::ListStream => Vec::new(),
    }
}

/// Returns the Rust client library as a tool for a closed loop of puts or gets.
pub fn rust_client(load: Load) -> LoadTool {
    LoadTool {
        name: format!(
            "{} Rust clients with {} tasks each",
            load.connections, load.each
        ),
        in_flight: load.connections * load.each,
        run: Box::new(move |address, length| {
            run(&Options {
                uses_library: true,
                workload: if load.writes() {
                    Workload::Put
                } else {
                    Workload::Get
                },
                stop: Stop::After(length.time),
                ..puts(
                    Target::Quoin,
                    address,
                    load.data,
                    load.connections,
                    load.each,
                )
            })
        }),
    }
}

fn plain(target: Target, load: Load, workload: Workload) -> LoadTool {
    LoadTool {
        name: format!("quoin-bench {}x{}", load.connections, load.each),
        in_flight: load.connections * load.each,
        run: Box::new(move |address, length| {
            let mut options = Options {
                workload,
                rate: load.rate.map(|rate| rate as f64),
                stop: Stop::After(length.time),
                ..puts(target, address, load.data, load.connections, load.each)
            };
            if workload.leases() {
                options.preload = true;
                options.leases = Leases::new(LEASES, 600);
            }
            run(&options)
        }),
    }
}

/// Sends events of one key to all watches, with as many writes as fit the time.
fn fan_out(target: Target, load: Load, writes_in_flight: usize) -> LoadTool {
    let watches = (load.connections * load.each) as u64;
    LoadTool {
        name: format!("quoin-bench, {writes_in_flight} writes in flight"),
        in_flight: writes_in_flight,
        run: Box::new(move |address, length: RunLength| {
            let mut writes = puts(target, address, load.data, 1, writes_in_flight);
            writes.keys = 1;
            writes.stop = Stop::Total((length.requests(20 * watches) / watches).max(1));
            run_watches(WatchLoad::FanOut, writes, load)
        }),
    }
}

/// Writes watched keys at the load's rate, over some connections.
fn watch_latency(target: Target, load: Load) -> LoadTool {
    const WRITERS: usize = 10;
    LoadTool {
        name: "quoin-bench".into(),
        in_flight: WRITERS * 32,
        run: Box::new(move |address, length| {
            let mut writes = puts(target, address, load.data, WRITERS, 32);
            writes.rate = load.rate.map(|rate| rate as f64);
            writes.stop = Stop::After(length.time);
            writes.keys = (load.connections * load.each) as u64;
            run_watches(WatchLoad::Latency, writes, load)
        }),
    }
}

/// Runs a load with watches; any lost, repeated or misplaced event is an error.
fn run_watches(kind: WatchLoad, writes: Options, load: Load) -> Result<ToolResult, String> {
    let plan = kind.plan(writes, load.connections, load.each as u64);
    result(&quoin_bench::watching::run(&plan)?)
}
