//! The settings of a comparison, and the servers that it starts.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::contention::{Contention, CpuQuota};
use super::launch::{CERTIFICATES, Launch, Mode, ThreadLayout};
use super::load::{DataSet, Side};
use super::loop_volume::LoopVolume;
use super::programs::Programs;
use super::servers::{SavedData, Server, remove};
use super::tools::load_tool::output;
use super::tools::ours;
use quoin_bench::disk_counters::Disk;
use quoin_bench::options::Target;
use quoin_bench::values::number;

/// The settings of a comparison.
#[derive(Clone)]
pub struct Setup {
    pub programs: Programs,
    /// The directory for the servers' data.
    pub data: PathBuf,
    /// The counters of the disk, or why there are none.
    pub disk: Result<Disk, String>,
    pub rounds: usize,
    /// Whether that number also applies to the rows that would choose their own.
    pub has_fixed_rounds: bool,
    /// The duration of a measurement.
    pub span: Duration,
    /// The client counts with which etcd's own tool is tried.
    pub client_counts: Vec<usize>,
    pub sizes: Sizes,
    /// The changes of objects per second in the Kubernetes rows, once they are known.
    pub kubernetes_rate: OnceLock<f64>,
    /// The largest anonymous memory that a quoin server has had since this was last reset, in bytes.
    pub peak_memory: Arc<AtomicU64>,
    /// The settings of the release that is the peer, if one is.
    pub release: Option<Box<Setup>>,
    /// The cores and threads of the quoin servers that it starts.
    pub layout: ThreadLayout,
    /// Whether each server that it starts has its data on a volume of its own.
    pub has_volumes: bool,
    /// What keeps its servers from the CPU. It applies a quota itself; an experiment starts the busy processes.
    pub contention: Option<Contention>,
    /// Whether waits and long loads are shortened, as for the page.
    pub is_brief: bool,
}

/// The sizes of experiments that a flag can change.
#[derive(Debug, Clone, clap::Args)]
pub struct Sizes {
    /// Keys of the rows 'cold-evicted' and 'cold-cluster'
    #[arg(long, value_name = "N", default_value = "1m")]
    #[arg(value_parser = number::<u64>(10_000, 1 << 40))]
    pub cold_keys: u64,
    /// Keys of the rows 'cold-start' and 'cold-get'
    #[arg(long, value_name = "N", default_value = "6m")]
    #[arg(value_parser = number::<u64>(10_000, 1 << 40))]
    pub cold_start_keys: u64,
    /// Keys of the row 'restart'
    #[arg(long, value_name = "N", default_value = "5m")]
    #[arg(value_parser = number::<u64>(1000, 1 << 40))]
    pub restart_keys: u64,
    /// Number of watches of the row 'idle-watches' and of leases of the row 'leases'
    #[arg(long, value_name = "N", default_value = "1m")]
    #[arg(value_parser = number::<u64>(1000, 1 << 24))]
    pub many: u64,
    /// Row 'stalled-watches': events written; rows 'users-put', 'audit-put' and 'archive-put': puts;
    /// row 'users-get': a third of the gets
    #[arg(long, value_name = "N", default_value = "2m")]
    #[arg(value_parser = number::<u64>(1000, 1 << 40))]
    pub stalled_events: u64,
    /// Row 'expiry': leases that expire together
    #[arg(long, value_name = "N", default_value = "100k")]
    #[arg(value_parser = number::<u64>(100, 1 << 24))]
    pub expiring: u64,
}

impl Setup {
    /// Returns the same settings with this contention.
    pub fn under(&self, contention: Contention) -> Setup {
        Setup {
            contention: Some(contention),
            ..self.clone()
        }
    }

    /// Adds the quoin at `program` as the peer. It gets a directory of its own, so it reads only
    /// data that it wrote, and its memory does not count as ours.
    pub fn with_release(self, program: &Path) -> Result<Setup, String> {
        if !program.is_file() {
            return Err(format!(
                "{0}: there is no such binary; to build a commit and compare with it, run \
                 'tools/compare --release {0}'",
                program.display()
            ));
        }
        let data = self.data.join("release");
        fs::create_dir_all(&data).map_err(|error| format!("{}: {error}", data.display()))?;
        let release = Setup {
            programs: self.programs.with_quoin(program),
            data,
            peak_memory: Arc::default(),
            ..self.clone()
        };
        Ok(Setup {
            release: Some(Box::new(release)),
            ..self
        })
    }

