//! The io_uring that carries the data of a worker's sockets, behind a safe interface.
//!
//! The kernel uses two kinds of memory after a call has returned: the buffers into which it
//! receives, which are never freed, and the copy of a send, which this file keeps until the send has
//! completed.

use io_uring::types::{BufRingEntry, Fd, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue};
use slab::Slab;
use std::alloc::{self, Layout};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

/// Entries of the submission queue, and the number of sends that may be in flight.
const SUBMISSIONS: u32 = 256;
/// Entries of the completion queue. This number also determines the size of the hash table in which
/// the kernel looks up an operation to cancel, among those of thousands of connections.
const COMPLETIONS: u32 = 4_096;
/// The number of receive buffers; a power of two.
pub const BUFFERS: usize = 512;
/// The size of a receive buffer.
pub const BUFFER_BYTES: usize = 4_096;
/// The list of buffers must begin at a page, and no kernel has larger pages.
const PAGE_BYTES_MAX: usize = 64 * 1_024;
/// The number under which the kernel finds the receive buffers.
const GROUP: u16 = 0;

/// Marks the user data of a send; the other bits are its key in `Ring::sends`.
const SEND: u64 = 1 << 63;
/// The user data of a cancellation, whose own completion is of no interest.
const CANCEL: u64 = 1 << 62;

/// A result of an operation.
pub struct Completion {
    /// The number that the caller gave the operation.
    pub token: u32,
    /// The number of bytes, or the error.
    pub result: io::Result<usize>,
    /// Whether the operation has ended.
    pub is_last: bool,
    /// The bytes of a receive.
    pub received: Option<Received>,
}

/// A buffer that the kernel has filled. It is not used again until [`Ring::recycle`] gets it.
pub struct Received {
    id: u16,
    start: NonNull<u8>,
    len: usize,
}

impl Received {
    /// Returns the bytes that were received.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the range lies within one buffer, which is initialized and never freed. The kernel
        // has given that buffer up, and gets it back only when this value is consumed.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }
}

/// The receive buffers, and the circular list through which the kernel gets them. Neither is ever
/// freed, because the kernel ends the operations of a closed ring at some later time. A worker keeps
/// its ring for the life of the process.
struct Pool {
    list: NonNull<BufRingEntry>,
    bytes: NonNull<u8>,
    tail: u16,
    /// The number of buffers that are not held as [`Received`].
    free: usize,
}

impl Pool {
    /// Gives buffers to `ring`; `None` if the kernel refuses, as it does if it may lock no memory.
    fn register(ring: &IoUring) -> Option<Pool> {
        let allocate = |bytes| {
            let layout = Layout::from_size_align(bytes, PAGE_BYTES_MAX).ok()?;
            // SAFETY: both sizes below are greater than zero.
            NonNull::new(unsafe { alloc::alloc_zeroed(layout) })
        };
        let list = allocate(BUFFERS * size_of::<BufRingEntry>())?;
        let submitter = ring.submitter();
        let address = list.as_ptr() as u64;
        // SAFETY: the list is empty, has capacity for this many entries, and is never freed.
        unsafe { submitter.register_buf_ring_with_flags(address, BUFFERS as u16, GROUP, 0) }
            .ok()?;
        let mut pool = Pool {
            list: list.cast(),
            bytes: allocate(BUFFERS * BUFFER_BYTES)?,
            tail: 0,
            free: 0,
        };
        (0..BUFFERS as u16).for_each(|id| pool.provide(id));
        Some(pool)
    }

    fn start_of(&self, id: u16) -> NonNull<u8> {
        assert!(usize::from(id) < BUFFERS, "the pool has no such buffer");
        // SAFETY: the allocation contains `BUFFERS` buffers.
        unsafe { self.bytes.add(usize::from(id) * BUFFER_BYTES) }
    }

    /// Passes a buffer to the kernel, which must not have it already.
    fn provide(&mut self, id: u16) {
        let address = self.start_of(id).as_ptr() as u64;
        // SAFETY: the index is within the list. The kernel has fewer than `BUFFERS` buffers, so it
        // has consumed this entry. It reads the list only while this thread is in `Ring::enter`.
        let entry = unsafe { self.list.add(usize::from(self.tail) % BUFFERS).as_mut() };
        entry.set_addr(address);
        entry.set_len(BUFFER_BYTES as u32);
        entry.set_bid(id);
        self.tail = self.tail.wrapping_add(1);
        self.free += 1;
        // SAFETY: the tail is an aligned field of the first entry, and the kernel only reads it.
        let tail =
            unsafe { AtomicU16::from_ptr(BufRingEntry::tail(self.list.as_ptr()).cast_mut()) };
        tail.store(self.tail, Ordering::Release);
    }

