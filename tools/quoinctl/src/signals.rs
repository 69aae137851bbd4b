//! Lets a command end in order when it is told to stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, thread};
use tokio::signal::unix::{SignalKind, signal};

/// Returns a flag that is set at Ctrl-C, at SIGTERM, and when the terminal is lost.
pub fn catch_signals() -> io::Result<Arc<AtomicBool>> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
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
