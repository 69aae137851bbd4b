//! The latency of one client that waits for each response, against that of a server that does nothing.

use std::thread;

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::driver::blocking::BlockingConnection;
use quoin_bench::floor::{SyncedFile, repeat, replicated_write, round_trip};
use quoin_bench::options::{Options, Stop, Target, Workload};
use quoin_bench::os::{cores, pin};
use quoin_bench::report::micros;
use quoin_bench::workload::{Generator, Phase};

/// Gets from a server that polls, and a blocking echo; server and client have a core each.
pub const POLLED_GET: Experiment =
    Experiment::alone("poll-get", |setup| gets(setup, &["--fronts=0", "--poll"]));

/// The same from a server that sleeps.
pub const GET: Experiment = Experiment::alone("lone-get", |setup| gets(setup, &["--fronts=0"]));

/// Puts, and synced writes over loopback.
pub const PUT: Experiment = Experiment::prepared("lone-put", prepare_puts);

/// Puts on one member, and the floor with a log thread.
pub const WRITER: Experiment = Experiment::prepared("lone-writer", |setup, _| {
    prepare_lone_client(setup, 1, Workload::Put)
});

/// The same on the leader of three members.
pub const CLUSTER_WRITER: Experiment = Experiment::prepared("lone-cluster-writer", |setup, _| {
    prepare_lone_client(setup, 3, Workload::Put)
});

/// Linearizable gets from the leader of three members.
pub const CLUSTER_READER: Experiment = Experiment::prepared("lone-cluster-reader", |setup, _| {
    prepare_lone_client(setup, 3, Workload::Get)
});

fn prepare_lone_client(
    setup: &Setup,
    members: usize,
    workload: Workload,
) -> Result<Round<'_>, String> {
    let data = DataSet {
        members,
        ..DataSet::SMALL
    };
    let server = setup.start_with(Target::Quoin, Mode::Usual, data)?;
    let options = Options {
        workload,
        stop: Stop::After(setup.span),
        ..server.puts(data, 1, 1)
    };
    Ok(Box::new(move || {
        server.settle()?;
        let mut sample = Sample::of("one client over the native protocol");
        if workload == Workload::Put {
            let floor = replicated_write("floor", &setup.data, 4096, members, setup.span)?;
            sample
                .undisturbed
                .insert(Figure::P50, micros(floor.median()));
        }
        let (found, times) = server.time_threads(|| ours::run(&options))?;
        Ok(Sample {
            threads: times.clone(),
            ..sample
                .with(Figure::P50, found.figures[&Figure::P50])
                .with(Figure::CpuTime, times.values().sum())
        })
    }))
}

fn gets(setup: &Setup, flags: &'static [&'static str]) -> Result<Sample, String> {
    let [server_core, client_core, ..] = cores()[..] else {
        return Err("the row needs two cores".into());
    };
    let server = setup.start_with(Target::Quoin, Mode::Flags(flags), DataSet::SMALL)?;
    let address = server.address();
    let span = setup.span;
    let options = Options {
        workload: Workload::Get,
        ..server.puts(DataSet::SMALL, 1, 1)
    };
    let client = thread::spawn(move || {
        pin(client_core)?;
        let mut connection = BlockingConnection::open(address, options.timeout)?;
        let mut requests = Generator::new(&options, Phase::Load, 0);
        repeat("get", span, || connection.call(&requests.next(0)))
    });
    let found = client.join().map_err(|_| "the client has panicked")?;
    let own = micros(found.map_err(|error| format!("get: {error}"))?.median());
    // A server that polls would take the echo's core.
    drop(server);
    let echo = round_trip("echo", Some((client_core, server_core)), None, span)?;
    let load = format!("gets 1x1 over a blocking socket, with {}", flags.join(" "));
    Ok(Sample::of(load).compared(Figure::P50, own, micros(echo.median())))
}

fn prepare_puts(setup: &Setup, _: Side) -> Result<Round<'_>, String> {
    let server = setup.start_with(Target::Quoin, Mode::Usual, DataSet::SMALL)?;
    Ok(Box::new(move || {
        let file = SyncedFile::create(&setup.data, 4096)?;
        // This also lets the last checkpoint end, which would delay the floor.
        server.settle()?;
        // Long enough for a checkpoint and a new segment of the log.
        let span = setup.span.max(std::time::Duration::from_secs(8));
        let floor = round_trip("write over loopback", None, Some(file), span)?;
        let found = ours::run(&Options {
            stop: Stop::After(span),
            ..server.puts(DataSet::SMALL, 1, 1)
        })?;
        let floor = micros(floor.latencies.value_at_quantile(0.999));
        Ok(Sample::of("puts 1x1").compared(Figure::P999, found.figures[&Figure::P999], floor))
    }))
}
