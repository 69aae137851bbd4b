//! Drives etcd over gRPC, with one task for each request in flight.

use bytes::Bytes;
use quoin_etcd::Method;
use tokio::runtime::Runtime;

use super::tasks::{self, Context};
use super::worker::{Task, Worker, servers};
use crate::grpc::response::{self, Expected};
use crate::grpc::{Client, Request, Stream, runtime};
use crate::options::{Options, Stop, Workload};
use crate::record::Failure;
use crate::workload::{Op, Phase, decimal};

/// The number of writes per transaction while keys are loaded: etcd's default limit is 128.
const PRELOAD_OPS: usize = 100;

/// The number of bytes per transaction: etcd's default limit is 1.5 MiB.
const PRELOAD_BYTES: usize = 512 << 10;

/// The connections of one worker.
pub struct Etcd {
    runtime: Runtime,
    clients: Vec<Client>,
}

impl Etcd {
    /// Opens the connections of worker `worker`.
    pub fn connect(options: &Options, worker: usize) -> Result<Etcd, String> {
        let runtime = runtime()?;
        let clients =
            servers(options, worker).map(|at| Client::open(&runtime, &options.dialer, at));
        let clients = clients.collect::<Result<_, String>>()?;
        Ok(Etcd { runtime, clients })
    }
}

impl Worker for Etcd {
    fn run(&mut self, task: Task) -> Result<(), String> {
        let (runtime, clients, depth) = (&self.runtime, &self.clients, task.options.in_flight);
        match task.phase {
            Phase::Load if task.options.workload == Workload::Add => {
                tasks::run(runtime, task, clients, depth, send_adds);
            }
            Phase::Load | Phase::Leases => tasks::run(runtime, task, clients, depth, send_requests),
            Phase::Keys => tasks::run(runtime, task, clients, 1, load_keys),
        }
        Ok(())
    }
}

/// Sends one request after the other.
async fn send_requests(client: &Client, context: &Context) {
    let shared = &context.shared;
    let mut renewals = None;
    while let Some(start) = context.next_start().await {
        let (request, expected) = {
            let shared = &mut *shared.borrow_mut();
            shared.in_flight += 1;
            let op = shared.task.generator.next(start);
            (Request::of(&op), Expected::of(&op))
        };
        let response = match request.method {
            Method::LeaseKeepAlive => renew(client, &mut renewals, &request).await,
            _ => client.call(&request).await.map_err(Failure::from),
        };
        let outcome = response.and_then(|response| expected.complete(&response));
        shared.borrow_mut().record_outcome(&[start], outcome);
    }
}

/// Makes one add after the other.
async fn send_adds(client: &Client, context: &Context) {
    let shared = &context.shared;
    // Each round of attempts has one winner, so finishing all adds could take longer than the run itself.
    let has_time = || {
        let task = &shared.borrow().task;
        matches!(task.options.stop, Stop::Total(_)) || !task.pacer.is_finished(task.now())
    };
    while let Some(start) = context.next_start().await {
        let key = match shared.borrow_mut().task.generator.next(start) {
            Op::Add { key } => key.to_vec(),
            other => unreachable!("a load of adds has made {other:?}"),
        };
        shared.borrow_mut().in_flight += 1;
        match add(client, &key, has_time).await {
            Ok(false) => shared.borrow_mut().in_flight -= 1,
            result => shared
                .borrow_mut()
                .record_outcome(&[start], result.map(drop)),
        }
    }
}

/// Adds 1 as the STM of etcd's Go client does: a transaction that has lost returns the new value, and is
/// repeated at once. Returns false if it has given up without an effect.
async fn add(client: &Client, key: &[u8], may_repeat: impl Fn() -> bool) -> Result<bool, Failure> {
    let mut message = client.call(&Request::batch(&[Request::get(key)])).await?;
    loop {
        let old = response::only_range(&message)?.kvs.pop();
        let revision = old.as_ref().map_or(0, |kv| kv.mod_revision);
        let sum = decimal(old.map(|kv| kv.value))?.saturating_add(1);
        let update = Request::put(key, sum.to_string().as_bytes(), 0).if_unchanged(key, revision);
        message = client.call(&update).await?;
        let has_won = response::has_succeeded(&message)?;
        if has_won || !may_repeat() {
            return Ok(has_won);
        }
    }
}

/// Writes keys, many in one transaction.
async fn load_keys(client: &Client, context: &Context) {
    let shared = &context.shared;
    loop {
        let mut starts = Vec::new();
        let mut puts = Vec::new();
        let mut bytes = 0;
        {
            let shared = &mut *shared.borrow_mut();
            let now = shared.task.now();
            while puts.len() < PRELOAD_OPS && bytes < PRELOAD_BYTES {
                let Some(start) = shared.task.pacer.take(now) else {
                    break;
                };
                let put = Request::of(&shared.task.generator.next(start));
                bytes += put.message.len();
                puts.push(put);
                starts.push(start);
            }
            shared.in_flight += starts.len() as u64;
        }
        if puts.is_empty() {
            return;
        }
        let outcome = client.call(&Request::batch(&puts)).await;
        let outcome = outcome.map(drop).map_err(Failure::from);
        shared.borrow_mut().record_outcome(&starts, outcome);
    }
}

/// Renews a lease on the stream in `renewals`, or on a new one. The stream stays there until it fails,
/// because opening one costs more than a renewal.
async fn renew(
    client: &Client,
    renewals: &mut Option<Stream>,
    request: &Request,
) -> Result<Bytes, Failure> {
    const ENDED: &str = "the stream of renewals ended";
    if let Some(mut stream) = renewals.take() {
        stream.send(request);
        match stream.receive().await {
            // Only a new stream can have a new token.
            Err(error) if error.needs_login() => {}
            received => {
                let response = received?.ok_or(ENDED)?;
                *renewals = Some(stream);
                return Ok(response);
            }
        }
    }
    let stream = renewals.insert(client.stream(request).await?);
    Ok(stream.receive().await?.ok_or(ENDED)?)
}
