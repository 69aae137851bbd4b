//! System calls that the standard library does not offer: epoll, CPU affinity, the page cache, and
//! some settings of sockets and threads.

use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::net::{SocketAddrV4, TcpStream};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, connect, socket_with, sockopt};
use rustix::process::{Pid, PidfdFlags, Resource, getrlimit, pidfd_open, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity, set_current_timer_slack};

/// Waits for sockets. Edge-triggered: each change to readiness is reported once.
#[derive(Debug)]
pub struct Poll {
    epoll: OwnedFd,
    /// The tokens of the sockets that were ready at the last wait.
    ready: Vec<usize>,
}

/// The most sockets that one wait reports; the next wait reports the others.
const READY_MAX: usize = 1024;

impl Poll {
    /// Creates a poll without sockets.
    pub fn new() -> Result<Poll, String> {
        Ok(Poll {
            epoll: epoll::create(CreateFlags::CLOEXEC).map_err(describe)?,
            ready: Vec::new(),
        })
    }

    /// Reports `socket` as `token` whenever it becomes readable or writable.
    pub fn add(&self, socket: &TcpStream, token: usize) -> Result<(), String> {
        let events = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        let data = EventData::new_u64(token as u64);
        epoll::add(&self.epoll, socket, data, events).map_err(describe)
    }

    /// Waits until a socket is ready, at most for `timeout`; returns the tokens of the ready
    /// sockets.
    pub fn wait(&mut self, timeout: Duration) -> Result<&[usize], String> {
        let mut timeout = Timespec {
            tv_sec: timeout.as_secs() as i64,
            tv_nsec: timeout.subsec_nanos().into(),
        };
        // epoll rounds up to milliseconds, which an open loop would count as the server's latency. Its
        // more precise call needs Linux 5.11.
        if timeout.tv_nsec % 1_000_000 != 0 {
            match poll(
                &mut [PollFd::new(&self.epoll, PollFlags::IN)],
                Some(&timeout),
            ) {
                Ok(_) | Err(Errno::INTR) => timeout = Timespec::default(),
                Err(error) => return Err(describe(error)),
            }
        }
        let mut events = [MaybeUninit::<Event>::uninit(); READY_MAX];
        self.ready.clear();
        match epoll::wait(&self.epoll, &mut events, Some(&timeout)) {
            Ok((events, _)) => {
                let tokens = events.iter().map(|event| event.data.u64() as usize);
                self.ready.extend(tokens);
            }
            Err(Errno::INTR) => {}
            Err(error) => return Err(describe(error)),
        }
        Ok(&self.ready)
    }
}

fn describe(error: Errno) -> String {
    format!("epoll: {error}")
}

/// Connects over IPv4 with the smallest receive buffer that the system allows, so that unread data
/// stays on the sender's side.
pub fn connect_with_small_buffer(server: SocketAddrV4) -> io::Result<TcpStream> {
    let family = AddressFamily::INET;
    let kind = SocketType::STREAM;
    let socket = socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_recv_buffer_size(&socket, 1)?;
    connect(&socket, &server)?;
    Ok(socket.into())
}

/// Gives a socket a large receive buffer. Also raises the limit on its TCP window: if the socket
/// was connected with a small buffer, the window is limited to that buffer's size.
pub fn enlarge_receive_buffer(socket: &TcpStream) -> io::Result<()> {
    let bytes: libc::c_int = 4 << 20;
    sockopt::set_socket_recv_buffer_size(socket, bytes as usize)?;
    // SAFETY: the descriptor is open as long as `socket` is borrowed, and `bytes` outlives the
    // call, which receives its size.
    let done = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_WINDOW_CLAMP,
            (&raw const bytes).cast(),
            size_of_val(&bytes) as libc::socklen_t,
        )
    };
    match done {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Creates a timer of the kernel, for which the tasks of this thread's tokio runtime can wait.
pub fn timer_file() -> io::Result<tokio::io::unix::AsyncFd<OwnedFd>> {
    use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
    let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
    let file = timerfd_create(TimerfdClockId::Monotonic, flags)?;
    // SAFETY: the value owns its descriptor, which stays the same and open until it is dropped.
    Ok(unsafe { tokio::io::unix::AsyncFd::register(file) }?)
}

/// Makes the timers of this thread fire on time instead of up to 50 us late.
pub fn reduce_timer_slack() {
    // One nanosecond is the least. If the kernel refuses, the timers stay as they are.
    let _ = set_current_timer_slack(Some(NonZeroU64::MIN));
}

/// Raises the limit on open files as far as the system allows; returns the limit.
pub fn raise_open_file_limit() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Every process may raise this limit to its maximum.
    let _ = setrlimit(Resource::Nofile, limit);
    limit.current.unwrap_or(u64::MAX)
}

