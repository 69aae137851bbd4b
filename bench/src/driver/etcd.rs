//! Drives etcd over gRPC through its client library, with one task for each request in flight.

use std::cell::{RefCell, RefMut};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use etcd_client::{Channel, Client, Compare, CompareOp, Error, GetOptions, KvClient};
use etcd_client::{ConnectOptions, Txn, TxnOp};
use etcd_client::{LeaseClient, LeaseGrantOptions, LeaseKeepAliveStream, LeaseKeeper, PutOptions};
use hyper_util::rt::TokioIo;
use quoin_protocol::api::AuthError;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Mutex;
use tokio::task::LocalSet;
use tonic::transport::Endpoint;

use super::timer::Timer;
use super::worker::{Task, Worker, servers};
use crate::dialer::Dialer;
use crate::options::Options;
use crate::pacer::Pacer;
use crate::record::Failure;
use crate::stored_keys::ModRevisions;
use crate::workload::{Op, Phase};

/// The longest time that a waiting loop sleeps.
const MAX_SLEEP: Duration = Duration::from_millis(50);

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
        let clients = servers(options, worker).map(|at| open(&runtime, &options.dialer, at));
        let clients = clients.collect::<Result<_, String>>()?;
        Ok(Etcd { runtime, clients })
    }
}

/// Creates a runtime for the connections of this thread.
pub fn runtime() -> Result<Runtime, String> {
    let built = Builder::new_current_thread().enable_all().build();
    built.map_err(|error| format!("tokio: {error}"))
}

