//! A loaded server gains a second member while clients write: the time until that member votes, and
//! the latency of the puts meanwhile.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;

use super::Experiment;
use super::neighbour::percentile;
use crate::contention::BusyProcesses;
use crate::figure::{Figure, Sample};
use crate::launch::{Launch, Mode};
use crate::load::DataSet;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::background::while_running;
use quoin_bench::options::Target;
use quoin_bench_kit::grpc_messages::{PUT, put};
use quoin_bench_kit::{grpc, misbehaving};

/// The experiment with 1 GiB of values. Each round writes the data anew: after a start on a copy,
/// etcd would have read all of it into the page cache, and quoin none.
pub const NEW_MEMBER: Experiment =
    Experiment::on_servers("new-member", |setup, target| measure(setup, target, GIB, 0));

/// The experiment with 10 GiB of values, compared with quoin's own figures for 1 GiB.
pub const NEW_MEMBER_LARGE: Experiment = Experiment::once("new-member-large", |setup| {
    let undisturbed = measure(setup, Target::Quoin, GIB, 0)?.figures;
    Ok(Sample {
        undisturbed,
        ..measure(setup, Target::Quoin, 10 * GIB, 0)?
    })
});

/// In MiB.
const GIB: u32 = 1 << 10;
const VALUE_SIZE: usize = 1 << 10;

/// The interval between puts, and the number of connections that they use in turn.
const PUT_INTERVAL: Duration = Duration::from_millis(1);
const CONNECTIONS: usize = 8;

/// The duration of the puts before the learner is added. They are not measured.
const WARM_UP: Duration = Duration::from_secs(2);

/// The pause before a refused promotion, or a failed read of the new member, is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The time after which a member that does not vote fails the row, for each GiB of values.
const LIMIT_PER_GIB: Duration = Duration::from_secs(180);

/// A put that has ended.
struct Put {
    /// When it should have been sent. Its latency counts from then, so that no stall is omitted.
    due: Instant,
    latency: Duration,
    error: Option<String>,
}

/// Loads a server with `mib` MiB of values, and adds a member under load, beside some busy processes.
pub fn measure(
    setup: &Setup,
    target: Target,
    mib: u32,
    busy_processes: usize,
) -> Result<Sample, String> {
    let data = DataSet::new(u64::from(mib) << 10, VALUE_SIZE);
    let first = setup.start_with(target, Mode::Growing, data)?;
    first.settle()?;
    let mut launch = first.next_member();
    launch.cpu_quota = setup.new_cpu_quota()?;
    let _busy = BusyProcesses::start(busy_processes)?;
    // The new member must outlive the puts: once it votes, they need it.
    let (((_second, began, took), first_memory), puts) = while_running(
        |ended| put_steadily(first.address(), ended),
        || {
            thread::sleep(WARM_UP);
            first.peak_memory(|| add_member(&first, &launch, LIMIT_PER_GIB * mib.div_ceil(GIB)))
        },
    )?;
    let second_memory = launch.peak_memory.load(Ordering::Relaxed);
    setup
        .peak_memory
        .fetch_max(second_memory, Ordering::Relaxed);
    // A put that etcd gives up counts with the time that it took, which favours etcd.
    if let Some(error) = puts.iter().find_map(|put| put.error.as_ref())
        && target == Target::Quoin
    {
        return Err(format!("a put failed while the member joined: {error}"));
    }
    let meanwhile = |put: &&Put| put.due + put.latency >= began && put.due <= began + took;
    let latencies: Vec<_> = puts.iter().filter(meanwhile).map(|it| it.latency).collect();
    let load = match target {
        Target::Quoin => format!(
            "RssAnon old/new member {}/{} MB",
            first_memory / 1_000_000,
            second_memory / 1_000_000
        ),
        _ => format!("{mib} MiB, 1000 puts a second"),
    };
    Ok(Sample::of(load)
        .with(Figure::Seconds, took.as_secs_f64())
        .with(Figure::P99, percentile(&latencies, 99)))
}

/// Adds a learner, starts it, and promotes it. Returns it, when its process started, and the time
/// from then until it had a vote and answered a linearizable read.
fn add_member(
    first: &Server,
    launch: &Launch,
    limit: Duration,
) -> Result<(Server, Instant, Duration), String> {
    let request = json!({"peerURLs": [launch.own_peer_url()], "isLearner": true});
    let added = first.call("cluster/member/add", &request)?;
    let promotion = json!({"ID": added["member"]["ID"]});
    let promote = |_: &Server| first.call("cluster/member/promote", &promotion);
    let began = Instant::now();
    let mut second = Server::spawn(launch.clone())?;
    second
        .retry(RETRY_PAUSE, began + limit, promote)
        .and_then(|()| second.retry(RETRY_PAUSE, began + limit, Server::read))
        .map_err(|why| format!("the new member has not joined: {why}"))?;
    Ok((second, began, began.elapsed()))
}

/// Sends puts over gRPC in an open loop until the end, whose time is not known in advance.
fn put_steadily(server: SocketAddr, ended: &AtomicBool) -> Result<Vec<Put>, String> {
    let (sender, schedule) = unbounded_channel();
    thread::scope(|scope| {
        // A thread keeps the schedule, because tokio's timers would add up to 2 ms to each latency.
        scope.spawn(move || {
            let mut due = Instant::now();
            while !ended.load(Ordering::Relaxed) && sender.send(due).is_ok() {
                due += PUT_INTERVAL;
                thread::sleep(due.saturating_duration_since(Instant::now()));
            }
        });
        grpc::run(put_when_due(server, schedule)).map_err(|error| error.to_string())
    })
}

/// Sends a put for each time of the schedule, without waiting for earlier ones.
async fn put_when_due(
    server: SocketAddr,
    mut schedule: UnboundedReceiver<Instant>,
) -> misbehaving::Result<Vec<Put>> {
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(grpc::connect(server).await?);
    }
    let mut puts = JoinSet::new();
    while let Some(due) = schedule.recv().await {
        let client = clients[puts.len() % CONNECTIONS].clone();
        let key = format!("meanwhile/{:08}", puts.len());
        let message = put(key.as_bytes(), &[b'v'; VALUE_SIZE]);
        puts.spawn(async move {
            let response = grpc::call(&client, PUT, message).await;
            let error = response.and_then(grpc::Response::ok).err();
            Put {
                due,
                latency: due.elapsed(),
                error: error.map(|error| error.to_string()),
            }
        });
    }
    Ok(puts.join_all().await)
}