/// Returns the CPU time that this thread has used.
pub fn thread_cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns the cores that this thread may use.
pub fn cores() -> Vec<usize> {
    let set = sched_getaffinity(None).unwrap_or_default();
    (0..CpuSet::MAX_CPU)
        .filter(|core| set.is_set(*core))
        .collect()
}

/// Pins this thread to one core.
pub fn pin(core: usize) -> io::Result<()> {
    set_affinity(&[core])
}

/// Pins a thread of any process to one core, unless it has ended. Returns whether its affinity changed.
pub fn pin_thread(thread: u32, core: usize) -> io::Result<bool> {
    let thread = Pid::from_raw(thread.cast_signed());
    let mut set = CpuSet::new();
    set.set(core);
    let changed = sched_getaffinity(thread)
        .and_then(|before| sched_setaffinity(thread, &set).map(|()| before != set));
    match changed {
        Err(Errno::SRCH) => Ok(false),
        changed => Ok(changed?),
    }
}

/// Restricts this thread, and the threads that it starts later, to some cores.
pub fn set_affinity(cores: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    for core in cores {
        set.set(*core);
    }
    Ok(sched_setaffinity(None, &set)?)
}

/// Raises the nice value of a thread of any process to at least `nice`, unless the thread has ended.
/// `None` is this thread. The threads that it starts later inherit the value.
pub fn lower_priority(thread: Option<u32>, nice: i32) -> Result<(), String> {
    use rustix::process::{getpriority_process, setpriority_process};
    let thread = thread.and_then(|id| Pid::from_raw(id.cast_signed()));
    match getpriority_process(thread).and_then(|old| setpriority_process(thread, old.max(nice))) {
        Ok(()) | Err(Errno::SRCH) => Ok(()),
        Err(error) => Err(format!("cannot set a thread to nice {nice}: {error}")),
    }
}

/// Gives this thread the lowest real-time priority, with which it preempts all ordinary threads.
pub fn set_real_time() -> io::Result<()> {
    // SAFETY: `sched_param` has only integers, so zeros are valid. It outlives the call, and the
    // calling thread exists.
    let error = unsafe {
        let mut parameters: libc::sched_param = std::mem::zeroed();
        parameters.sched_priority = 1;
        libc::pthread_setschedparam(
            libc::pthread_self(),
            libc::SCHED_FIFO,
            &raw const parameters,
        )
    };
    match error {
        0 => Ok(()),
        _ => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Asks the kernel to reclaim the pages that another process has mapped at these addresses.
pub fn page_out(process: u32, addresses: Range<usize>) -> io::Result<()> {
    // One call covers less than 2 GiB.
    const STEP: usize = 1 << 30;
    let process = Pid::from_raw(process as i32).ok_or(Errno::SRCH)?;
    let process = pidfd_open(process, PidfdFlags::empty())?;
    for start in addresses.clone().step_by(STEP) {
        let part = libc::iovec {
            iov_base: std::ptr::without_provenance_mut(start),
            iov_len: STEP.min(addresses.end - start),
        };
        let call = libc::SYS_process_madvise;
        let descriptor = process.as_raw_fd();
        // SAFETY: the kernel reads one `iovec`, which outlives the call. The advice changes no
        // contents of memory.
        let done = unsafe {
            libc::syscall(
                call,
                descriptor,
                &raw const part,
                1usize,
                libc::MADV_PAGEOUT,
                0,
            )
        };
        if done < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Returns how many bytes of a file are in the page cache, counted in whole pages.
pub fn cached_bytes(file: &File) -> io::Result<u64> {
    // SAFETY: the call has no preconditions.
    let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
    let length = file.metadata()?.len() as usize;
    if length == 0 {
        return Ok(0);
    }
    let mut pages = vec![0u8; length.div_ceil(page)];
    // SAFETY: the kernel chooses the address, so the mapping replaces nothing. It is never accessed,
    // and is removed here. `pages` has the one byte for each page that `mincore` writes.
    unsafe {
        let anywhere = std::ptr::null_mut();
        let shared = libc::MAP_SHARED;
        let start = libc::mmap(
            anywhere,
            length,
            libc::PROT_READ,
            shared,
            file.as_raw_fd(),
            0,
        );
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let found = match libc::mincore(start, length, pages.as_mut_ptr()) {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        };
        libc::munmap(start, length);
        found?;
    }
    Ok((pages.iter().filter(|state| *state & 1 == 1).count() * page) as u64)
}
