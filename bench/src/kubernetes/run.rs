//! Runs the load: creates the objects, opens the watches, then makes all kinds of calls side by
//! side on one thread.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use quoin_protocol::api::EventKind;
use tokio::runtime::Runtime;
use tokio::task::LocalSet;

use super::KubernetesPlan;
use super::calls::{Cluster, NODE_LEASES};
use super::lanes::{INTERVAL_NS, Kind, Lane};
use super::objects::{Objects, resource_prefix};
use super::pending::PendingChanges;
use crate::grpc::{Client, Request, Stream, WatchOptions, response, runtime};
use crate::record::{Failure, Recorder, Sampler, StatsCollector};
use crate::report::{KindOutcome, Outcome, latency_text};
use crate::run::nanos;
use crate::workload::timestamp;
use quoin_client::recipes::prefix_end;

/// The number of concurrent calls while the objects are created.
const PRELOAD_CALLS: usize = 64;

/// The interval at which a watch asks for its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Creates the objects of a plan in an empty store; returns the record of them that [`load`] needs.
pub fn create(plan: &KubernetesPlan) -> Result<Cluster, String> {
    let (runtime, clients) = connect(plan)?;
    let objects = Objects::new(plan.watches, plan.options.seed);
    let cluster = Rc::new(Cluster::new(objects));
    LocalSet::new().block_on(&runtime, preload(plan, &clients, &cluster))?;
    Ok(Rc::unwrap_or_clone(cluster))
}

fn connect(plan: &KubernetesPlan) -> Result<(Runtime, Vec<Client>), String> {
    let runtime = runtime()?;
    let servers = plan.options.endpoints.iter().cycle();
    let clients = servers
        .take(plan.connections)
        .map(|server| Client::open(&runtime, &plan.options.dialer, *server))
        .collect::<Result<_, String>>()?;
    Ok((runtime, clients))
}

/// Loads a store that contains exactly the objects of `cluster`.
pub fn load(plan: &KubernetesPlan, cluster: &Cluster) -> Result<Outcome, String> {
    let (runtime, clients) = connect(plan)?;
    let cluster = Rc::new(cluster.clone());
    let local = LocalSet::new();
    // The schedule begins afterwards, or the first calls would be late by this time.
    let watches = runtime.block_on(open_watches(plan, &clients))?;
    let began = SystemTime::now();
    let origin = Instant::now();
    let (start, end) = plan.measured();
    let collector = StatsCollector::new(INTERVAL_NS);
    let calls = Rc::new(RefCell::new(Recorder::new(collector.clone(), start, end)));
    let lanes: Vec<Rc<Lane>> = Kind::ALL
        .iter()
        .map(|kind| Rc::new(Lane::new(*kind, plan, origin, &calls)))
        .collect();
    let all_calls = make_calls(plan, &clients, watches, &cluster, &lanes);
    collector.time_thread(|| local.block_on(&runtime, all_calls))?;
    // This closes the watches.
    drop(local);
    calls.borrow_mut().flush(lanes[0].now());
    Ok(outcome(plan, &lanes, &collector, began))
}

