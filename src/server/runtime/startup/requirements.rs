//! Checks that the machine meets the requirements, and warns about problems that may follow.

use crate::config::IoBackend;
use crate::runtime::async_io::executor::{ExecutorSettings, IdleExecutor};
use crate::runtime::async_io::missing_feature;
use crate::runtime::machine::cores::{Placement, ThreadCounts};
use crate::runtime::machine::{address_space, os};
use quoin_data::data_dir::DataDir;
use quoin_data::start_error::StartError;
use quoin_state::limits::{DESCRIPTORS_RESERVED, MIB};
use quoin_storage::disk::{Feature, Ring, RingRefused};
use quoin_storage::tree::TreeOptions;
use std::io;

/// The limit that errors ask for, for each executor. With pages of 4 KiB, one locks about a third of it.
const LOCKED_BYTES_PER_EXECUTOR: u64 = MIB as u64;
/// glommio demands this limit, however little the kernel counts.
const LOCKED_BYTES_MIN: u64 = 512 * 1024;
/// The files that any server has open when it begins to serve, with some to spare for a long log
/// and a few connections.
const FILES: u64 = 48;
/// The files of an executor: four rings and two eventfds. With epoll it has no more.
const FILES_PER_EXECUTOR: u64 = 6;
/// The files of a listening address.
const FILES_PER_ADDRESS: u64 = 2;

/// How a server accesses its sockets and its log.
pub struct Io {
    pub backend: IoBackend,
    /// The executors of the workers.
    pub executors: Vec<IdleExecutor>,
    /// The ring for the log, with io_uring.
    pub ring: Option<Ring>,
}

/// Creates the executors: with the backend that the operator chose, or with io_uring if all of them
/// can have it. Only creating them shows that, because other processes of the same user count
/// against the limit of locked memory.
pub fn open_io(
    chosen: Option<IoBackend>,
    executors: &[ExecutorSettings],
) -> Result<Io, StartError> {
    if chosen == Some(IoBackend::Epoll) {
        crate::log_info!("the server uses epoll instead of io_uring, as --io-backend says");
    } else {
        match open_io_uring(executors) {
            Err(error) if chosen.is_none() => {
                crate::log_warn!("the server uses epoll instead of io_uring, because {error}");
            }
            opened => return opened,
        }
    }
    create_executors(IoBackend::Epoll, executors, None).map_err(StartError::system(
        "the executor of a worker cannot be started",
    ))
}

fn create_executors(
    backend: IoBackend,
    settings: &[ExecutorSettings],
    ring: Option<Ring>,
) -> io::Result<Io> {
    let executors = settings
        .iter()
        .map(|it| IdleExecutor::new(backend, it.clone()));
    Ok(Io {
        backend,
        executors: executors.collect::<io::Result<_>>()?,
        ring,
    })
}

fn open_io_uring(executors: &[ExecutorSettings]) -> Result<Io, StartError> {
    let ring =
        Ring::new().map_err(|RingRefused { call, error }| StartError::NoIoUring { call, error })?;
    let limit = os::locked_memory_limit()
        .map_err(StartError::system("the locked memory limit cannot be read"))?;
    let needed = executors.len() as u64 * LOCKED_BYTES_PER_EXECUTOR;
    if limit < LOCKED_BYTES_MIN {
        return Err(StartError::LockedMemory { limit, needed });
    }
    let missing = missing_feature().map_err(|error| StartError::NoIoUring {
        call: "probing its features",
        error,
    })?;
    if let Some(feature) = missing {
        return Err(StartError::OldKernel { feature });
    }
    create_executors(IoBackend::IoUring, executors, Some(ring)).map_err(|error| {
        let call = "creating the executor of a worker";
        if error.kind() == io::ErrorKind::OutOfMemory && limit < needed {
            StartError::LockedMemory { limit, needed }
        } else {
            StartError::NoIoUring { call, error }
        }
    })
}

/// Checks that enough files may be open for the given numbers of executors and listening addresses.
pub fn check_open_files(executors: usize, addresses: usize) -> Result<(), StartError> {
    let files =
        os::open_files_limit().map_err(StartError::system("the open file limit cannot be read"))?;
    // The parent process may have passed on more files than the standard streams.
    let open = os::open_files().map_err(StartError::system("the open files cannot be counted"))?;
    let needed = open
        + FILES
        + DESCRIPTORS_RESERVED
        + executors as u64 * FILES_PER_EXECUTOR
        + addresses as u64 * FILES_PER_ADDRESS;
    if files < needed {
        return Err(StartError::OpenFiles {
            limit: files,
            needed,
        });
    }
    if files < 1024 {
        crate::log_warn!(
            "only {files} files may be open, and each connection needs one: raise the limit with \
             'ulimit -n' or LimitNOFILE"
        );
    }
    Ok(())
}

