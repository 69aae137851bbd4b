//! Opens the directories of a server, and the store in them.

use super::member::{self, OpenedMember};
use super::requirements;
use super::store::{self, Disks, Store};
use crate::config::Config;
use crate::data_dir::log_directory::Directories;
use crate::data_dir::{adoption, restored};
use crate::runtime::machine::memory;
use crate::runtime::observability::disk_space::DiskMonitor;
use crate::runtime::peers::{StatusClient, TimeLimits};
use crate::runtime::self_managing::{Context, Plan, VolumeFault, has_usable_store};
use crate::runtime::tls::TlsContexts;
use quoin_data::data_dir::{DataDir, Steps, member_directory};
use quoin_data::start_error::StartError;
use quoin_storage::disk::{Disk, RealDisk, Ring};
use std::sync::Arc;
use tempfile::TempDir;

/// Where a server has its files. Keep it, because it holds the locks.
pub enum Volume {
    /// In the directories of the data and of the log.
    Real(Arc<Directories>),
    /// In a temporary directory, because it manages itself and cannot write to its empty volume.
    Temporary { _directory: TempDir },
}

impl Volume {
    /// Creates the monitor of the disk space.
    pub(super) fn monitor(&self, config: &Config) -> DiskMonitor {
        match self {
            Volume::Real(directories) => DiskMonitor::new(
                directories.data.store_path(),
                directories.log.as_ref().map(DataDir::store_path),
            ),
            // The operator has to repair the configured volume, not the temporary one.
            Volume::Temporary { .. } => {
                DiskMonitor::new(&config.data_dir, config.wal_dir.as_deref())
            }
        }
    }
}

/// A store, and the member to which it belongs.
pub struct OpenedStore {
    pub member: OpenedMember,
    pub store: Store,
    /// The directory of the store.
    pub disk: Arc<dyn Disk>,
    /// What the server does by itself.
    pub plan: Plan,
}

/// Locks the directories, or returns the fault for whose end the server waits.
pub fn lock(config: &Config) -> Result<Result<Arc<Directories>, VolumeFault>, StartError> {
    match DataDir::open_with_log(&config.data_dir, config.wal_dir.as_deref()) {
        Ok((data, log)) => Ok(Ok(Arc::new(Directories { data, log }))),
        Err(error) => VolumeFault::of(config, error).map(Err),
    }
}

/// Recovers the store in the result of [`lock`]. With a `ring`, the log is written through it.
pub fn open(
    config: &Config,
    locked: Result<Arc<Directories>, VolumeFault>,
    ring: Option<Ring>,
    tls: &TlsContexts,
) -> Result<(Volume, OpenedStore), StartError> {
    let fault = match locked {
        Ok(directories) => match open_store(config, &directories, ring, tls) {
            Ok(opened) => return Ok((Volume::Real(directories), opened)),
            Err(error) => {
                directories.record_failed_start(memory::stop_record_bytes_max());
                VolumeFault::of(config, error)?
            }
        },
        Err(fault) => fault,
    };
    // A container's own files may be read-only, too.
    let directory = tempfile::tempdir().or_else(|_| tempfile::tempdir_in("/dev/shm"));
    let Ok(directory) = directory else {
        return Err(fault.into_error());
    };
    let dir = DataDir::open(directory.path())?;
    let disk: Arc<dyn Disk> = Arc::new(dir.disk()?);
    let plan = Plan::Fault(fault, directory.path().to_owned());
    let opened = open_placeholder(config, &dir, disk, plan)?;
    Ok((
        Volume::Temporary {
            _directory: directory,
        },
        opened,
    ))
}