/// Creates the objects and the nodes' leases.
async fn preload(
    plan: &KubernetesPlan,
    clients: &[Client],
    cluster: &Rc<Cluster>,
) -> Result<(), String> {
    let next = Rc::new(Cell::new(0));
    let (objects, nodes) = (plan.objects, plan.nodes);
    let tasks = (0..PRELOAD_CALLS).map(|task| {
        let client = clients[task % clients.len()].clone();
        let cluster = cluster.clone();
        let next = next.clone();
        tokio::task::spawn_local(async move {
            loop {
                let number = next.replace(next.get() + 1);
                if number >= objects + nodes {
                    return Ok(());
                }
                match number.checked_sub(objects) {
                    None => cluster.create(&client, 0).await?,
                    Some(node) => cluster.add_node(&client, node).await?,
                }
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        let ended = task.await.map_err(|error| error.to_string())?;
        ended.map_err(|failure: Failure| {
            format!("the objects cannot be created; the store must be empty at first: {failure}")
        })?;
    }
    // There were no watches yet, so no events will arrive.
    *cluster.changes.borrow_mut() = PendingChanges::default();
    Ok(())
}

/// Makes all calls until the end of the run, and waits for those in flight and for all events.
async fn make_calls(
    plan: &KubernetesPlan,
    clients: &[Client],
    watches: Vec<Stream>,
    cluster: &Rc<Cluster>,
    lanes: &[Rc<Lane>],
) -> Result<(), String> {
    let watch_lane = lanes
        .iter()
        .find(|lane| lane.kind == Kind::WatchEvent)
        .ok_or("no lane for watches")?;
    for stream in watches {
        let lane = watch_lane.clone();
        let cluster = cluster.clone();
        tokio::task::spawn_local(async move {
            let Err(failure) = receive(stream, &lane, &cluster).await;
            lane.record(0, Err(failure));
        });
    }
    let running = Rc::new(Cell::new(0));
    for lane in lanes {
        for number in 0..lane.kind.concurrency() {
            let client = clients[number % clients.len()].clone();
            let cluster = cluster.clone();
            let lane = lane.clone();
            let running = running.clone();
            running.set(running.get() + 1);
            tokio::task::spawn_local(async move {
                while let Some(start) = lane.next_start().await {
                    cluster.call(&client, &lane, start).await;
                }
                running.set(running.get() - 1);
            });
        }
    }
    let missing_events = || cluster.changes.borrow().missing_events();
    let mut samplers =
        [Kind::Update, Kind::WatchEvent].map(|kind| (kind, Sampler::new(plan.measured().0)));
    while running.get() > 0 || missing_events() > 0 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let overdue = cluster.changes.borrow_mut().expire(plan.options.timeout);
        for _ in 0..overdue {
            watch_lane.record(
                0,
                Err("the event of a change did not arrive in time".into()),
            );
        }
        lanes.iter().for_each(|lane| lane.advance());
        if !plan.options.quiet {
            show_progress(lanes, &mut samplers);
        }
    }
    lanes.iter().for_each(|lane| lane.finish());
    let mut events = watch_lane.collector.totals();
    for lane in lanes {
        if let Kind::Create | Kind::Update | Kind::NodeLease = lane.kind {
            events.add_unsent(&lane.collector.totals(), 1);
        }
    }
    Ok(())
}

/// Prints a line if the lanes of these kinds have completed an interval.
fn show_progress(lanes: &[Rc<Lane>], samplers: &mut [(Kind, Sampler)]) {
    let parts = Vec::from_iter(samplers.iter_mut().filter_map(|(kind, sampler)| {
        let lane = lanes.iter().find(|lane| lane.kind == *kind)?;
        let part = sampler.sample(&lane.collector.totals())?;
        let [p99, max] = [part.p99, part.max].map(latency_text);
        let (rate, name) = (part.rate, kind.name());
        Some(format!("{rate:.0} {name}s/s, p99 {p99}, max {max}"))
    }));
    if !parts.is_empty() {
        let second = lanes[0].now() / 1_000_000_000;
        eprintln!("{second:4} s  {}", parts.join("   "));
    }
}

async fn open_watches(plan: &KubernetesPlan, clients: &[Client]) -> Result<Vec<Stream>, String> {
    let prefixes = (0..plan.watches)
        .map(resource_prefix)
        .chain([NODE_LEASES.to_string()]);
    let mut watches = Vec::new();
    for (prefix, client) in prefixes.zip(clients.iter().cycle()) {
        let opened = watch(client, prefix.as_bytes()).await;
        watches.push(opened.map_err(|why| format!("a watch cannot be opened: {why}"))?);
    }
    Ok(watches)
}

/// Opens the watch of a resource.
async fn watch(client: &Client, prefix: &[u8]) -> Result<Stream, String> {
    let options = WatchOptions {
        start_revision: 0,
        prev_kv: true,
        progress_notify: true,
    };
    let request = Request::watch(prefix, &prefix_end(prefix), options);
    let mut stream = client.stream(&request).await?;
    // The watch misses the changes that are made before this response.
    stream.receive_created().await?;
    Ok(stream)
}

/// Receives the events of a watch, and asks for its progress, until the watch fails.
async fn receive(
    mut stream: Stream,
    lane: &Lane,
    cluster: &Cluster,
) -> Result<Infallible, Failure> {
    let mut progress = tokio::time::interval(PROGRESS_INTERVAL);
    loop {
        let message = tokio::select! {
            message = stream.receive() => message?.ok_or("the server ended a watch stream")?,
            _ = progress.tick() => {
                stream.send(&Request::watch_progress());
                continue;
            }
        };
        let response = response::Watch::decode(&message)?;
        if let Some(reason) = response.cancel_reason {
            return Err(format!("a watch was cancelled: {reason}").into());
        }
        for event in response.events {
            let is_in_time = cluster
                .changes
                .borrow_mut()
                .record_event(event.kv.mod_revision);
            if is_in_time
                && event.kind == EventKind::Put
                && let Some(start) = timestamp(event.kv.value)
            {
                lane.record(start, Ok(()));
            }
        }
    }
}

fn outcome(
    plan: &KubernetesPlan,
    lanes: &[Rc<Lane>],
    calls: &StatsCollector,
    began: SystemTime,
) -> Outcome {
    let measured_ns = nanos(plan.duration);
    let kinds = lanes.iter().map(|lane| {
        let mut totals = lane.collector.totals();
        KindOutcome::new(lane.kind.name(), &mut totals, measured_ns)
    });
    let mut outcome = Outcome::new(&plan.options, &mut calls.totals(), measured_ns, began);
    outcome.item_name = "calls";
    outcome.settings = plan.settings();
    outcome.rate = Some(plan.rate);
    outcome.kinds = kinds.collect();
    outcome
}
