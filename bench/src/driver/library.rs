//! Drives quoin through the Rust client library with its default options, so writes use sessions.
//! Each connection is a client, and each request in flight a task.

use std::cell::RefCell;
use std::rc::Rc;

use quoin_client::{Client, ClientOptions};
use tokio::runtime::Runtime;
use tokio::task::LocalSet;

use super::worker::{Task, Worker, servers};
use crate::options::Options;
use crate::record::Failure;
use crate::workload::Op;

/// The clients of one worker.
pub struct LibraryWorker {
    clients: Vec<Client>,
    runtime: Runtime,
}

impl LibraryWorker {
    /// Creates the clients of worker `worker`, and connects them with a read.
    pub fn connect(options: &Options, worker: usize) -> Result<LibraryWorker, String> {
        if options.rate.is_some() || !options.dialer.is_plain() {
            return Err("the Rust client's load is a closed loop without TLS or a user".into());
        }
        let runtime = crate::grpc::runtime()?;
        let clients = servers(options, worker).map(|at| {
            runtime.block_on(async {
                let client = Client::new([at.to_string()], ClientOptions::default());
                client
                    .get("0")
                    .await
                    .map_err(|error| format!("{at}: {error}"))?;
                Ok(client)
            })
        });
        let clients = clients.collect::<Result<_, String>>()?;
        Ok(LibraryWorker { clients, runtime })
    }
}

impl Worker for LibraryWorker {
    fn run(&mut self, task: Task) -> Result<(), String> {
        let in_flight = task.options.in_flight;
        let task = Rc::new(RefCell::new(task));
        let callers = LocalSet::new();
        for client in &self.clients {
            for _ in 0..in_flight {
                callers.spawn_local(send_requests(client.clone(), task.clone()));
            }
        }
        self.runtime.block_on(callers);
        task.borrow_mut().finish();
        Ok(())
    }
}

/// Sends one request after the other.
async fn send_requests(client: Client, task: Rc<RefCell<Task>>) {
    let (mut own_key, mut own_value) = (Vec::new(), Vec::new());
    let mut now = task.borrow().now();
    loop {
        let Some(start) = task.borrow_mut().pacer.take(now) else {
            return;
        };
        let value = match task.borrow_mut().generator.next(start) {
            Op::Put { key, value, .. } => {
                key.clone_into(&mut own_key);
                value.clone_into(&mut own_value);
                Some(&own_value[..])
            }
            Op::Get { key, .. } => {
                key.clone_into(&mut own_key);
                None
            }
            _ => unreachable!("the rows of the Rust client only put and get"),
        };
        let outcome = call(&client, &own_key, value).await;
        let mut task = task.borrow_mut();
        now = task.now();
        task.recorder.advance(now);
        task.recorder.record(start, now, outcome);
    }
}

/// Puts the value, or gets the key if there is none.
async fn call(client: &Client, key: &[u8], value: Option<&[u8]>) -> Result<(), Failure> {
    let exists = match value {
        Some(value) => client.put(key, value).await.map(|_| true),
        None => client.get(key).await.map(|reply| reply.body.is_some()),
    };
    match exists {
        Ok(true) => Ok(()),
        Ok(false) => Err("key not found".into()),
        Err(error) => Err(error.to_string().into()),
    }
}
