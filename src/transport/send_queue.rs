//! Asks the system how much of what a program has written to a socket is still under way.

use std::os::fd::BorrowedFd;

/// A connection that can tell how far its output has come.
pub trait SendQueue: Send + Sync {
    /// Returns the number of written bytes that the peer has not acknowledged; 0 if that is unknown.
    fn unacknowledged_bytes(&self) -> usize;
}

impl<S: SendQueue> SendQueue for std::sync::Mutex<S> {
    fn unacknowledged_bytes(&self) -> usize {
        crate::sync::lock(self).unacknowledged_bytes()
    }
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "none of the libraries in use has this call")]
pub(crate) fn unacknowledged_bytes(socket: BorrowedFd<'_>) -> usize {
    use std::os::fd::AsRawFd as _;
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and this request writes one `c_int`, or nothing if it fails.
    unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    usize::try_from(bytes).unwrap_or(0)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn unacknowledged_bytes(_socket: BorrowedFd<'_>) -> usize {
    0
}
