//! How far a watch falls behind writers that send as much as the server takes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Experiment, fronts, pods};
use crate::figure::Sample;
use crate::launch::{Mode, ThreadLayout};
use crate::load::Side;
use crate::setup::Setup;
use quoin_bench::background::while_running;
use quoin_bench::content::Content;
use quoin_bench::cores::topology::Topology;
use quoin_bench::options::Target;
use quoin_bench::os;
use quoin_bench::threads::Threads;

/// The name that selects all of these rows.
pub const GROUP: &str = "watch-lag";

/// A server with four fronts, which gets only a part of one core.
pub const STARVED: Experiment = Experiment::alone("watch-lag-starved", starved).in_group(GROUP);

/// One Go client that updates pods, and watches them on the same connection.
pub const PODS: Experiment =
    Experiment::alone("watch-lag-pods", |setup| one_client(setup, 1)).in_group(GROUP);

/// The same on the leader of three.
pub const CLUSTER: Experiment =
    Experiment::alone("watch-lag-cluster", |setup| one_client(setup, 3)).in_group(GROUP);

/// A lag grows with the time of the overload, so a shorter round could miss it.
const SPAN_MIN: Duration = Duration::from_secs(25);

/// Gives each thread of the server a fifth of the busy loop's weight.
const STARVED_NICE: i32 = 7;

fn starved(setup: &Setup) -> Result<Sample, String> {
    let (server_cpu, load_cpu) = match &Topology::read().cores[..] {
        [first, second, ..] => (first[0], second[0]),
        _ => return Err("this row needs at least two physical cores".into()),
    };
    let setup = setup.with_layout(ThreadLayout {
        cores: Some(vec![server_cpu]),
        fronts: Some(4),
        ..ThreadLayout::default()
    });
    let server = setup.start(Target::Quoin, Mode::Usual)?;
    for (thread, _) in Threads::read(server.process())?.names() {
        os::lower_priority(Some(thread), STARVED_NICE)?;
    }
    let (figures, ()) = while_running(
        |ended| keep_busy(server_cpu, ended),
        || fronts::watched_updates(&server, &[load_cpu], setup.span.max(SPAN_MIN)),
    )?;
    let load = "a watch beside 50x32 gRPC updates, with 4 fronts at nice 7 beside a busy loop";
    Ok(Sample::of(load).with_all(figures))
}

/// Spins on a CPU until `ended` becomes true.
fn keep_busy(cpu: usize, ended: &AtomicBool) -> Result<(), String> {
    os::pin(cpu).map_err(|error| format!("cannot pin the busy loop to CPU {cpu}: {error}"))?;
    while !ended.load(Ordering::Relaxed) {
        std::hint::spin_loop();
    }
    Ok(())
}

fn one_client(setup: &Setup, members: usize) -> Result<Sample, String> {
    let setup = setup.with_layout(ThreadLayout {
        fronts: Some(0),
        ..ThreadLayout::default()
    });
    let servers = pods::start(&setup, Side::Quoin, members, Content::Objects)?.with_one_client();
    servers.read_stores()?;
    Ok(servers.update(None, setup.span.max(SPAN_MIN))?.sample)
}
