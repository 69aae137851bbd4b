//! Checks that the machine meets the requirements, and warns about problems that may follow.

#![forbid(unsafe_code)]

use crate::limits::{DESCRIPTORS_RESERVED, MIB};
use crate::runtime::async_io::IoBackend;
use crate::runtime::data_dir::DataDir;
use crate::runtime::os;
use crate::runtime::start_error::{KERNEL_OLDEST, StartError};
use quoin_storage::disk::{Ring, RingRefused};

/// The memory that an executor locks.
const LOCKED_BYTES_PER_EXECUTOR: u64 = 512 * 1024;
/// The files that any server has open when it begins to serve, with some to spare for a long log
/// and a few connections.
const FILES: u64 = 48;
/// The files of an executor: three rings and an eventfd. With epoll it has no more.
const FILES_PER_EXECUTOR: u64 = 4;
/// The files of a listening address.
const FILES_PER_ADDRESS: u64 = 2;

/// Returns how the server is to access its sockets and its log: as the operator chose, or through
/// io_uring if this process may use it with the given number of executors. With io_uring, also
/// returns the ring for the log.
pub fn choose_io_backend(
    chosen: Option<IoBackend>,
    executors: usize,
) -> Result<(IoBackend, Option<Ring>), StartError> {
    if chosen == Some(IoBackend::Epoll) {
        crate::log_info!("the server uses epoll instead of io_uring, as --io-backend says");
        return Ok((IoBackend::Epoll, None));
    }
    match check_io_uring(executors) {
        Ok(ring) => Ok((IoBackend::IoUring, Some(ring))),
        Err(error) if chosen.is_some() => Err(error),
        Err(error) => {
            crate::log_warn!("the server uses epoll instead of io_uring, because {error}");
            Ok((IoBackend::Epoll, None))
        }
    }
}

/// Checks that this process can use io_uring with the given number of executors; returns the ring
/// with which it has tried that.
fn check_io_uring(executors: usize) -> Result<Ring, StartError> {
    let system = rustix::system::uname();
    let release = system.release().to_string_lossy();
    // If the release cannot be parsed, the attempt decides.
    if version_of(&release).is_some_and(|version| version < KERNEL_OLDEST) {
        return Err(StartError::OldKernel(release.into_owned()));
    }
    let ring =
        Ring::new().map_err(|RingRefused { call, error }| StartError::NoIoUring { call, error })?;
    // glommio reads the layout of the cores from /sys, and panics if it cannot. A plain chroot has
    // no /sys.
    std::fs::metadata("/sys/devices/system/cpu/online")
        .map_err(StartError::system("the cores cannot be read from /sys"))?;
    let limit = os::locked_memory_limit().map_err(StartError::system(
        "the limit of locked memory cannot be read",
    ))?;
    let needed = executors as u64 * LOCKED_BYTES_PER_EXECUTOR;
    if limit < needed {
        return Err(StartError::LockedMemory { limit, needed });
    }
    Ok(ring)
}

/// Checks that enough files may be open for the given numbers of executors and listening addresses.
pub fn check_open_files(executors: usize, addresses: usize) -> Result<(), StartError> {
    let files = os::open_files_limit()
        .map_err(StartError::system("the limit of open files cannot be read"))?;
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

fn version_of(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|c: char| !c.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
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

/// Warns if the disk is nearly full.
pub fn warn_if_nearly_full(free: u64) {
    if free < 512 * MIB as u64 {
        crate::log_warn!(
            "only {} MiB are free on the data directory's file system",
            free / MIB as u64
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{Ring, version_of};
    use crate::runtime::os;

    #[test]
    fn this_machine_can_run_the_server() {
        assert!(!os::allowed_cores().unwrap().is_empty());
        Ring::new().unwrap();
    }

    #[test]
    fn kernel_releases_are_read() {
        assert_eq!(version_of("6.18.44-fc-v782"), Some((6, 18)));
        assert_eq!(version_of("5.15.0"), Some((5, 15)));
        assert_eq!(version_of("5.4"), Some((5, 4)));
        assert_eq!(version_of("unknown"), None);
    }
}
