//! Clients that write and read on all members of a cluster, and record every call.

use crate::history::{Call, Operation, Outcome};
use crate::values::{value, writer_of};
use quoin::api::{PutRequest, RangeRequest, Request, Response};
use quoin::client::{BlockingClient, Client, ClientError, ClientOptions, ClientResponse};
use quoin_state::rng::Rng;
use quoin_testkit::{Cluster, wait_for, wait_until};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const KEYS: u64 = 8;

/// A client gives up after this time, and the outcome of its call is unknown. The checks allow that.
const DEADLINE: Duration = Duration::from_secs(3);

/// The longest pause between two calls. The pauses only set the rate of the load.
const PAUSE_MS: u64 = 20;

/// The most calls that a client with a pipeline makes at once; more than a run of gets.
const PIPELINE_CALLS: u64 = 48;

#[derive(Default)]
struct Record {
    operations: Vec<Operation>,
    /// The number of beginnings and ends of calls so far.
    moments: u64,
    /// For each client, when its last successful call began.
    served: Vec<Option<Instant>>,
    /// When the last successful write of any client began.
    written: Option<Instant>,
    has_ended: bool,
}

#[derive(Default)]
struct Shared(Mutex<Record>);

/// The clients.
pub struct Load {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Record> {
        self.0.lock().expect("no client has failed")
    }

    /// Records the beginning of a call; `None` if the load has ended.
    fn begin(&self, call: Call, key: u8) -> Option<usize> {
        let mut record = self.lock();
        record.moments += 1;
        let begun = record.moments;
        record.operations.push(Operation {
            call,
            key,
            begun,
            ended: None,
            outcome: Outcome::Unknown,
        });
        (!record.has_ended).then_some(record.operations.len() - 1)
    }

    fn end(&self, client: usize, number: usize, since: Instant, outcome: Outcome) {
        let mut record = self.lock();
        record.moments += 1;
        let ended = Some(record.moments);
        let operation = &mut record.operations[number];
        (operation.ended, operation.outcome) = (ended, outcome);
        let is_write = operation.call != Call::Get;
        if let Outcome::Done { .. } = outcome {
            record.served[client] = Some(since);
            if is_write {
                record.written = record.written.max(Some(since));
            }
        }
    }

    /// Sends one call after the other until the load ends.
    fn run(&self, client: usize, connection: &BlockingClient, mut rng: Rng) {
        // The newest value of each key that this client has seen.
        let mut seen = [0; KEYS as usize];
        loop {
            let key = rng.below(KEYS) as u8;
            let newest = &mut seen[usize::from(key)];
            let call = match rng.below(20) {
                0..=7 => Call::Get,
                8..=14 => Call::Put,
                15 => Call::Delete,
                16 => Call::Clear,
                _ => Call::Swap { expected: *newest },
            };
            let Some(number) = self.begin(call, key) else {
                return;
            };
            let since = Instant::now();
            let response = call.with_request(key, number, |request| connection.request(request));
            let outcome = outcome(response);
            if let Outcome::Done { changed, found, .. } = outcome {
                let own = (changed && call != Call::Delete).then_some(number);
                *newest = own.or(found).unwrap_or(*newest);
            }
            self.end(client, number, since, outcome);
            thread::sleep(Duration::from_millis(rng.below(PAUSE_MS)));
        }
    }

    /// Sends bursts of gets, with a few puts between them, until the load ends.
    async fn run_pipeline(self: Arc<Self>, client: usize, connection: Client, mut rng: Rng) {
        while !self.lock().has_ended {
            let mut calls = tokio::task::JoinSet::new();
            for _ in 0..rng.below(PIPELINE_CALLS) {
                let call = if rng.below(32) == 0 {
                    Call::Put
                } else {
                    Call::Get
                };
                let key = rng.below(KEYS) as u8;
                let (shared, connection) = (Arc::clone(&self), connection.clone());
                calls.spawn(async move {
                    let number = shared.begin(call, key)?;
                    let (since, key, value) = (Instant::now(), [key], value(number));
                    let request = match call {
                        Call::Put => Request::Put(PutRequest::new(&key, &value)),
                        _ => Request::Range(RangeRequest::new(&key, b"")),
                    };
                    shared.end(
                        client,
                        number,
                        since,
                        outcome(connection.request(&request).await),
                    );
                    Some(())
                });
            }
            calls.join_all().await;
            tokio::time::sleep(Duration::from_millis(rng.below(2 * PAUSE_MS))).await;
        }
    }
}