    /// Returns the same settings, but with another layout for quoin's threads.
    pub fn with_layout(&self, layout: ThreadLayout) -> Setup {
        Setup {
            layout,
            ..self.clone()
        }
    }

    /// Returns the same settings, but with a volume for each server.
    pub fn with_volumes(&self) -> Setup {
        Setup {
            has_volumes: true,
            ..self.clone()
        }
    }

    /// Returns the settings with which a side is measured, and the side that it is in them: within
    /// its own settings, a release is quoin.
    pub fn of(&self, side: Side) -> (&Setup, Side) {
        match (side, &self.release) {
            (Side::Release, Some(release)) => (release, Side::Quoin),
            _ => (self, side),
        }
    }

    /// Starts a server on an empty directory.
    pub fn start(&self, target: Target, mode: Mode) -> Result<Server, String> {
        self.start_in(&self.data, target, mode, 1)
    }

    /// Starts a server, or a cluster, and writes a data set; returns the leader.
    pub fn start_with(&self, target: Target, mode: Mode, data: DataSet) -> Result<Server, String> {
        let server = self.start_cluster(target, mode, data.members)?;
        ours::write_data_set(target, server.address(), data)?;
        Ok(server)
    }

    /// Starts a cluster of `size` members on empty directories; returns its leader.
    pub fn start_cluster(&self, target: Target, mode: Mode, size: usize) -> Result<Server, String> {
        self.start_in(&self.data, target, mode, size)
    }

    /// Starts a second quoin beside the first.
    pub fn start_second(&self) -> Result<Server, String> {
        self.second().start(Target::Quoin, Mode::Usual)
    }

    /// Returns the settings of servers that run beside the first ones, in another directory.
    pub fn second(&self) -> Setup {
        Setup {
            data: self.data.join("second"),
            ..self.clone()
        }
    }

    /// Writes a data set once, so that each round can begin with a server on a copy of it.
    pub fn save(&self, target: Target, data: DataSet) -> Result<SavedData, String> {
        let write = |server| ours::write_data_set(target, server, data);
        let (saved, ()) = self.save_written(target, data.members, write)?;
        Ok(saved)
    }

    /// Saves the data that `write` writes to a cluster of `size` members, as [`Setup::save`] does
    /// with a data set; returns the result of `write`, too.
    pub fn save_written<T>(
        &self,
        target: Target,
        size: usize,
        write: impl FnOnce(SocketAddr) -> Result<T, String>,
    ) -> Result<(SavedData, T), String> {
        let server = self.start_cluster(target, Mode::Usual, size)?;
        let written = write(server.address())?;
        server.settle()?;
        Ok((server.keep()?, written))
    }

    fn start_in(
        &self,
        data: &Path,
        target: Target,
        mode: Mode,
        size: usize,
    ) -> Result<Server, String> {
        let program = self.programs.server(target)?;
        let directory = data.join(target.name());
        remove(&directory)?;
        if mode == Mode::Tls {
            let quoinctl = self.programs.quoinctl.as_ref();
            let mut command = Command::new(quoinctl.ok_or("quoinctl is missing")?);
            command.args(["certs", "member=127.0.0.1", "--dir"]);
            output(command.arg(directory.join(CERTIFICATES)))?;
        }
        let mut members =
            Launch::members(target, program, &directory, mode, size, &self.peak_memory);
        for member in &mut members {
            member.layout = self.layout.clone();
            member.settles_briefly = self.is_brief;
            member.cpu_quota = self.new_cpu_quota()?;
            if self.has_volumes {
                let volume = LoopVolume::create(&member.data_directory())?;
                member.volume = Some(Arc::new(volume));
            }
        }
        Server::start(members)
    }

    /// Returns the quota for one more server, if servers have one.
    pub fn new_cpu_quota(&self) -> Result<Option<Arc<CpuQuota>>, String> {
        let create = || CpuQuota::create().map(Arc::new);
        let has_quota = self.contention == Some(Contention::Quota);
        has_quota.then(create).transpose()
    }

    /// Removes the data of all servers.
    pub fn clean(&self) {
        for directory in ["quoin", "etcd", "redis", "second", "commands"] {
            // Errors are ignored, because leftover files only use space.
            let _ = remove(&self.data.join(directory));
        }
        if let Some(release) = &self.release {
            release.clean();
        }
    }
}
