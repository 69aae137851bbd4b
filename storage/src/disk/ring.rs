//! The io_uring through which the log is written, one write at a time.

use io_uring::{IoUring, Probe, opcode, types};
use rustix::io::ReadWriteFlags;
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

/// An io_uring for the writes of the log; see [`RealDisk::with_ring`](super::RealDisk::with_ring).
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
        let ring = IoUring::new(1).map_err(refused("io_uring_setup"))?;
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

    /// Writes `bytes` at `offset`, as `pwritev2` does. Returns how many were written.
    pub(super) fn write(
        &mut self,
        file: &File,
        offset: u64,
        bytes: &[u8],
        flags: ReadWriteFlags,
    ) -> io::Result<usize> {
        let len = u32::try_from(bytes.len()).expect("a write is smaller than a segment");
        let write = opcode::Write::new(types::Fd(file.as_raw_fd()), bytes.as_ptr(), len);
        let write = write.offset(offset).rw_flags(flags.bits().cast_signed());
        let failed_before = || io::Error::other("io_uring has failed in an earlier write");
        let mut ring = self.idle.take().ok_or_else(failed_before)?;
        // SAFETY: `file` and `bytes` are borrowed until the completion has arrived. If waiting for
        // it fails, the ring is closed, and a write that has begun keeps the file and the pages of
        // `bytes` alive. It only reads them, and the caller treats the written range as undefined.
        let pushed = unsafe { ring.submission().push(&write.build()) };
        pushed.expect("the queue is empty between writes");
        let result = complete(&mut ring, self.polls)?;
        self.idle = Some(ring);
        usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))
    }
}

/// Submits the operation in the queue, and returns its result. An error is that of the ring.
fn complete(ring: &mut IoUring, polls: bool) -> io::Result<i32> {
    loop {
        match ring.submit_and_wait(if polls { 0 } else { 1 }) {
            Ok(_) => {}
            // A signal has arrived, or the kernel was short of memory.
            Err(e) if matches!(e.raw_os_error(), Some(libc::EINTR | libc::EAGAIN)) => {}
            Err(e) => return Err(io::Error::other(format!("io_uring_enter: {e}"))),
        }
        if polls {
            // The kernel's thread that completes the write may need this core.
            std::thread::yield_now();
        }
        if let Some(completion) = ring.completion().next() {
            return Ok(completion.result());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::OwnedFd;

    #[test]
    fn a_write_returns_its_error_or_its_length() {
        for polls in [false, true] {
            for flags in [ReadWriteFlags::empty(), ReadWriteFlags::DSYNC] {
                check_writes(Ring::new().unwrap().polling(polls), flags);
            }
        }
    }

    fn check_writes(mut ring: Ring, flags: ReadWriteFlags) {
        let mut write = |file: &File, bytes: &[u8]| ring.write(file, 0, bytes, flags);
        let error = write(&File::open("/dev/null").unwrap(), b"text").unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EBADF));

        // A pipe takes only a part of the bytes.
        let (_reader, pipe) = io::pipe().unwrap();
        let pipe = File::from(OwnedFd::from(pipe));
        rustix::fs::fcntl_setfl(&pipe, rustix::fs::OFlags::NONBLOCK).unwrap();
        assert!(write(&pipe, &vec![0; 4 << 20]).unwrap() < 4 << 20);

        assert_eq!(write(&tempfile::tempfile().unwrap(), b"text").unwrap(), 4);
    }
}