fn options() -> ClientOptions {
    ClientOptions::default()
        .with_deadline(DEADLINE)
        .with_backoff_max(Duration::from_millis(100))
}

fn outcome(response: Result<ClientResponse<Response>, ClientError>) -> Outcome {
    let response = match response {
        Ok(response) => response,
        Err(ClientError::OutcomeUnknown { .. }) => return Outcome::Unknown,
        Err(error) => {
            let is_broken = matches!(
                error.root(),
                ClientError::Malformed(_) | ClientError::WrongReply | ClientError::Unencodable(_)
            );
            assert!(!is_broken, "{error}");
            return Outcome::Refused;
        }
    };
    let (changed, found) = match response.body {
        Response::Range(range) => (false, range.kvs.first().map(|pair| writer_of(&pair.value))),
        Response::Put(_) => (true, None),
        Response::DeleteRange(delete) => (delete.deleted > 0, None),
        Response::Txn(txn) => (txn.succeeded, None),
        other => panic!("nobody has asked for {other:?}"),
    };
    Outcome::Done {
        revision: response.header.revision,
        changed,
        found,
    }
}

impl Load {
    /// Starts clients of every member. Half of them also have the addresses of the other members.
    pub fn start(cluster: &Cluster, rng: &mut Rng) -> Load {
        let shared = Arc::new(Shared::default());
        let members = cluster.members.len();
        let count = 2 * members;
        shared.lock().served = vec![None; count];
        let client = |number: usize| {
            let mut endpoints = cluster.endpoints(number % members);
            endpoints.truncate(if number < count / 2 { 1 } else { members });
            let connection = BlockingClient::new(endpoints, options());
            let (shared, rng) = (Arc::clone(&shared), Rng::new(rng.below(u64::MAX)));
            thread::spawn(move || shared.run(number, &connection, rng))
        };
        let clients = (0..count).map(client).collect();
        Load { shared, clients }
    }

    /// Adds asynchronous clients that pipeline their calls: one of each member, and one of all.
    pub fn with_pipelines(mut self, cluster: &Cluster, rng: &mut Rng) -> Load {
        let all = cluster.endpoints(0);
        for endpoints in all.chunks(1).chain([&all[..]]) {
            self.shared.lock().served.push(None);
            let (connection, rng) = (
                Client::new(endpoints, options()),
                Rng::new(rng.below(u64::MAX)),
            );
            let calls = Arc::clone(&self.shared).run_pipeline(self.clients.len(), connection, rng);
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            self.clients
                .push(thread::spawn(move || runtime.block_on(calls)));
        }
        self
    }

    /// Waits until a write that begins from now on has succeeded.
    pub fn wait_for_write(&self) {
        let since = Some(Instant::now());
        wait_until("a write", || self.shared.lock().written > since);
    }

    /// Waits until every client has been served.
    pub fn wait_for_all(&self) {
        let since = Some(Instant::now());
        wait_for("every client is served", || {
            let served = &self.shared.lock().served;
            let waiting = served.iter().position(|began| *began <= since);
            waiting.map_or(Ok(()), |client| Err(format!("client {client} is not")))
        });
    }

    /// Ends the load; returns all calls.
    pub fn end(self) -> Vec<Operation> {
        self.shared.lock().has_ended = true;
        for client in self.clients {
            client.join().expect("the client has not failed");
        }
        std::mem::take(&mut self.shared.lock().operations)
    }
}
