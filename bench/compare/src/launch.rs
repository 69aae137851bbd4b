//! How a compared server is started: its program, its addresses and its command line.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use quoin_client::TlsOptions;

use super::contention::CpuQuota;
use super::loop_volume::LoopVolume;
use quoin_bench::dialer::Dialer;
use quoin_bench::options::Target;
use quoin_bench_kit::ports::free_address;

/// The directory of the certificates, below that of a cluster; `quoinctl certs member=…` fills it.
pub const CERTIFICATES: &str = "pki";

/// How a server is started: for the first time, after it was killed, and on a copy of its data.
#[derive(Debug, Clone)]
pub struct Launch {
    pub target: Target,
    /// The address for clients.
    pub address: SocketAddr,
    /// The directory of its files.
    pub directory: PathBuf,
    /// For quoin: is raised to the largest anonymous memory of the process, in bytes.
    pub peak_memory: Arc<AtomicU64>,
    /// The second address for clients, and the directory of the certificates, in [`Mode::Tls`].
    tls: Option<(SocketAddr, PathBuf)>,
    program: PathBuf,
    mode: Mode,
    /// The ports that the members of its cluster use among themselves.
    pub peer_ports: Vec<u16>,
    /// Its position in `peer_ports`.
    pub member: usize,
    /// For quoin: its cores and threads.
    pub layout: ThreadLayout,
    /// The volume of its data, if it has one of its own.
    pub volume: Option<Arc<LoopVolume>>,
    /// The cgroup that limits its CPU time, if it has one.
    pub cpu_quota: Option<Arc<CpuQuota>>,
    /// Whether the waits for a steady disk are short.
    pub settles_briefly: bool,
}

/// The cores and threads of a quoin server, where they differ from its defaults.
#[derive(Debug, Clone, Default)]
pub struct ThreadLayout {
    /// The value of `--cores`.
    pub cores: Option<Vec<usize>>,
    /// The value of `--fronts`.
    pub fronts: Option<u16>,
    /// Starts the threads of a machine with this many cores.
    pub test_cores: Option<usize>,
}

/// A variant of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// As usual.
    Usual,
    /// With debug messages in its log.
    DebugLog,
    /// On epoll, for quoin. Other servers start as usual.
    Epoll,
    /// With additional flags, for quoin. Other servers start as usual.
    Flags(&'static [&'static str]),
    /// With the budgets for this many bytes of memory, for quoin. Other servers start as usual.
    Memory(u64),
    /// With mutual TLS between members, and at a second address for clients. The first address stays
    /// without, for probes and for neighbours.
    Tls,
    /// With a name and advertised addresses even if it is alone, so that members can be added.
    Growing,
    /// As a member that was added to a running cluster.
    Joining,
}

impl Launch {
    /// Chooses free ports for a cluster of `size` members, with their files below `directory`.
    pub fn members(
        target: Target,
        program: &Path,
        directory: &Path,
        mode: Mode,
        size: usize,
        peak_memory: &Arc<AtomicU64>,
    ) -> Vec<Launch> {
        let peer_ports: Vec<u16> = (0..size).map(|_| free_address().port()).collect();
        let member = |member: usize| Launch {
            target,
            address: free_address(),
            directory: match size {
                1 => directory.to_path_buf(),
                _ => directory.join(member.to_string()),
            },
            peak_memory: peak_memory.clone(),
            tls: (mode == Mode::Tls).then(|| (free_address(), directory.join(CERTIFICATES))),
            program: program.to_path_buf(),
            mode,
            peer_ports: peer_ports.clone(),
            member,
            layout: ThreadLayout::default(),
            volume: None,
            cpu_quota: None,
            settles_briefly: false,
        };
        (0..size).map(member).collect()
    }

    /// Chooses free ports for one more member, without TLS. Its files are below this member's, so
    /// that they are removed together. Its memory is recorded separately.
    pub fn next_member(&self) -> Launch {
        Launch {
            address: free_address(),
            directory: self.directory.join("added"),
            peak_memory: Arc::default(),
            tls: None,
            volume: None,
            mode: Mode::Joining,
            peer_ports: [&self.peer_ports[..], &[free_address().port()]].concat(),
            member: self.peer_ports.len(),
            ..self.clone()
        }
    }

    /// Returns the URL at which the other members reach this one.
    pub fn own_peer_url(&self) -> String {
        self.peer_url(self.member)
    }

    /// Returns how to connect for a load, and where: with TLS, if the server has it.
    pub fn dialer(&self) -> Result<(Dialer, SocketAddr), String> {
        let Some((address, dir)) = &self.tls else {
            return Ok((Dialer::default(), self.address));
        };
        let tls = TlsOptions::default()
            .ca_file(dir.join("ca.crt"))
            .identity_files(dir.join("client.crt"), dir.join("client.key"));
        let (dialer, _) = Dialer::new([format!("https://{address}")], tls)?;
        Ok((dialer, *address))
    }

    /// Returns the directory of the certificates, if the server has TLS.
    pub fn certificates(&self) -> Option<&Path> {
        self.tls.as_ref().map(|(_, dir)| dir.as_path())
    }

