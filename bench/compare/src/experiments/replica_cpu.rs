//! The CPU time of the replica's thread, among the threads of a machine with 16 cores. A member has
//! only one such thread, so its time for a request bounds the throughput on any number of cores.

use super::{Experiment, Round, cpu, deployed, pods};
use crate::figure::{Figure, Sample};
use crate::launch::ThreadLayout;
use crate::load::{Call, Side};
use crate::setup::Setup;
use crate::thread_figures;
use quoin_bench::content::Content;

/// The name that selects all of these rows.
pub const GROUP: &str = "replica-cpu";

/// Native puts on one member.
pub const PUT: Experiment =
    Experiment::alone("replica-cpu-put", |setup| native(setup, Call::Put)).in_group(GROUP);

/// Native gets on one member.
pub const GET: Experiment =
    Experiment::alone("replica-cpu-get", |setup| native(setup, Call::Get)).in_group(GROUP);

/// Updates of pods that saturate three members with TLS; the leader's thread counts.
pub const PODS: Experiment = Experiment::prepared("replica-cpu-pods", update_pods).in_group(GROUP);

fn as_on_16_cores(setup: &Setup) -> Setup {
    setup.with_layout(ThreadLayout {
        test_cores: Some(16),
        ..ThreadLayout::default()
    })
}

fn native(setup: &Setup, call: Call) -> Result<Sample, String> {
    let sample = cpu::by_kind_of_thread(&as_on_16_cores(setup), call)?;
    with_replica_time(sample, "quoin-replica")
}

fn update_pods(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let servers = pods::start(&as_on_16_cores(setup), side, 3, Content::Objects)?;
    Ok(Box::new(move || {
        servers.read_stores()?;
        let span = setup.span.max(deployed::SPAN_MIN);
        let mut sample = servers.update(None, span)?.sample;
        sample.threads = thread_figures::by_kind(&sample.threads);
        let status = servers.cluster.status()?;
        if status["leader"] != status["header"]["member_id"] {
            return Err("the leader changed, so the time would be that of a follower".into());
        }
        with_replica_time(sample, "leader/quoin-replica")
    }))
}

/// Adds the time of the thread with this name.
fn with_replica_time(sample: Sample, thread: &str) -> Result<Sample, String> {
    let Some(&time) = sample.threads.get(thread) else {
        return Err(format!(
            "no thread {thread} has run; the server must support QUOIN_TEST_CORES"
        ));
    };
    Ok(sample.with(Figure::ReplicaThread, time))
}
