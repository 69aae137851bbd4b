//! Drives quoin through the Rust client library, so writes use sessions, and requests fail over.
//! Each connection is a client of all endpoints, and each request in flight a task.

use quoin_client::{Client, ClientError, ClientResponse};
use quoin_protocol::api::{AuthError, Response};
use tokio::runtime::Runtime;

use super::quoin::request;
use super::tasks::{self, Context};
use super::worker::{Task, Worker, servers};
use crate::options::Options;
use crate::record::Failure;
use crate::stored_keys::ModRevisions;
use crate::workload::{Op, Update};

/// The clients of one worker.
pub struct LibraryWorker {
    clients: Vec<Client>,
    runtime: Runtime,
}

impl LibraryWorker {
    /// Creates the clients of worker `worker`, and connects them with a read.
    pub fn connect(options: &Options, worker: usize) -> Result<LibraryWorker, String> {
        let runtime = crate::grpc::runtime()?;
        let clients = servers(options, worker).map(|first| {
            runtime.block_on(async {
                let client = options.client(first);
                match client
                    .with_deadline(options.silence_max())
                    .get(options.dialer.probe_key())
                    .await
                {
                    Err(error) if error.auth_error() != Some(AuthError::PermissionDenied) => Err(
                        format!("quoin at {}: {error}", options.describe_endpoints()),
                    ),
                    _ => Ok(client),
                }
            })
        });
        let clients = clients.collect::<Result<_, String>>()?;
        Ok(LibraryWorker { clients, runtime })
    }
}

impl Worker for LibraryWorker {
    fn run(&mut self, task: Task) -> Result<(), String> {
        let depth = task.in_flight();
        tasks::run(&self.runtime, task, &self.clients, depth, send_requests);
        Ok(())
    }
}

/// Sends one request after the other. The client repeats a request within its call, so the latency counts
/// from the first attempt.
async fn send_requests(client: &Client, context: &Context) {
    let mut buffer = OpBuffer::default();
    let is_open = context.shared.borrow().task.options.rate.is_some();
    let mut now = context.shared.borrow().task.now();
    loop {
        // A closed loop never waits, so it needs neither the lock nor the clock.
        let start = if is_open {
            context.next_start().await
        } else {
            context.shared.borrow_mut().task.pacer.take(now)
        };
        let Some(start) = start else { return };
        let op = {
            let shared = &mut *context.shared.borrow_mut();
            shared.in_flight += 1;
            buffer.hold(&shared.task.generator.next(start))
        };
        let result = client.request(&request(&op)).await;
        let shared = &mut *context.shared.borrow_mut();
        now = shared.task.now();
        shared.in_flight -= 1;
        if !result.as_ref().is_err_and(is_unanswered) {
            shared.last_response = now;
        }
        shared
            .task
            .recorder
            .record(start, now, outcome(&op, result));
    }
}

/// Whether the client has given up on a call, instead of receiving a server's verdict.
fn is_unanswered(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::OutcomeUnknown { .. }
            | ClientError::NotSent { .. }
            | ClientError::Deadline
            | ClientError::Connection { .. }
            | ClientError::Unreachable(_)
    )
}

/// Returns the type of a failure. The whole error has times and counts, so each would be a type of its own.
pub fn client_failure(error: ClientError) -> Failure {
    match error {
        ClientError::OutcomeUnknown { .. } => format!("outcome unknown: {}", error.root()).into(),
        _ => error.root().to_string().into(),
    }
}

/// Checks the result of a request, and records the revision of an update.
fn outcome(
    op: &Op<'_>,
    result: Result<ClientResponse<Response>, ClientError>,
) -> Result<(), Failure> {
    let response = result.map_err(client_failure)?;
    match (op, &response.body) {
        (Op::Range { may_be_empty, .. }, _) if *may_be_empty => Ok(()),
        (_, Response::Range(range)) if range.kvs.is_empty() => Err("key not found".into()),
        (_, Response::LeaseKeepAlive(kept)) if kept.ttl <= 0 => {
            Err("the lease does not exist".into())
        }
        (_, Response::Txn(txn)) if !txn.succeeded => Err("the condition did not hold".into()),
        (Op::Update(update), _) => {
            update
                .revisions
                .set(update.number, response.header.revision);
            Ok(())
        }
        _ => Ok(()),
    }
}

/// A task's copy of its request, because the generator reuses its memory for the requests of other tasks.
#[derive(Default)]
struct OpBuffer {
    key: Vec<u8>,
    /// The value, or the end of a range.
    data: Vec<u8>,
    revisions: ModRevisions,
}

impl OpBuffer {
    fn hold<'b>(&'b mut self, op: &Op<'_>) -> Op<'b> {
        match *op {
            Op::Put { key, value, lease } => Op::Put {
                key: copy(key, &mut self.key),
                value: copy(value, &mut self.data),
                lease,
            },
            Op::Delete { key } => Op::Delete {
                key: copy(key, &mut self.key),
            },
            Op::Add { key } => Op::Add {
                key: copy(key, &mut self.key),
            },
            Op::Grant { id, ttl } => Op::Grant { id, ttl },
            Op::KeepAlive { id } => Op::KeepAlive { id },
            Op::Get { key, serializable } => Op::Get {
                key: copy(key, &mut self.key),
                serializable,
            },
            Op::Range {
                key,
                end,
                limit,
                may_be_empty,
                keys_only,
                serializable,
            } => Op::Range {
                key: copy(key, &mut self.key),
                end: copy(end, &mut self.data),
                limit,
                may_be_empty,
                keys_only,
                serializable,
            },
            Op::Txn { key, value } => Op::Txn {
                key: copy(key, &mut self.key),
                value: copy(value, &mut self.data),
            },
            Op::Update(update) => {
                self.revisions = update.revisions.clone();
                Op::Update(Update {
                    key: copy(update.key, &mut self.key),
                    value: copy(update.value, &mut self.data),
                    revision: update.revision,
                    revisions: &self.revisions,
                    number: update.number,
                })
            }
        }
    }
}

fn copy<'b>(bytes: &[u8], buffer: &'b mut Vec<u8>) -> &'b [u8] {
    bytes.clone_into(buffer);
    buffer
}
