//! The disk space that the store's files take, and the free space of their volumes.
//!
//! Measuring takes system calls that may block, so a thread does it, and `/metrics` shows its last result.

use quoin_data::data_dir::directory::{TREE, is_segment};
use quoin_transport::sync::lock;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

/// The pause between two measurements.
const INTERVAL: Duration = Duration::from_secs(1);

/// The space of a file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct VolumeSpace {
    /// The bytes that a process without privileges can still allocate.
    pub free_bytes: u64,
    /// The size of the file system.
    pub size_bytes: u64,
}

impl VolumeSpace {
    /// Measures the file system of `path`; `None` if it does not report its space.
    fn of(path: &Path) -> Option<VolumeSpace> {
        let found = rustix::fs::statvfs(path).ok()?;
        (found.f_blocks > 0).then(|| VolumeSpace {
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            size_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        })
    }
}

/// One measurement. Files count by their blocks, as in `du`, because the tree file is sparse.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskSpace {
    pub(super) tree_bytes: u64,
    pub(super) log_bytes: u64,
    pub(super) other_bytes: u64,
    /// The volume of the data directory.
    pub data_volume: Option<VolumeSpace>,
    /// The volume of `--wal-dir`.
    pub log_volume: Option<VolumeSpace>,
}

impl DiskSpace {
    /// Returns the disk space of all files of the store.
    pub fn usage_bytes(&self) -> u64 {
        self.tree_bytes + self.log_bytes + self.other_bytes
    }

    /// Adds the files in a directory. Skips those that another thread removes meanwhile.
    fn add_files(&mut self, directory: &Path) {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            let sum = match entry.file_name().to_str() {
                Some(TREE) => &mut self.tree_bytes,
                Some(name) if is_segment(name) => &mut self.log_bytes,
                _ => &mut self.other_bytes,
            };
            *sum += entry.metadata().map_or(0, |file| file.blocks() * 512);
        }
    }
}

/// Measures the directories of a store.
#[derive(Debug)]
pub struct DiskMonitor {
    store_dir: PathBuf,
    log_dir: Option<PathBuf>,
    last: Mutex<DiskSpace>,
}

impl DiskMonitor {
    /// Makes the first measurement. `log_dir` is given if the log does not lie in `store_dir`.
    pub fn new(store_dir: &Path, log_dir: Option<&Path>) -> DiskMonitor {
        let monitor = DiskMonitor {
            store_dir: store_dir.to_owned(),
            log_dir: log_dir.map(Path::to_owned),
            last: Mutex::default(),
        };
        monitor.measure();
        monitor
    }

    /// Repeats the measurement, for the life of the process.
    pub fn run(&self) {
        loop {
            std::thread::sleep(INTERVAL);
            self.measure();
        }
    }

    /// Returns the last measurement, without waiting for the disk.
    pub fn last(&self) -> DiskSpace {
        *lock(&self.last)
    }

    fn measure(&self) {
        let mut space = DiskSpace {
            data_volume: VolumeSpace::of(&self.store_dir),
            ..DiskSpace::default()
        };
        space.add_files(&self.store_dir);
        if let Some(log_dir) = &self.log_dir {
            space.log_volume = VolumeSpace::of(log_dir);
            space.add_files(log_dir);
        }
        *lock(&self.last) = space;
    }
}
