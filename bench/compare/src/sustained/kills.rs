//! Kills random members of a cluster under a sustained load, and compares their hashes at the end.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::figure::{Figure, Sample};
use crate::servers::Server;
use quoin_bench::background::{sleep_until, while_running};
use quoin_bench::gateway;
use quoin_bench::keys::Rng;
use quoin_bench::options::{Options, Stop};
use quoin_bench::report::format_count;

/// The time in which a member must catch up, perhaps from a snapshot, or hash its store.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Runs `load` for `budget`, with a compaction in each period and a kill in every three.
pub fn run(
    mut leader: Server,
    mut load: Options,
    period: Duration,
    budget: Duration,
) -> Result<Sample, String> {
    let mut members = std::mem::take(&mut leader.followers);
    members.push(leader);
    let addresses: Vec<SocketAddr> = members.iter().map(Server::address).collect();
    load.endpoints = addresses.clone();
    load.stop = Stop::After(3 * period);
    let mut random = Rng::new(std::process::id().into());
    let begun = Instant::now();
    let mut kills = 0;
    let mut puts = 0;
    let ((), compactions) = while_running(
        |ended| Ok(compact(&addresses, period, ended)),
        || {
            while begun.elapsed() < budget {
                load.seed += 1;
                puts += kill_under_load(&mut members, &load, period, &mut random)?;
                kills += 1;
                eprintln!(
                    "{:>5} s  {kills} kills, {} puts",
                    begun.elapsed().as_secs(),
                    format_count(puts as f64)
                );
            }
            Ok(())
        },
    )?;
    let rate = puts as f64 / begun.elapsed().as_secs_f64();
    let hash = common_hash(&members)?;
    let load = format!(
        "{} keys, {kills} kills, {compactions} compactions; all members have {hash}",
        load.keys
    );
    Ok(Sample::of(load).with(Figure::Rate, rate))
}

/// Kills and restarts a member during the load, and waits until all serve; returns the successful puts.
fn kill_under_load(
    members: &mut [Server],
    load: &Options,
    period: Duration,
    random: &mut Rng,
) -> Result<u64, String> {
    let victim = &mut members[random.below(members.len() as u64) as usize];
    let ((), outcome) = while_running(
        // The connections to the other members continue.
        |_| quoin_bench::run::run(load),
        || {
            // The kill meets the flush and the purge at a random point, and the member lags by a random time.
            std::thread::sleep(period.mul_f64(0.5 + random.unit()));
            victim.kill();
            std::thread::sleep(period.mul_f64(random.unit() / 2.0));
            victim.resume()
        },
    )?;
    for member in members {
        member.retry(
            Duration::from_millis(100),
            Instant::now() + TIMEOUT,
            Server::read,
        )?;
    }
    match outcome.good {
        0 => Err(format!("no put succeeded: {:?}", outcome.errors)),
        puts => Ok(puts),
    }
}

/// Compacts up to the revision at the time of the compaction before; returns how often it succeeded.
fn compact(members: &[SocketAddr], every: Duration, ended: &AtomicBool) -> u64 {
    // A member may be down, or without a leader.
    let call = |method, body| {
        members
            .iter()
            .find_map(|it| gateway::call(*it, method, &body, every).ok())
    };
    let mut seen = None;
    let mut count = 0;
    while sleep_until(Instant::now() + every, ended) {
        if let Some(revision) = seen {
            count += u64::from(call("kv/compaction", json!({ "revision": revision })).is_some());
        }
        seen = call("kv/range", json!({"key": "AA=="})).map(|it| it["header"]["revision"].clone());
    }
    count
}

/// Describes the result of `HashKV`; fails unless it is the same on all members.
fn common_hash(members: &[Server]) -> Result<String, String> {
    // At the revision of a compaction, a member would return a hash that it has stored.
    let put = members[0].call("kv/put", &json!({"key": "AA=="}))?;
    let revision = gateway::integer(&put["header"]["revision"]).ok_or("a put has no revision")?;
    let mut hashes = Vec::new();
    for member in members {
        member.read()?;
        let request = json!({"revision": revision.to_string()});
        let response = gateway::call(member.address(), "maintenance/hashkv", &request, TIMEOUT)?;
        hashes.push(response["hash"].as_u64().ok_or("HashKV returned no hash")?);
    }
    if hashes.iter().all(|hash| *hash == hashes[0]) {
        Ok(format!("the hash {} at revision {revision}", hashes[0]))
    } else {
        Err(format!(
            "the hashes at revision {revision} differ: {hashes:?}"
        ))
    }
}