/// Opens one connection. The library logs in on each, and renews its token.
pub fn open(runtime: &Runtime, dialer: &Dialer, server: SocketAddr) -> Result<Client, String> {
    let unreachable = |error: &dyn std::error::Error| {
        // The errors of the library give the reason only as their last source.
        let reason = std::iter::successors(Some(error), |error| error.source()).last();
        format!("cannot reach etcd at {server}: {}", reason.unwrap_or(error))
    };
    let login = dialer.user.as_ref().map(|user| {
        ConnectOptions::new()
            .with_user(&user.name, &user.password)
            .with_auto_token_refresh(true)
    });
    let dialer = dialer.clone();
    let connector = tower::service_fn(move |_| {
        let dialer = dialer.clone();
        async move { dialer.open_http2(server).await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_shared(format!("http://{server}"));
    let endpoint = endpoint.map_err(|error| unreachable(&error))?;
    let endpoint = endpoint.connect_timeout(Duration::from_secs(5));
    let channel = runtime.block_on(endpoint.connect_with_connector(connector));
    let channel = channel.map_err(|error| unreachable(&error))?;
    let limit = Duration::from_secs(if login.is_some() { 60 } else { 5 });
    let client = runtime.block_on(async {
        let begun = tokio::time::timeout(limit, begin(channel, login)).await;
        begun.unwrap_or_else(|_| Err(Error::Internal("no response".into())))
    });
    client.map_err(|error| match auth_error(&error) {
        Some(error) => format!("etcd at {server}: --user: {error}"),
        None => unreachable(&error),
    })
}

/// Logs in, and makes a call; only that shows that the server accepts this client.
async fn begin(
    channel: tonic::transport::Channel,
    login: Option<ConnectOptions>,
) -> Result<Client, Error> {
    let client = match Client::from_channel(Channel::Tonic(channel.clone()), login).await {
        Err(error) if auth_error(&error) == Some(AuthError::NotEnabled) => {
            Client::from_channel(Channel::Tonic(channel), None).await?
        }
        client => client?,
    };
    probe(&mut client.kv_client()).await?;
    Ok(client)
}

/// Makes a cheap call, for which the user needs no permission. The library renews an expired token for it.
async fn probe(kv: &mut KvClient) -> Result<(), Error> {
    match kv
        .get("quoin-bench", Some(GetOptions::new().with_count_only()))
        .await
    {
        Err(error) if auth_error(&error) != Some(AuthError::PermissionDenied) => Err(error),
        _ => Ok(()),
    }
}

fn auth_error(error: &Error) -> Option<AuthError> {
    match error {
        Error::GRpcStatus(status) => AuthError::from_message(status.message()),
        _ => None,
    }
}

/// The state that the tasks of a phase share; they run on one thread.
struct Shared {
    task: Task,
    in_flight: u64,
    /// When the last response arrived.
    last_response: u64,
    /// The number of tasks that have not ended.
    running: usize,
}

impl Shared {
    /// Records the outcome of a call that contained the requests with these start times.
    fn record_outcome(&mut self, starts: &[u64], outcome: Result<(), Failure>) {
        let now = self.task.now();
        self.in_flight -= starts.len() as u64;
        self.last_response = now;
        for start in starts {
            self.task.recorder.record(*start, now, outcome.clone());
        }
    }
}

impl Worker for Etcd {
    fn run(&mut self, task: Task) -> Result<(), String> {
        let phase = task.phase;
        let depth = match phase {
            Phase::Load | Phase::Leases => task.options.in_flight,
            Phase::Keys => 1,
        };
        let timeout = task.options.timeout.as_nanos() as u64;
        let last_response = task.now();
        let running = self.clients.len() * depth;
        let shared = Rc::new(RefCell::new(Shared {
            task,
            in_flight: 0,
            last_response,
            running,
        }));
        let send_lock = Rc::new(Mutex::new(Timer::default()));
        let local = LocalSet::new();
        for client in &self.clients {
            for _ in 0..depth {
                let (task_client, shared, send_lock) =
                    (TaskClient::new(client), shared.clone(), send_lock.clone());
                local.spawn_local(async move {
                    match phase {
                        Phase::Load | Phase::Leases => {
                            send_requests(task_client, &shared, &send_lock).await
                        }
                        Phase::Keys => load_keys(task_client.kv, &shared).await,
                    }
                    shared.borrow_mut().running -= 1;
                });
            }
        }
        // Returning drops the tasks, including those that still wait for a response.
        let watched = shared.clone();
        local.block_on(&self.runtime, async move {
            while check_progress(&watched, timeout) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        shared.borrow_mut().task.finish();
        Ok(())
    }
}

/// Keeps the records up to date; returns false once all tasks have ended or the server no longer
/// responds.
fn check_progress(shared: &RefCell<Shared>, timeout: u64) -> bool {
    let mut shared = shared.borrow_mut();
    let now = shared.task.now();
    shared.task.recorder.advance(now);
    if shared.in_flight == 0 {
        shared.last_response = now;
    }
    if now.saturating_sub(shared.last_response) > timeout {
        for _ in 0..shared.in_flight {
            shared.task.recorder.record_failure(now, "timed out".into());
        }
        return false;
    }
    shared.running > 0
}

/// Sends one request after the other.
async fn send_requests(
    mut task_client: TaskClient,
    shared: &RefCell<Shared>,
    send_lock: &Mutex<Timer>,
) {
    let clock = || shared.borrow().task.now();
    let pacer = || RefMut::map(shared.borrow_mut(), |shared| &mut shared.task.pacer);
    while let Some(start) = next_start(send_lock, clock, pacer).await {
        let call = {
            let shared = &mut *shared.borrow_mut();
            shared.in_flight += 1;
            Call::new(shared.task.generator.next(start))
        };
        let outcome = call.run(&mut task_client).await;
        shared.borrow_mut().record_outcome(&[start], outcome);
    }
}

/// Waits until a request may be sent, and returns its intended start; `None` if there are no more.
///
/// Of the tasks with the same schedule, the one that holds the lock waits for the next intended
/// time; the others wait for the lock.
pub async fn next_start<'a>(
    send_lock: &Mutex<Timer>,
    clock: impl Fn() -> u64,
    pacer: impl Fn() -> RefMut<'a, Pacer>,
) -> Option<u64> {
    let mut timer = send_lock.lock().await;
    loop {
        let now = clock();
        let due = {
            let mut pacer = pacer();
            if let Some(start) = pacer.take(now) {
                return Some(start);
            }
            if pacer.is_finished(now) {
                return None;
            }
            pacer.next_due(now)?
        };
        let wait = Duration::from_nanos(due.saturating_sub(now));
        timer.sleep(wait.min(MAX_SLEEP)).await;
    }
}

/// Writes keys, many in one transaction.
async fn load_keys(mut kv: KvClient, shared: &RefCell<Shared>) {
    loop {
        let (mut starts, mut puts, mut bytes) = (Vec::new(), Vec::new(), 0);
        {
            let shared = &mut *shared.borrow_mut();
            let now = shared.task.now();
            while puts.len() < PRELOAD_OPS && bytes < PRELOAD_BYTES {
                let Some(start) = shared.task.pacer.take(now) else {
                    break;
                };
                let Op::Put { key, value, lease } = shared.task.generator.next(start) else {
                    break;
                };
                bytes += key.len() + value.len();
                puts.push(TxnOp::put(key, value, put_options(lease)));
                starts.push(start);
            }
            shared.in_flight += starts.len() as u64;
        }
        if puts.is_empty() {
            return;
        }
        let outcome = kv.txn(Txn::new().and_then(puts)).await;
        let outcome = outcome.map(drop).map_err(failure);
        shared.borrow_mut().record_outcome(&starts, outcome);
    }
}

/// The connection of a task.
struct TaskClient {
    kv: KvClient,
    leases: LeaseClient,
    /// The stream on which the task renews a lease, always the same one: the library's streams
    /// support one lease each, and opening a stream costs more than a renewal.
    renewals: Option<(LeaseKeeper, LeaseKeepAliveStream)>,
}

impl TaskClient {
    fn new(client: &Client) -> TaskClient {
        TaskClient {
            // As in etcd's Go client, a response may have any size.
            kv: client.kv_client().max_decoding_message_size(usize::MAX),
            leases: client.lease_client(),
            renewals: None,
        }
    }

    /// Renews a lease: `id` on the first call, and the same lease on later ones.
    async fn renew(&mut self, id: i64) -> Result<(), Failure> {
        let id = self.renewals.as_ref().map_or(id, |(keeper, _)| keeper.id());
        match self.renew_on_stream(id).await {
            // A stream keeps the token with which it was opened.
            Err(error) if auth_error(&error) == Some(AuthError::InvalidToken) => {
                self.renewals = None;
                probe(&mut self.kv).await.map_err(failure)?;
                self.renew_on_stream(id).await.map_err(failure)?
            }
            renewed => renewed.map_err(failure)?,
        }
    }

    /// Returns the error of the call, or else the outcome of the renewal.
    async fn renew_on_stream(&mut self, id: i64) -> Result<Result<(), Failure>, Error> {
        let Some((keeper, stream)) = &mut self.renewals else {
            // The stream opens with the response to the first renewal.
            self.renewals = Some(self.leases.keep_alive(id).await?);
            return Ok(Ok(()));
        };
        keeper.keep_alive().await?;
        Ok(match stream.message().await? {
            Some(kept) if kept.id() != id => Err("the response belongs to another lease".into()),
            Some(kept) if kept.ttl() > 0 => Ok(()),
            Some(_) => Err("the lease does not exist".into()),
            None => Err("the stream of renewals ended".into()),
        })
    }
}

fn put_options(lease: i64) -> Option<PutOptions> {
    (lease != 0).then(|| PutOptions::new().with_lease(lease))
}

/// A request that owns its keys and values, as the library requires.
enum Call {
    Put(Vec<u8>, Vec<u8>, i64),
    Delete(Vec<u8>),
    Grant(i64, i64),
    KeepAlive(i64),
    Get(Vec<u8>, GetOptions),
    /// A read that may find nothing.
    List(Vec<u8>, GetOptions),
    /// A transaction, and for an update, where its revision is recorded.
    Txn(Txn, Option<(ModRevisions, u64)>),
}

impl Call {
    fn new(op: Op<'_>) -> Call {
        let read = |serializable| {
            if serializable {
                GetOptions::new().with_serializable()
            } else {
                GetOptions::new()
            }
        };
        match op {
            Op::Put { key, value, lease } => Call::Put(key.to_vec(), value.to_vec(), lease),
            Op::Delete { key } => Call::Delete(key.to_vec()),
            Op::Grant { id, ttl } => Call::Grant(id, ttl),
            Op::KeepAlive { id } => Call::KeepAlive(id),
            Op::Get { key, serializable } => Call::Get(key.to_vec(), read(serializable)),
            Op::Range {
                key,
                end,
                limit,
                may_be_empty,
                keys_only,
                serializable,
            } => {
                let limit = i64::try_from(limit).unwrap_or(i64::MAX);
                let mut options = read(serializable).with_range(end).with_limit(limit);
                if keys_only {
                    options = options.with_keys_only();
                }
                if may_be_empty {
                    Call::List(key.to_vec(), options)
                } else {
                    Call::Get(key.to_vec(), options)
                }
            }
            Op::Txn { key, value } => Call::Txn(
                Txn::new()
                    .when([Compare::version(key, CompareOp::Greater, -1)])
                    .and_then([TxnOp::put(key, value, None), TxnOp::get(key, None)]),
                None,
            ),
            Op::Update(update) => Call::Txn(
                Txn::new()
                    .when([Compare::mod_revision(
                        update.key,
                        CompareOp::Equal,
                        update.revision,
                    )])
                    .and_then([TxnOp::put(update.key, update.value, None)])
                    .or_else([TxnOp::get(update.key, None)]),
                Some((update.revisions.clone(), update.number)),
            ),
        }
    }

    async fn run(self, task_client: &mut TaskClient) -> Result<(), Failure> {
        let kv = &mut task_client.kv;
        match self {
            Call::Put(key, value, lease) => {
                kv.put(key, value, put_options(lease))
                    .await
                    .map_err(failure)?;
            }
            Call::Delete(key) => {
                kv.delete(key, None).await.map_err(failure)?;
            }
            Call::Grant(id, ttl) => {
                let options = LeaseGrantOptions::new().with_id(id);
                let leases = &mut task_client.leases;
                leases.grant(ttl, Some(options)).await.map_err(failure)?;
            }
            Call::KeepAlive(id) => task_client.renew(id).await?,
            Call::Get(key, options) => {
                let response = kv.get(key, Some(options)).await.map_err(failure)?;
                if response.kvs().is_empty() {
                    return Err("key not found".into());
                }
            }
            Call::List(key, options) => {
                kv.get(key, Some(options)).await.map_err(failure)?;
            }
            Call::Txn(txn, update) => {
                let response = kv.txn(txn).await.map_err(failure)?;
                if !response.succeeded() {
                    return Err("the condition did not hold".into());
                }
                if let Some(((revisions, number), header)) = update.zip(response.header()) {
                    revisions.set(number, header.revision());
                }
            }
        }
        Ok(())
    }
}

/// Returns the reason for a failed call.
pub fn failure(error: Error) -> Failure {
    match error {
        Error::GRpcStatus(status) => format!("{:?}: {}", status.code(), status.message()).into(),
        other => other.to_string().into(),
    }
}