    /// Takes the buffer that a completion names.
    fn take(&mut self, id: u16, len: usize) -> Received {
        assert!(len <= BUFFER_BYTES, "a receive exceeds its buffer");
        self.free -= 1;
        let start = self.start_of(id);
        Received { id, start, len }
    }
}

/// Returns the name of a feature that the server needs, and that this kernel's io_uring lacks. The
/// kernel's version does not show that, because distributions backport io_uring.
///
/// These are the newest features that the server uses without a fallback. All that glommio and the log
/// use is older.
pub fn missing_feature() -> io::Result<Option<&'static str>> {
    let mut ring = Ring::over(None, IoUring::new(2)?);
    if !ring.ring.params().is_feature_ext_arg() {
        return Ok(Some("waits with a timeout (IORING_FEAT_EXT_ARG)"));
    }
    // No flag announces multishot polls. An empty pipe is writable, so this one completes at once.
    let (_reader, writer) = io::pipe()?;
    ring.poll(0, writer.as_fd(), libc::POLLOUT, true);
    ring.enter(Some(Duration::from_secs(1)));
    let is_multishot = |poll: &Completion| poll.result.is_ok() && !poll.is_last;
    if !ring.completed.iter().any(is_multishot) {
        return Ok(Some("multishot polls (IORING_POLL_ADD_MULTI)"));
    }
    Ok(None)
}

/// Operations are queued, and begin at the next [`Ring::enter`]; the caller keeps
/// their descriptors open until then.
pub struct Ring {
    ring: IoUring,
    pool: Option<Pool>,
    /// The token and the bytes of each send in flight.
    sends: Slab<(u32, Vec<u8>)>,
    /// The memory of completed sends.
    spare: Vec<Vec<u8>>,
    completed: Vec<Completion>,
}

impl Ring {
    /// Creates a ring for the calling thread. Before Linux 6.1 it has no receive buffers.
    pub fn new() -> io::Result<Ring> {
        let mut builder = IoUring::builder();
        // The kernel then receives only when this thread asks for completions, and does not
        // interrupt it for each packet. It only sets a flag.
        builder
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag();
        match builder.setup_cqsize(COMPLETIONS).build(SUBMISSIONS) {
            Ok(ring) => Ok(Ring::over(Pool::register(&ring), ring)),
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ring::without_buffers(),
            Err(error) => Err(error),
        }
    }

    /// Creates a ring with only the features that [`missing_feature`] probes.
    pub fn without_buffers() -> io::Result<Ring> {
        let mut builder = IoUring::builder();
        let ring = builder.setup_cqsize(COMPLETIONS).build(SUBMISSIONS)?;
        Ok(Ring::over(None, ring))
    }

    fn over(pool: Option<Pool>, ring: IoUring) -> Ring {
        Ring {
            ring,
            pool,
            sends: Slab::new(),
            spare: Vec::new(),
            completed: Vec::new(),
        }
    }

    /// Returns the number of buffers into which the kernel can receive.
    pub fn free_buffers(&self) -> usize {
        self.pool.as_ref().map_or(0, |pool| pool.free)
    }

    /// Lets the kernel use a buffer again.
    pub fn recycle(&mut self, received: Received) {
        let pool = self.pool.as_mut();
        let pool = pool.filter(|pool| pool.start_of(received.id) == received.start);
        pool.expect("the buffer is from this ring")
            .provide(received.id);
    }

    /// Receives whatever arrives, until the stream ends, the buffers run out, or it is cancelled.
    pub fn receive(&mut self, token: u32, socket: BorrowedFd<'_>) {
        let entry = opcode::RecvMulti::new(Fd(socket.as_raw_fd()), GROUP).build();
        self.push(&entry.user_data(token.into()));
    }

    /// Completes when `file` has one of the `events` of `poll`; with `repeats`, each time it has.
    pub fn poll(&mut self, token: u32, file: BorrowedFd<'_>, events: i16, repeats: bool) {
        let entry = opcode::PollAdd::new(Fd(file.as_raw_fd()), events as u32).multi(repeats);
        self.push(&entry.build().user_data(token.into()));
    }

    /// Whether there is capacity for another send.
    pub fn can_send(&self) -> bool {
        self.sends.len() < SUBMISSIONS as usize
    }

