//! The io_uring through which the log is written: one durable write at a time.

use io_uring::{IoUring, Probe, opcode, squeue, types};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// This process may not use io_uring.
#[derive(Debug)]
pub struct RingRefused {
    /// The system call that failed.
    pub call: &'static str,
    /// The error that the kernel or a seccomp filter returned.
    pub error: io::Error,
}

/// How a write becomes durable.
#[derive(Clone, Copy)]
pub(super) enum SyncMethod {
    /// The write has the flag `RWF_DSYNC`.
    Flag,
    /// An `fdatasync` begins when the write has ended.
    LinkedSync,
}

/// The result of a write that was meant to be durable.
#[derive(Debug)]
pub(super) struct Written {
    /// How many bytes were written.
    pub(super) len: usize,
    /// `false` if the caller still has to sync these bytes; an error if their sync has failed.
    pub(super) is_synced: io::Result<bool>,
}

/// An io_uring for durable writes; see [`RealDisk::with_ring`](super::RealDisk::with_ring).
pub struct Ring {
    /// `None` while a write is in flight, and for good if the kernel did not report its end. So a
    /// completion always belongs to the write that waits for it.
    idle: Option<IoUring>,
    polls: bool,
}

impl Ring {
    /// Creates a ring. Makes each of the three system calls of io_uring once, because a seccomp
    /// filter may allow some of them and forbid others.
    pub fn new() -> Result<Ring, RingRefused> {
        let refused = |call| move |error| RingRefused { call, error };
        let ring = IoUring::new(2).map_err(refused("io_uring_setup"))?;
        // The queue is empty, so this submits nothing.
        ring.submit().map_err(refused("io_uring_enter"))?;
        let probed = ring.submitter().register_probe(&mut Probe::new());
        probed.map_err(refused("io_uring_register"))?;
        Ok(Ring {
            idle: Some(ring),
            polls: false,
        })
    }

    /// Sets whether a write polls for its end instead of sleeping.
    pub fn polling(self, polls: bool) -> Ring {
        Ring { polls, ..self }
    }

    /// Writes `bytes` at `offset`, syncs them, and waits until both have ended.
    pub(super) fn write_durable(
        &mut self,
        file: &File,
        offset: u64,
        bytes: &[u8],
        method: SyncMethod,
    ) -> io::Result<Written> {
        let len = u32::try_from(bytes.len()).expect("a write is smaller than a segment");
        let file = types::Fd(file.as_raw_fd());
        let write = opcode::Write::new(file, bytes.as_ptr(), len).offset(offset);
        let sync = opcode::Fsync::new(file).flags(types::FsyncFlags::DATASYNC);
        // The `user_data` of an operation is its position.
        let operations: &[_] = match method {
            SyncMethod::Flag => &[write.rw_flags(libc::RWF_DSYNC).build()],
            SyncMethod::LinkedSync => &[
                write.build().flags(squeue::Flags::IO_LINK),
                sync.build().user_data(1),
            ],
        };
        let failed_before = || io::Error::other("io_uring has failed in an earlier write");
        let mut ring = self.idle.take().ok_or_else(failed_before)?;
        // SAFETY: `file` and `bytes` are borrowed until the completions have arrived. If waiting for
        // them fails, the ring is closed, and a write that has begun keeps the file and the pages of
        // `bytes` alive. It only reads them, and the caller treats the written range as undefined.
        let pushed = unsafe { ring.submission().push_multiple(operations) };
        pushed.expect("the queue is empty between writes");
        let written = complete(&mut ring, operations.len(), self.polls)?;
        self.idle = Some(ring);
        written
    }
}

/// Submits the `count` operations in the queue: a write, and perhaps its sync. The outer error is that
/// of the ring, and the inner one that of the write.
fn complete(ring: &mut IoUring, count: usize, polls: bool) -> io::Result<io::Result<Written>> {
    let mut results = [0; 2];
    let mut missing = count;
    let mut is_linked = true;
    while missing > 0 {
        match ring.submit_and_wait(if polls { 0 } else { missing }) {
            // If the kernel accepts only the write, the sync follows in the next call, and no
            // longer waits for the write.
            Ok(submitted) => is_linked &= submitted == 0 || submitted == count,
            // A signal has arrived, or the kernel was short of memory.
            Err(e) if matches!(e.raw_os_error(), Some(libc::EINTR | libc::EAGAIN)) => {}
            Err(e) => return Err(io::Error::other(format!("io_uring_enter: {e}"))),
        }
        if polls {
            // The kernel's thread that completes the write may need this core.
            std::thread::yield_now();
        }
        for completion in ring.completion() {
            results[completion.user_data() as usize] = completion.result();
            missing -= 1;
        }
    }
    let [len, sync] = results
        .map(|result| usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result)));
    let is_synced = match sync {
        // The write was short, or io_uring could not start a thread for the sync.
        Err(e) if e.raw_os_error() == Some(libc::ECANCELED) => Ok(false),
        other => other.map(|_| is_linked),
    };
    Ok(len.map(|len| Written { len, is_synced }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::OwnedFd;

    fn write(ring: &mut Ring, file: &File, bytes: &[u8]) -> io::Result<Written> {
        ring.write_durable(file, 0, bytes, SyncMethod::LinkedSync)
    }

    #[test]
    fn a_write_is_synced_only_if_its_linked_sync_has_succeeded() {
        for polls in [false, true] {
            check_writes(Ring::new().unwrap().polling(polls));
        }
    }

    fn check_writes(mut ring: Ring) {
        let read_only = File::open("/dev/null").unwrap();
        let error = write(&mut ring, &read_only, b"text").unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EBADF));

        // A pipe takes only a part of the bytes, which cancels the sync.
        let (_reader, pipe) = io::pipe().unwrap();
        let pipe = File::from(OwnedFd::from(pipe));
        rustix::fs::fcntl_setfl(&pipe, rustix::fs::OFlags::NONBLOCK).unwrap();
        let short = write(&mut ring, &pipe, &vec![0; 4 << 20]).unwrap();
        assert!(short.len < 4 << 20 && !short.is_synced.unwrap());

        let without_syncs = File::options().write(true).open("/dev/null").unwrap();
        let failed = write(&mut ring, &without_syncs, b"text").unwrap();
        assert!(failed.is_synced.is_err());

        let whole = write(&mut ring, &tempfile::tempfile().unwrap(), b"text").unwrap();
        assert!(whole.len == 4 && whole.is_synced.unwrap());
    }
}
