//! The CPU time, memory and disk space that servers use.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use quoin_storage::log::FILE_PREFIX;

use crate::disk::space_of;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::sustained::store_file;
use quoin_bench::threads::Threads;

/// Returns the CPU time of one server since its start, in microseconds.
pub fn cpu_time(server: &Server) -> Result<f64, String> {
    let threads = Threads::read(server.process())?;
    Ok(threads
        .per_request_since(&Threads::default(), 1)
        .values()
        .sum())
}

/// Runs `work`; returns the CPU time of one server meanwhile, in microseconds.
pub fn cpu_time_of<T>(
    server: &Server,
    work: impl FnOnce() -> Result<T, String>,
) -> Result<f64, String> {
    let before = cpu_time(server)?;
    work()?;
    Ok(cpu_time(server)? - before)
}

/// Returns the largest anonymous memory of any server since the last call, in bytes.
pub fn take_peak_memory(setup: &Setup) -> f64 {
    setup.peak_memory.swap(0, Ordering::Relaxed) as f64
}

/// Returns the path of a server's tree file.
pub fn tree_file(server: &Server) -> Result<PathBuf, String> {
    store_file(&server.directory().join("data"))
}

/// Returns the bytes of the segments of a server's log.
pub fn log_space(server: &Server) -> Result<f64, String> {
    let directory = tree_file(server)?.with_file_name("");
    let files =
        fs::read_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let segments = files
        .flatten()
        .filter(|file| file.file_name().to_string_lossy().starts_with(FILE_PREFIX));
    // The server may rename or remove a file meanwhile.
    Ok(segments.flat_map(|file| space_of(&file.path())).sum())
}