/// Checks that the address space is large enough for a server with these threads.
pub fn check_address_space(counts: ThreadCounts) -> Result<(), StartError> {
    let needed = address_space::needed_bytes(counts);
    match os::address_space_limit() {
        Some(limit) if limit < needed => Err(StartError::AddressSpace { limit, needed }),
        _ => Ok(()),
    }
}

/// Warns if users other than its owner can enter the data directory. This can be intended: Kubernetes
/// does it for the group of `fsGroup`.
pub fn warn_if_not_private(dir: &DataDir) -> Result<(), StartError> {
    let open = dir.permissions_of_others()?;
    if open != 0 {
        crate::log_warn!(
            "other users can enter the data directory {} (mode 0{:o}), which contains all keys \
             unencrypted (quoin explain 'The permissions of the data directory')",
            dir.path().display(),
            0o700 | open
        );
    }
    Ok(())
}

/// Warns if threads that poll would take their time from others.
pub fn warn_if_polling_harms(placement: &Placement, cpu_millis: Option<u64>) {
    if let Some(harm) = placement.polling_harm(cpu_millis) {
        crate::log_warn!(
            "--poll may raise the latency, because {harm}; give the server more cores of its own with \
             --cores, lower --fronts, or remove --poll"
        );
    }
}

/// Warns that only the first `bytes` of the tree file are locked. Without a `refusal` of the kernel,
/// the server's own limit is reached.
pub fn warn_of_unlocked(bytes: u64, refusal: Option<io::Error>) {
    let reason = match refusal {
        Some(error) => format!(
            "the kernel refuses more (mlock2: {error}); allow it with 'ulimit -l unlimited' or \
             LimitMEMLOCK=infinity"
        ),
        None => "that is half of the server's memory; give it more".to_owned(),
    };
    crate::log_warn!(
        "--memory-mlock keeps only the first {} MiB of the tree file in memory, because {reason}, and \
         restart the server",
        bytes / MIB as u64
    );
}

/// Warns if the disk is nearly full.
pub fn warn_if_nearly_full(free: u64) {
    if free < 512 * MIB as u64 {
        crate::log_warn!(
            "only {} MiB are free on the data directory's file system",
            free / MIB as u64
        );
    }
}

/// Warns if the process has so few addresses for the tree file that it may be full before the quota
/// is reached.
pub fn warn_if_tree_is_limited(size_limit: u64, quota_bytes: Option<u64>) {
    let needed = quota_bytes.map_or(u64::MAX, |quota| quota.saturating_mul(2));
    if size_limit < needed.min(TreeOptions::default().address_space_bytes) {
        crate::log_warn!(
            "the tree file can grow to only {} MiB, because the process has too little address \
             space; shortly before that, the server refuses writes as on a full disk (quoin explain \
             'The address space is too small')",
            size_limit / MIB as u64
        );
    }
}

/// Logs what the server does instead of using a feature.
pub fn log_missing_feature(feature: Feature) {
    let what = match feature {
        Feature::DirectIo => "has no direct I/O (O_DIRECT), so the log goes through the page cache",
        Feature::DurableWrite => "may not honour RWF_DSYNC, so each write of the log gets a sync",
        Feature::Allocate => "has no fallocate, so the server reserves space by writing it",
        Feature::Punch => "cannot punch holes, so the tree file reuses freed space but keeps it",
        Feature::Overwrite => "needs new space for every write, so the server leaves some free",
        Feature::Writeback => "has no sync_file_range, so checkpoints may delay writes",
        Feature::FreeSpace => "does not report its free space (statvfs)",
    };
    crate::log_info!("the file system {what} (quoin explain 'The file system lacks a feature')");
}

#[cfg(test)]
mod tests {
    use super::{Ring, missing_feature};
    use crate::runtime::machine::os;

    #[test]
    fn this_machine_can_run_the_server() {
        assert!(!os::allowed_cores().unwrap().is_empty());
        Ring::new().unwrap();
        assert_eq!(missing_feature().unwrap(), None);
    }
}