    /// Returns the server's `--data-dir`.
    pub fn data_directory(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Returns the file with the server's output.
    pub fn log(&self) -> PathBuf {
        self.directory.join("output.log")
    }

    /// Starts the process on the existing files, if there are any.
    pub fn start(&self) -> Result<Child, String> {
        let directory = &self.directory;
        fs::create_dir_all(directory)
            .map_err(|error| format!("{}: {error}", directory.display()))?;
        // Make the path absolute but keep links: Redis depends on the name by which it is called.
        let program = std::path::absolute(&self.program)
            .map_err(|error| format!("{}: {error}", self.program.display()))?;
        let log = self.log();
        let output = File::create(&log).map_err(|error| format!("{}: {error}", log.display()))?;
        let errors = output
            .try_clone()
            .map_err(|error| format!("{}: {error}", log.display()))?;
        let mut command = match (self.target, self.mode) {
            (Target::Quoin, Mode::Memory(bytes)) => {
                // quoin plans with a third of its address space. Unlike a cgroup, this needs no root.
                let mut limited = Command::new("prlimit");
                limited.arg(format!("--as={}", 3 * bytes)).arg(&program);
                limited
            }
            _ => match &self.cpu_quota {
                Some(quota) => quota.command(&program),
                None => Command::new(&program),
            },
        };
        command
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors);
        self.add_arguments(&mut command);
        command
            .spawn()
            .map_err(|error| format!("{}: {error}", program.display()))
    }

    fn add_arguments(&self, command: &mut Command) {
        let level = match self.mode {
            Mode::DebugLog => "debug",
            _ => "warn",
        };
        if self.mode == Mode::Joining {
            command.arg("--initial-cluster-state=existing");
        }
        let mut client = format!("http://{}", self.address);
        if let Some((address, dir)) = &self.tls {
            client += &format!(",https://{address}");
            // The server runs in another directory.
            let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.clone());
            for side in ["--", "--peer-"] {
                command.arg(format!("{side}client-cert-auth"));
                for (flag, file) in [
                    ("cert-file", "member.crt"),
                    ("key-file", "member.key"),
                    ("trusted-ca-file", "ca.crt"),
                ] {
                    command.arg(format!("{side}{flag}")).arg(dir.join(file));
                }
            }
        }
        let peer = self.own_peer_url();
        match self.target {
            Target::Quoin => {
                command.args(["--data-dir", "data", "--log-level", level]);
                if self.mode == Mode::Epoll {
                    command.args(["--io-backend", "epoll"]);
                }
                if let Mode::Flags(flags) = self.mode {
                    command.args(flags);
                }
                command.args(["--listen-client-urls", &client, "--listen-peer-urls", &peer]);
                command.args(["--quota-backend-bytes", "17179869184"]);
                if self.peer_ports.len() > 1 || self.mode == Mode::Growing {
                    command.args(self.cluster_flags());
                    command.args(["--advertise-client-urls", &client]);
                }
                if let Some(cores) = self.cores() {
                    command.args(["--cores", &quoin_bench::cores::list(&cores)]);
                }
                if let Some(fronts) = self.layout.fronts {
                    command.arg(format!("--fronts={fronts}"));
                }
                if let Some(count) = self.layout.test_cores {
                    command.env("QUOIN_TEST_CORES", count.to_string());
                }
            }
            Target::Etcd => {
                command.args(["--data-dir", "data", "--log-level", "error"]);
                command.args(["--listen-client-urls", &client]);
                command.args(["--advertise-client-urls", &client]);
                command.args(["--listen-peer-urls", &peer]);
                command.args(self.cluster_flags());
                command.args(["--quota-backend-bytes", "17179869184"]);
            }
            Target::Redis => {
                let port = self.address.port().to_string();
                command.args(["--port", &port, "--bind", "127.0.0.1"]);
                command.args(["--appendonly", "yes", "--appendfsync", "always"]);
                command.args(["--save", ""]);
            }
        }
    }

    /// Returns the value of `--cores`, with which the replica gets the lowest of them whatever other servers run.
    /// The members of a cluster would all share that core, so they choose their own, as does a server with a quota.
    fn cores(&self) -> Option<Vec<usize>> {
        let is_alone = self.peer_ports.len() == 1 && self.cpu_quota.is_none();
        self.layout
            .cores
            .clone()
            .or_else(|| is_alone.then(quoin_bench::os::cores))
    }

    fn peer_url(&self, member: usize) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.peer_ports[member])
    }

    /// Returns the flags with which etcd and quoin form a cluster.
    pub fn cluster_flags(&self) -> Vec<String> {
        let members = 0..self.peer_ports.len();
        let members = members.map(|at| format!("member{at}={}", self.peer_url(at)));
        let members = members.collect::<Vec<_>>().join(",");
        vec![
            format!("--name=member{}", self.member),
            format!("--initial-cluster={members}"),
            format!("--initial-advertise-peer-urls={}", self.own_peer_url()),
        ]
    }
}