fn open_store(
    config: &Config,
    directories: &Arc<Directories>,
    ring: Option<Ring>,
    tls: &TlsContexts,
) -> Result<OpenedStore, StartError> {
    let dir = &directories.data;
    let disk = open_disk(dir)?;
    let log_disk = directories.log.as_ref().map(open_disk).transpose()?;
    let disks = Disks {
        log: for_log(log_disk.unwrap_or_else(|| disk.clone()), ring),
        data: Arc::new(disk),
        segment_bytes: store::small_segment_bytes(config),
        reserve_bytes: store::reserve_bytes(config),
    };
    adoption::take_restored(dir)?;
    restored::install(dir, Steps::ALL)?;
    let manages_itself = config.self_managing.is_enabled;
    let context = || Context::new(config, directories, &disks.data, tls.peers.clone());
    if manages_itself && !has_usable_store(directories, &*disks.data)? {
        if config.forces_new_cluster {
            crate::log_warn!(
                "no new cluster is forced, because this server has no store; choose a member that has \
                 one, as 'quoinctl recover' does"
            );
        }
        let plan = Plan::Bootstrap(context());
        return open_placeholder(config, dir, disks.data, plan);
    }
    let mut member = member::open(config, dir, &disks.data, tls.peers.as_deref())?;
    directories.prepare_log(&mut member.identity, Steps::ALL)?;
    let store = Store::open(config, dir, &disks, &mut member)?;
    guard(dir, member.identity.log_id);
    let plan = if manages_itself {
        Plan::Review(context(), store.at_start.clone())
    } else if store.is_fenced {
        Plan::Fenced
    } else {
        Plan::Static(StatusClient::new(tls.peers.clone(), TimeLimits::of(config)))
    };
    Ok(OpenedStore {
        member,
        store,
        disk: disks.data,
        plan,
    })
}

/// Opens what a server needs that has no store: it answers probes and other servers, and opens no data.
fn open_placeholder(
    config: &Config,
    dir: &DataDir,
    disk: Arc<dyn Disk>,
    plan: Plan,
) -> Result<OpenedStore, StartError> {
    Ok(OpenedStore {
        member: member::waiting(config, &disk)?,
        store: Store::waiting(dir)?,
        disk,
        plan,
    })
}

/// Refuses directories that lack the store which the operator expects there.
pub fn check_directories(config: &Config, directories: &Directories) -> Result<(), StartError> {
    member_directory::check_owner(directories.data.path())?;
    if !config.is_existing_cluster && !config.self_managing.is_enabled {
        directories.check_before_bootstrap()?;
    }
    let mut both = std::iter::once(&directories.data).chain(&directories.log);
    both.try_for_each(requirements::warn_if_not_private)
}

/// Keeps etcd, and releases that do not know the layout, from starting on the data directory. A failure
/// is only logged, because a member must start on a full disk.
fn guard(dir: &DataDir, log_id: u64) {
    let path = dir.path();
    if !dir.is_inside() {
        crate::log_warn!(
            "the store lies beside the directory 'member' in {0}, so a copy of that directory is not \
             a backup, and deleting it deletes no data; to move the store into the directory, stop \
             the server and run 'quoinctl data move {0}'",
            path.display()
        );
    }
    if path.join(member_directory::GUARDED).exists()
        && !path.join(member_directory::MEMBER).exists()
    {
        crate::log_warn!(
            "the directory 'member' in {} was deleted, but the data lies beside it and is served; to \
             begin with an empty store, empty the whole directory",
            path.display()
        );
    }
    let guarded = member_directory::guard(path, log_id).and_then(|()| {
        if dir.is_inside() {
            dir.mark()
        } else {
            member_directory::record_guard(path)
        }
    });
    if let Err(error) = guarded {
        crate::log_warn!("nothing keeps etcd from starting on the data directory: {error}");
    }
}

fn open_disk(dir: &DataDir) -> Result<RealDisk, StartError> {
    let disk = dir.disk()?.on_missing(requirements::log_missing_feature);
    requirements::warn_if_nearly_full(disk.free_bytes()?);
    Ok(disk)
}

/// Prepares a disk for the log; with a ring, the log is written through it.
fn for_log(disk: RealDisk, ring: Option<Ring>) -> Arc<dyn Disk> {
    let disk = disk.on_wait(|segment| {
        crate::log_warn!(
            "the server waits until the disk has completed a write of the previous process to \
             {segment} (quoin explain 'The start waits for a write')"
        );
    });
    Arc::new(match ring {
        Some(ring) => disk.with_ring(ring),
        None => disk,
    })
}
