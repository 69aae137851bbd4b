//! Starts threads.

use crate::runtime::machine::os;
use quoin_data::start_error::StartError;
use std::thread;

/// Starts a thread on these cores; if none are given, on those of the calling thread.
pub fn start_thread(
    name: &'static str,
    cores: &[usize],
    run: impl FnOnce() + Send + 'static,
) -> Result<(), StartError> {
    let cores = cores.to_vec();
    let spawned = thread::Builder::new().name(name.to_owned()).spawn(move || {
        if !cores.is_empty()
            && let Err(error) = os::pin_thread(&cores)
        {
            crate::log_warn!("the thread {name} cannot be pinned to cores {cores:?}: {error}");
        }
        run();
    });
    spawned.map_err(StartError::system("a thread cannot be started"))?;
    Ok(())
}
