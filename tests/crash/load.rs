//! Clients that write and read on all members of a cluster, and record every call.

use crate::history::{Call, Operation, Outcome};
use crate::values::writer_of;
use quoin::api::Response;
use quoin::client::{BlockingClient, ClientError, ClientOptions, ClientResponse};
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

/// The clients; see the module.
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
        let options = ClientOptions {
            deadline: DEADLINE,
            backoff_max: Duration::from_millis(100),
            ..ClientOptions::default()
        };
        let client = |number: usize| {
            let mut endpoints = cluster.endpoints(number % members);
            endpoints.truncate(if number < count / 2 { 1 } else { members });
            let connection = BlockingClient::new(endpoints, options.clone());
            let (shared, rng) = (Arc::clone(&shared), Rng::new(rng.below(u64::MAX)));
            thread::spawn(move || shared.run(number, &connection, rng))
        };
        let clients = (0..count).map(client).collect();
        Load { shared, clients }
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
