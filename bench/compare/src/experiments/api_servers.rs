//! Runs `bench/clients/go/deployed`: kube-apiserver's calls through etcd's Go client, with mutual TLS.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::NamedTempFile;

use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::Side;
use crate::servers::Server;
use crate::setup::Setup;
use crate::sustained::scenario::EVENT_P99;
use crate::tools::load_tool::{output, unreadable_output};
use quoin_bench::options::Target;
use quoin_bench::threads;

/// The time until a watch has reached the revision that the store had at the beginning of a read.
pub const READ_P99: Figure = Figure::P99Of("read");

/// The figures that the load prints after the number of its requests. It may end after any of them.
const PRINTED: [Figure; 6] = [
    Figure::Rate,
    Figure::P50,
    Figure::P99,
    EVENT_P99,
    READ_P99,
    Figure::FinalLag,
];

/// About as many as the kinds of resources for which kube-apiserver keeps an idle watch.
const QUIET_CONNECTIONS: usize = 64;

/// A cluster with the objects of the load.
pub struct ApiServers {
    pub cluster: Server,
    program: PathBuf,
    /// `None` if the objects are small.
    pods: Option<Pods>,
    quiet_connections: usize,
    /// The number of members that have a client, beginning with the leader.
    clients: usize,
    /// Whether a write that is refused or times out is sent again. A saturating load of pods can stall etcd's members
    /// for that long. On quoin, such an error fails the row.
    retries_writes: bool,
}

/// Pods of their real size.
pub struct Pods {
    /// The file from which they are cut.
    pub pool: NamedTempFile,
    pub count: usize,
}

/// One run of the load.
pub struct Measured {
    pub sample: Sample,
    /// The number of updates, or of listed objects.
    pub requests: f64,
}

impl ApiServers {
    /// Starts a cluster, and writes the objects.
    pub fn start(
        setup: &Setup,
        side: Side,
        members: usize,
        pods: Option<Pods>,
    ) -> Result<ApiServers, String> {
        let program = setup.programs.deployed_load.clone();
        let program = program.ok_or("quoin-deployed-load is missing; tools/compare builds it")?;
        let target = side.target().ok_or("this side has no server")?;
        let servers = ApiServers {
            cluster: setup.start_cluster(target, Mode::Tls, members)?,
            program,
            pods,
            quiet_connections: 0,
            clients: members,
            retries_writes: target == Target::Etcd,
        };
        output(servers.command()?.arg("--fill"))?;
        Ok(servers)
    }

    /// Lets the updates run beside connections whose watches they never match.
    pub fn with_quiet_connections(mut self) -> Self {
        self.quiet_connections = QUIET_CONNECTIONS;
        self
    }

    /// Sends all calls through one connection to the leader.
    pub fn with_one_client(mut self) -> Self {
        self.clients = 1;
        self
    }

    /// Waits until the disk is steady, and reads the stores into memory.
    pub fn warm_up(&self) -> Result<(), String> {
        self.cluster.settle()?;
        self.read_stores()
    }

    /// Reads the stores into memory. Some kernels evict them while the other sides have their turns.
    pub fn read_stores(&self) -> Result<(), String> {
        for member in self.cluster.members() {
            member.mapped_files()?.read()?;
        }
        Ok(())
    }

    /// Updates objects at a rate, or else as fast as the cluster allows.
    pub fn update(&self, rate: Option<f64>, span: Duration) -> Result<Measured, String> {
        let mut load = self.command()?;
        load.arg(format!("--rate={}", rate.unwrap_or(0.0)));
        load.arg(format!("--seconds={}", span.as_secs()));
        load.arg(format!("--retry={}", self.retries_writes));
        let mut what = "kube-apiserver's updates and watches".to_owned();
        if self.quiet_connections > 0 {
            load.arg(format!("--quiet-connections={}", self.quiet_connections));
            what += &format!(" beside {} quiet connections", self.quiet_connections);
        }
        self.run(load, &what)
    }

    /// Lists all objects once.
    pub fn list(&self) -> Result<Measured, String> {
        let mut load = self.command()?;
        load.arg("--list");
        self.run(load, "a list of all objects in pages of 500")
    }

    fn command(&self) -> Result<Command, String> {
        let mut endpoints = Vec::new();
        for member in self.cluster.members().take(self.clients) {
            let (_, address) = member.dialer()?;
            endpoints.push(format!("https://{address}"));
        }
        let certificates = self.cluster.certificates();
        let mut command = Command::new(&self.program);
        command.arg(format!("--endpoints={}", endpoints.join(",")));
        command.arg("--certificates");
        command.arg(certificates.ok_or("the cluster has no TLS")?);
        if let Some(pods) = &self.pods {
            command.arg("--pods").arg(pods.pool.path());
            command.arg(format!("--pod-count={}", pods.count));
        }
        Ok(command)
    }

    fn run(&self, mut load: Command, what: &str) -> Result<Measured, String> {
        let running = load.stdout(Stdio::piped()).spawn();
        let mut running =
            running.map_err(|error| format!("{}: {error}", self.program.display()))?;
        let lines = BufReader::new(running.stdout.take().expect("the output is a pipe")).lines();
        let measured = self.measure(lines.map_while(Result::ok), what);
        match running.wait() {
            Ok(status) if status.success() => measured,
            _ => Err("the load has failed; its output says why".into()),
        }
    }

    /// Reads the counters of the cluster when the load prints that it begins, and when it prints its result.
    fn measure(
        &self,
        mut lines: impl Iterator<Item = String>,
        what: &str,
    ) -> Result<Measured, String> {
        lines.next();
        let before = self.cluster.threads()?;
        let result = lines.next().unwrap_or_default();
        let after = self.cluster.threads()?;
        let numbers: Result<Vec<f64>, _> = result.split(' ').map(str::parse).collect();
        let Ok([requests, printed @ ..]) = numbers.as_deref() else {
            return Err(unreadable_output(&self.program, &result));
        };
        let times = threads::of_members(&before, &after, *requests as u64);
        let members = after.iter().zip(&before);
        let switches: u64 = members.map(|(now, then)| now.switches_since(then)).sum();
        let mut sample = Sample::of(format!("{what}, with clientv3 and mutual TLS"))
            .with_all(PRINTED.into_iter().zip(printed.iter().copied()))
            .with(Figure::CpuTime, times.values().sum())
            .with(Figure::Switches, switches as f64 / requests);
        sample.threads = times;
        Ok(Measured {
            sample,
            requests: *requests,
        })
    }
}
