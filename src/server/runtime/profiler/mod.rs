//! Takes profiles for `go tool pprof`, one at a time, on a thread of its own.
//!
//! `cpu` and `heap` collect stacks, and `format` names their functions and encodes them.
//!
//! Operators take profiles of servers that are already in trouble, so a profile must not stop one. Each
//! thread has a timer on its own CPU time, whose signal handler only lets the kernel copy the registers and
//! the stack into a free slot, or drops the sample. The profiler's thread unwinds the copies with `framehop`.
//!
//! The handler takes no lock, allocates nothing and follows no pointer of the interrupted code, so wrong
//! unwind tables only produce a wrong stack trace. A waiting thread gets no signal, and an interrupted system
//! call is restarted or repeated.
//!
//! The crate `pprof` unwinds inside the handler, which is not safe with libgcc, signals the whole process,
//! and needs a temporary file. `jemalloc_pprof` needs one, too, and another version of jemalloc.
//! `perf_event_open` is forbidden in most containers.
//!
//! jemalloc must prepare for heap profiles before `main`. It does that in every server, but samples only with
//! `--enable-pprof`.

mod cpu;
mod format;
mod heap;

use crate::runtime::async_io::oneshot;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::{allocator, spawn::start_thread};
use quoin_data::start_error::StartError;
use std::io::{self, ErrorKind};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

/// What a profile shows.
#[derive(Debug, Clone, Copy)]
pub enum Subject {
    /// Where the threads use the CPU during this time.
    Cpu(Duration),
    /// Where the memory that is in use was allocated.
    Heap,
}

type Request = (Subject, oneshot::Sender<io::Result<Vec<u8>>>);

// Signal handlers and the allocator belong to the whole process, and so does the profiler.
static REQUESTS: OnceLock<SyncSender<Request>> = OnceLock::new();
static IS_BUSY: AtomicBool = AtomicBool::new(false);

/// Starts the sampling of allocations, and the profiler's thread.
pub fn start() -> Result<(), StartError> {
    if let Err(error) = allocator::sample_allocations() {
        crate::log_warn!("--enable-pprof: the allocator cannot profile the heap: {error}");
    }
    let (sender, requests) = sync_channel::<Request>(1);
    let _ = REQUESTS.set(sender);
    start_thread("quoin-profiler", ThreadRole::Background, move || {
        for (subject, reply) in requests {
            let profile = match subject {
                Subject::Cpu(time) => cpu::profile(time, || reply.is_closed()),
                Subject::Heap => heap::profile(),
            };
            let encoded = profile.and_then(|profile| profile.encode());
            // Before the reply, after which the client may ask again at once.
            IS_BUSY.store(false, Ordering::Release);
            let _ = reply.send(encoded);
        }
    })
}

/// Returns a profile, or [`ErrorKind::ResourceBusy`] while another is taken. Dropping the future ends
/// the sampling.
pub async fn take(subject: Subject) -> io::Result<Vec<u8>> {
    let requests = REQUESTS.get().ok_or(ErrorKind::Unsupported)?;
    if IS_BUSY.swap(true, Ordering::Acquire) {
        return Err(ErrorKind::ResourceBusy.into());
    }
    let (reply, profile) = oneshot::channel();
    // A failure drops `reply`, which ends the wait below.
    let _ = requests.try_send((subject, reply));
    profile.await.map_err(io::Error::other)?
}
