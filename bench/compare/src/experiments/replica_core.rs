//! The CPU time of the replica's thread for a write, while that thread has a core to itself. Threads on
//! the same core would evict its caches, and so add to its time.
//!
//! The `replica-core` rows start a new server with `--fronts 2` in each round. They pin the replica's thread
//! to one physical core, and the server's other threads and the load to a second one. These rows and the
//! `scattered` rows also print the CPU time of each kind of thread.

use std::time::Duration;

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::{Mode, ThreadLayout};
use crate::load::DataSet;
use crate::setup::Setup;
use crate::thread_figures;
use quoin_bench::cores::topology::Topology;
use quoin_bench::options::{Target, Workload};
use quoin_bench::report::format_count;
use quoin_bench::sustained::{self, Period, SustainedPlan};
use quoin_bench::threads::Threads;
use quoin_bench::{cores, os};

/// The name that selects all of these rows.
pub const GROUP: &str = "replica-core";

/// Overwrites in a small store.
pub const PUT: Experiment =
    Experiment::alone("replica-core-put", |setup| measure(setup, PUTS)).in_group(GROUP);

/// Overwrites of more keys than the write buffer holds.
pub const LARGE: Experiment = Experiment::alone("replica-core-3m", |setup| {
    let load = WriteLoad {
        data: DataSet::new(3_000_000, 256),
        // The flush begins only when the write buffer has filled.
        warmup_seconds: 6,
        ..PUTS
    };
    measure(setup, load)
})
.in_group(GROUP);

/// kube-apiserver's update: a put if the key's revision is unchanged, or else a get.
pub const UPDATE: Experiment = Experiment::alone("replica-core-update", |setup| {
    let workload = Workload::Renew;
    measure(setup, WriteLoad { workload, ..PUTS })
})
.in_group(GROUP);

/// The transaction of `quoin-bench txn`: a comparison of the version, a put and a get.
pub const TXN: Experiment = Experiment::alone("replica-core-txn", |setup| {
    let workload = Workload::Txn;
    measure(setup, WriteLoad { workload, ..PUTS })
})
.in_group(GROUP);

/// Puts in sessions, as the client libraries send them.
pub const SESSION: Experiment = Experiment::alone("replica-core-session", |setup| {
    let load = WriteLoad {
        has_sessions: true,
        ..PUTS
    };
    measure(setup, load)
})
.in_group(GROUP);

const REPLICA_THREAD: &str = "quoin-replica";

/// Native writes of random keys, 50 x 32.
#[derive(Clone, Copy)]
struct WriteLoad {
    workload: Workload,
    data: DataSet,
    has_sessions: bool,
    warmup_seconds: u64,
}

const PUTS: WriteLoad = WriteLoad {
    workload: Workload::Put,
    data: DataSet::SMALL,
    has_sessions: false,
    warmup_seconds: 1,
};

/// Measures a new server, so that no work remains from another round or side.
fn measure(setup: &Setup, load: WriteLoad) -> Result<Sample, String> {
    let (replica_cpu, other_cpu) = match &Topology::read().cores[..] {
        [first, second, ..] => (first[0], second[0]),
        _ => return Err("this row needs at least two physical cores".into()),
    };
    let setup = setup.with_layout(ThreadLayout {
        cores: Some(vec![replica_cpu, other_cpu]),
        fronts: Some(2),
        ..ThreadLayout::default()
    });
    let server = setup.start(Target::Quoin, Mode::Usual)?;
    let mut writes = server.puts(load.data, 50, 32);
    sustained::fill(&writes)?;
    writes.workload = load.workload;
    writes.dialer.has_sessions = load.has_sessions;
    let plan = SustainedPlan {
        writes,
        duration: Duration::from_secs(load.warmup_seconds) + setup.span,
        overwrites: 0.0,
        compact_every: None,
        period: Duration::from_secs(1),
        watch: false,
        data_dir: None,
        processes: vec![server.process()],
    };
    isolate_replica(server.process(), replica_cpu, other_cpu)?;
    let outcome = cores::run_on(&[other_cpu], || sustained::run(&plan))?;
    let moved = isolate_replica(server.process(), replica_cpu, other_cpu)?;

    let measured = Period::merge(&outcome.periods[load.warmup_seconds as usize..]);
    let threads = thread_figures::by_kind(&measured.threads_per_write());
    let time = threads.get(REPLICA_THREAD).copied();
    let time = time.ok_or_else(|| format!("no thread {REPLICA_THREAD} has run"))?;
    let description = format!(
        "{} 50x32 over {} keys, with the replica alone on a core",
        load.workload.name(),
        format_count(load.data.keys as f64)
    );
    let sample = Sample {
        threads,
        doubt: moved.then_some("a thread ran on the wrong core"),
        ..Sample::of(description)
    };
    Ok(sample
        .with(Figure::Rate, measured.rate())
        .with(Figure::ReplicaThread, time))
}

/// Pins the replica's thread to one CPU, and the server's other threads to another; no flag gives that
/// layout. Returns whether any thread had to move.
fn isolate_replica(process: u32, replica_cpu: usize, other_cpu: usize) -> Result<bool, String> {
    let mut moved = false;
    for (id, name) in Threads::read(process)?.names() {
        let cpu = match name {
            REPLICA_THREAD => replica_cpu,
            // The kernel starts and places io_uring's workers.
            _ if name.starts_with("iou-") => continue,
            _ => other_cpu,
        };
        moved |= os::pin_thread(id, cpu)
            .map_err(|error| format!("cannot pin the thread {name} to CPU {cpu}: {error}"))?;
    }
    Ok(moved)
}
