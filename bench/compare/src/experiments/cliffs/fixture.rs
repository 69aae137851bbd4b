//! A new server for one workload, and the connections to it.

use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::failures::{CALL_TIMEOUT, within};
use crate::launch::Mode;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::grpc::{Client, Request, runtime};
use quoin_bench::options::Target;
use quoin_bench::threads::Threads;

/// etcd's default for `--max-txn-ops`, which also limits the conditions.
pub const TXN_OPS_MAX: usize = 128;

/// The time for the work that follows the preparation. CPU time needs no steady disk, for which
/// [`Server::settle`] would wait longer than the workloads take.
const PAUSE: Duration = Duration::from_secs(2);

/// A running server with a first client.
pub struct Fixture {
    pub client: Client,
    /// Drives all connections to the server.
    pub runtime: Runtime,
    pub server: Server,
}

impl Fixture {
    /// Starts a server on an empty directory.
    pub fn start(setup: &Setup, target: Target) -> Result<Fixture, String> {
        Fixture::of(setup.start(target, Mode::Usual)?)
    }

    /// Connects to a new server.
    pub fn of(server: Server) -> Result<Fixture, String> {
        let runtime = runtime()?;
        let (dialer, address) = server.dialer()?;
        let client = Client::open(&runtime, &dialer, address)?;
        Ok(Fixture {
            client,
            runtime,
            server,
        })
    }

    /// Opens another connection.
    pub fn connect(&self) -> Result<Client, String> {
        let (dialer, address) = self.server.dialer()?;
        Client::open(&self.runtime, &dialer, address)
    }

    /// Opens `count` more connections.
    pub fn connect_many(&self, count: usize) -> Result<Vec<Client>, String> {
        (0..count).map(|_| self.connect()).collect()
    }

    /// Makes a call that prepares a workload, so its failure is an error.
    pub fn prepare(&self, request: &Request) -> Result<Bytes, String> {
        self.runtime
            .block_on(within(CALL_TIMEOUT, self.client.call(request)))
    }

    /// Makes many such calls, `in_flight` at a time.
    pub fn prepare_all(
        &self,
        in_flight: usize,
        mut requests: impl Iterator<Item = Request>,
    ) -> Result<(), String> {
        self.runtime.block_on(async {
            let mut calls = JoinSet::new();
            loop {
                for request in requests.by_ref().take(in_flight - calls.len()) {
                    let client = self.client.clone();
                    calls.spawn(async move { within(CALL_TIMEOUT, client.call(&request)).await });
                }
                let Some(ended) = calls.join_next().await else {
                    return Ok(());
                };
                ended.map_err(|error| error.to_string())??;
            }
        })
    }

    /// Returns the newest revision.
    pub fn revision(&self) -> Result<i64, String> {
        Ok(self.server.revision()?.cast_signed())
    }

    /// Runs `work` after a pause; returns the server's CPU time meanwhile, in seconds.
    pub fn cpu_seconds(
        &self,
        work: impl Future<Output = Result<(), String>>,
    ) -> Result<f64, String> {
        std::thread::sleep(PAUSE);
        let before = Threads::read(self.server.process())?;
        self.runtime.block_on(work)?;
        let times = Threads::read(self.server.process())?.per_request_since(&before, 1);
        Ok(times.values().sum::<f64>() / 1e6)
    }
}