    /// Sends as much of a copy of `bytes` as the socket accepts without waiting.
    pub fn send(&mut self, token: u32, socket: BorrowedFd<'_>, bytes: &[u8]) {
        let mut copy = self.spare.pop().unwrap_or_default();
        copy.clear();
        copy.extend_from_slice(bytes);
        let key = self.sends.insert((token, copy));
        let copy = &self.sends[key].1;
        let entry = opcode::Send::new(Fd(socket.as_raw_fd()), copy.as_ptr(), copy.len() as u32);
        let entry = entry.flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).build();
        self.push(&entry.user_data(SEND | key as u64));
    }

    /// Ends a receive or a poll, which then has its last completion.
    pub fn cancel(&mut self, token: u32) {
        let entry = opcode::AsyncCancel::new(token.into()).build();
        self.push(&entry.user_data(CANCEL));
    }

    fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: only a send points to memory. Its bytes stay in `sends`, unchanged, until its
        // completion is collected, and `drop` leaks them. A receive writes only to the pool.
        while unsafe { self.ring.submission().push(entry) }.is_err() {
            self.enter(Some(Duration::ZERO));
        }
    }

    /// Whether operations wait for the next [`Ring::enter`].
    pub fn has_queued(&mut self) -> bool {
        !self.ring.submission().is_empty()
    }

    /// Whether operations are queued, or completions have not been taken.
    pub fn has_work(&mut self) -> bool {
        !self.completed.is_empty() || self.has_queued()
    }

    /// Whether [`Ring::enter`] would collect completions. This takes no system call.
    pub fn has_arrivals(&mut self) -> bool {
        let is_flagged = self.ring.submission().taskrun();
        is_flagged || !self.ring.completion().is_empty()
    }

    /// Begins all queued operations, and collects completions. If there are none, waits for one, for
    /// at most `timeout`. Returns how many completions that are not those of sends it has collected.
    pub fn enter(&mut self, timeout: Option<Duration>) -> usize {
        let mut waits = self.completed.is_empty() && timeout != Some(Duration::ZERO);
        let timeout = timeout.filter(|_| waits).map(Timespec::from);
        let arguments = match &timeout {
            Some(timeout) => SubmitArgs::new().timespec(timeout),
            None => SubmitArgs::new(),
        };
        let flags = (EnterFlags::GETEVENTS | EnterFlags::EXT_ARG).bits();
        let mut collected = 0;
        loop {
            let queued = self.ring.submission().len() as u32;
            let wanted = u32::from(waits);
            let submitter = self.ring.submitter();
            // SAFETY: `EXT_ARG` announces an argument of this type, which outlives the call, as its
            // timeout does. `push` has the argument for the queued entries.
            let entered = unsafe { submitter.enter(queued, wanted, flags, Some(&arguments)) };
            if let Err(error) = entered {
                // The time is over, a signal has arrived, or the kernel is short of capacity for now.
                let passing = [libc::ETIME, libc::EINTR, libc::EBUSY, libc::EAGAIN];
                let passes = error.raw_os_error().is_some_and(|it| passing.contains(&it));
                assert!(passes, "the io_uring of a worker has failed: {error}");
            }
            collected += self.collect();
            if self.ring.submission().is_empty() {
                return collected;
            }
            waits = false;
        }
    }

    /// Empties the completion queue; returns the number of completions that are not those of sends.
    fn collect(&mut self) -> usize {
        let mut count = 0;
        for entry in self.ring.completion() {
            let token = match entry.user_data() {
                CANCEL => continue,
                data if data & SEND != 0 => {
                    let (token, copy) = self.sends.remove((data & !SEND) as usize);
                    self.spare.push(copy);
                    token
                }
                data => {
                    count += 1;
                    data as u32
                }
            };
            let len = usize::try_from(entry.result());
            let buffer = cqueue::buffer_select(entry.flags()).zip(self.pool.as_mut());
            self.completed.push(Completion {
                token,
                result: len.map_err(|_| io::Error::from_raw_os_error(-entry.result())),
                is_last: !cqueue::more(entry.flags()),
                received: buffer.map(|(id, pool)| pool.take(id, len.unwrap_or(0))),
            });
        }
        count
    }

    /// Moves the collected completions to the end of `into`.
    pub fn take_completions(&mut self, into: &mut Vec<Completion>) {
        into.append(&mut self.completed);
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        // The kernel may still read these bytes.
        self.sends.drain().for_each(std::mem::forget);
    }
}
