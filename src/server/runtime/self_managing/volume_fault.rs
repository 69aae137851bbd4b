//! Waits until an empty volume can be written. The placeholder store lies in a temporary directory meanwhile.

use super::rounds::{self, Stalled};
use crate::config::Config;
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::peers::Process;
use quoin_data::data_dir::layout::MEMBER;
use quoin_data::data_dir::member_directory::read_identity;
use quoin_data::data_dir::{layout, paths};
use quoin_data::start_error::StartError;
use quoin_replica::cluster::self_managing::wait::Wait;
use quoin_state::limits::MIB;
use std::ops::ControlFlow::Break;
use std::path::{Path, PathBuf};

pub struct VolumeFault {
    error: StartError,
    volumes: Vec<Volume>,
}

/// The data directory, or that of the log.
struct Volume {
    path: PathBuf,
    /// Its free bytes after the start had failed; `None` if it could not be written.
    free_at_fault: Option<u64>,
}

/// Returns the free bytes for a directory; `None` if no file can be created in it.
fn writable_bytes(path: &Path) -> Option<u64> {
    paths::create_all(path).ok()?;
    let member = Some(path.join(MEMBER)).filter(|member| member.is_dir());
    for path in member.iter().map(PathBuf::as_path).chain([path]) {
        tempfile::tempfile_in(path).ok()?;
    }
    let space = rustix::fs::statvfs(path).ok()?;
    Some(space.f_bavail.saturating_mul(space.f_frsize))
}

impl VolumeFault {
    /// Returns a fault to wait on, if the server manages itself, has failed to start because it
    /// cannot write, and has no data yet. Otherwise returns the error, which ends the process: a
    /// server that has data does not wait, whether it manages itself or not.
    pub fn of(config: &Config, error: StartError) -> Result<VolumeFault, StartError> {
        let is_unwritable = matches!(
            error,
            StartError::DataDir { .. } | StartError::Disk(_) | StartError::Full
        );
        let new = read_identity(&config.data_dir.join(MEMBER)).ok().flatten();
        let is_empty =
            !layout::has_store(&config.data_dir) || new.is_some_and(|it| !it.initialized);
        if !(config.self_managing.is_enabled && is_unwritable && is_empty) {
            return Err(error);
        }
        let volume = |path: &PathBuf| Volume {
            path: path.clone(),
            free_at_fault: writable_bytes(path),
        };
        let paths = [&config.data_dir].into_iter().chain(&config.wal_dir);
        Ok(VolumeFault {
            error,
            volumes: paths.map(volume).collect(),
        })
    }

    /// Returns the error, for a server that cannot wait.
    pub fn into_error(self) -> StartError {
        self.error
    }

    /// Runs until another start may succeed.
    pub(super) fn run(self, process: &Process, temporary: &Path) {
        let error = &self.error;
        let why =
            format!("{error}; the server starts when its volume can be written, and has space");
        rounds::repeat(process, || {
            if self.has_improved() {
                Ok(Break(()))
            } else {
                Err(Stalled(Wait::Fault(why.clone())))
            }
        });
        // The restart replaces the process without running destructors, so the temporary directory
        // of the placeholder store has to be removed here.
        let _ = std::fs::remove_dir_all(temporary);
        process.events.send(LifecycleEvent::Restart);
    }

    fn has_improved(&self) -> bool {
        self.volumes.iter().any(|volume| {
            let needed = volume.free_at_fault.map_or(0, |free| free + MIB as u64);
            writable_bytes(&volume.path).is_some_and(|free| free >= needed)
        })
    }
}
