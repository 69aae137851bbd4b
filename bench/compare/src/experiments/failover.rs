//! The time without writes after the leader of three members is killed under load.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::background::while_running;
use quoin_bench::options::{Stop, Target};
use quoin_bench::spread::spread;
use quoin_bench_kit::grpc_messages::{PUT, put};
use quoin_bench_kit::{grpc, misbehaving};

pub const FAILOVER: Experiment = Experiment::on_servers("failover", round);

/// The number of leaders that are killed in a round. Elections begin after a random time, so a single
/// one means little.
const KILLS: usize = 7;

/// How long a leader serves the load before it is killed.
const BEFORE: Duration = Duration::from_secs(1);

/// The interval at which puts are sent to the other members.
const INTERVAL: Duration = Duration::from_millis(10);

fn round(setup: &Setup, target: Target) -> Result<Sample, String> {
    let mut leader = setup.start_cluster(target, Mode::Usual, 3)?;
    let mut outages = Vec::new();
    for _ in 0..KILLS {
        outages.push(kill_under_load(&mut leader)?.as_secs_f64() * 1e6);
        leader = leader.rejoin()?;
    }
    let outages = spread(outages.into_iter()).ok_or("no leader was killed")?;
    let load = format!(
        "both: from SIGKILL until another member acknowledges a put over gRPC, {KILLS} times"
    );
    Ok(Sample::of(load)
        .with(Figure::P50, outages.median)
        .with(Figure::Max, outages.max))
}

/// Returns the time from the leader's death until a new write is acknowledged.
fn kill_under_load(leader: &mut Server) -> Result<Duration, String> {
    // With writes in flight, the logs of the followers may differ, and then only one can be elected.
    let mut load = leader.puts(DataSet::SMALL, 8, 1);
    load.rate = Some(1000.0);
    load.stop = Stop::After(BEFORE + BEFORE / 2);
    let others: Vec<SocketAddr> = leader.followers.iter().map(Server::address).collect();
    let (outage, _) = while_running(
        // Its requests fail once the leader is dead.
        |_| quoin_bench::run::run(&load),
        || {
            std::thread::sleep(BEFORE);
            let killed = Instant::now();
            leader.kill();
            let written = grpc::run(async { grpc::patiently(first_write(&others)).await? });
            written.map_err(|error| format!("no write after the leader's death: {error}"))?;
            Ok(killed.elapsed())
        },
    )?;
    Ok(outage)
}

/// Sends puts to the members in turn until one succeeds. A put does not wait for earlier ones, because
/// etcd answers a put that it has forwarded to the dead leader only after seconds.
async fn first_write(members: &[SocketAddr]) -> misbehaving::Result<()> {
    let mut clients = Vec::new();
    for member in members {
        clients.push(grpc::connect(*member).await?);
    }
    let mut puts = JoinSet::new();
    for client in clients.iter().cycle() {
        let client = client.clone();
        puts.spawn(async move { grpc::call(&client, PUT, put(b"failover", b"v")).await?.ok() });
        let next = tokio::time::Instant::now() + INTERVAL;
        while let Ok(Some(response)) = tokio::time::timeout_at(next, puts.join_next()).await {
            if response?.is_ok() {
                return Ok(());
            }
        }
        tokio::time::sleep_until(next).await;
    }
    Err("the cluster has no other member".into())
}
