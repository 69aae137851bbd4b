//! Handles signals: a command stops cleanly when it gets one, and the shell survives the Ctrl-C that ends a command.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, thread};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};

/// Returns a flag that is set at Ctrl-C, at SIGTERM, and when the terminal is lost.
pub fn catch_signals() -> io::Result<Arc<AtomicBool>> {
    let runtime = signal_runtime()?;
    let (mut interrupt, mut terminate, mut hangup) = {
        let _entered = runtime.enter();
        (
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        )
    };
    let flag = Arc::new(AtomicBool::new(false));
    let shared = Arc::clone(&flag);
    thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
        });
        shared.store(true, Ordering::Relaxed);
    });
    Ok(flag)
}

/// Keeps Ctrl-C from ending this process. It still ends the children, which would inherit an ignored
/// signal, but do not inherit a handler.
pub fn survive_interrupts() -> io::Result<()> {
    let runtime = signal_runtime()?;
    let _entered = runtime.enter();
    // tokio never removes its handler.
    signal(SignalKind::interrupt()).map(drop)
}

/// tokio installs a signal handler only within a runtime that has the I/O driver.
fn signal_runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_io().build()
}
