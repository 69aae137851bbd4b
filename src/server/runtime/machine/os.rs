//! System calls that the standard library does not offer. Contains all unsafe code of the runtime
//! except that of `ring` and `sampling`.

use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use tokio::io::unix::AsyncFd;

pub(super) fn check(result: libc::c_int) -> io::Result<()> {
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Lets the signals that ask for a stop end the process at once again.
pub fn reset_stop_signals() {
    for signal in [libc::SIGTERM, libc::SIGINT] {
        // SAFETY: the default action runs no code of this process.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
}

/// Replaces this process by a new start of the same program, with the same id and arguments, and
/// with these variables set in its environment. Returns only if that fails.
pub fn run_again<'n>(variables: impl IntoIterator<Item = (&'n str, String)>) -> io::Error {
    // A socket that survived would leave its client waiting.
    let open = std::fs::read_dir("/proc/self/fd")
        .into_iter()
        .flatten()
        .flatten();
    let numbers = open.filter_map(|entry| entry.file_name().to_str()?.parse::<libc::c_int>().ok());
    for descriptor in numbers.filter(|number| *number > 2) {
        // SAFETY: the call only sets a flag, and fails if the descriptor has been closed.
        unsafe { libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC) };
    }
    // The path gives the process its name, but an upgrade may have removed that file.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or("/proc/self/exe".into()));
    let mut arguments = std::env::args_os();
    command.arg0(arguments.next().unwrap_or_default());
    command.args(arguments).envs(variables).exec()
}

/// Lets the kernel kill a command's process when the thread that starts it ends, for whatever reason.
pub fn end_with_this_thread(command: &mut Command) -> &mut Command {
    let ask = || {
        // SAFETY: plain integers.
        check(unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong) })
    };
    // SAFETY: between the fork and the new program, the closure makes one system call, and allocates nothing.
    unsafe { command.pre_exec(ask) }
}

/// Reads what a socket has received, without waiting; returns the number of bytes.
pub fn receive_now(socket: &impl AsFd, bytes: &mut [u8]) -> io::Result<usize> {
    let descriptor = socket.as_fd().as_raw_fd();
    let start = bytes.as_mut_ptr().cast();
    // SAFETY: the descriptor is open for as long as `socket` is borrowed, and the call writes at most
    // `bytes.len()` bytes.
    let count = unsafe { libc::recv(descriptor, start, bytes.len(), libc::MSG_DONTWAIT) };
    usize::try_from(count).map_err(|_| io::Error::last_os_error())
}

/// Creates an eventfd.
pub fn event_file() -> io::Result<std::fs::File> {
    // SAFETY: plain integers.
    let descriptor = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
    check(descriptor)?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { std::fs::File::from_raw_fd(descriptor) })
}

/// Returns how many bytes a socket has accepted and the other side has not received yet.
pub fn unreceived(socket: &impl AsFd) -> io::Result<i32> {
    let descriptor = socket.as_fd().as_raw_fd();
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open for as long as `socket` is borrowed, and the call writes one int
    // to `bytes`.
    check(unsafe { libc::ioctl(descriptor, libc::TIOCOUTQ, &raw mut bytes) })?;
    Ok(bytes)
}

/// Makes a call for the lock of one byte. Such a lock belongs to the open file, and ends when that is closed.
fn control_lock(
    file: &impl AsFd,
    command: libc::c_int,
    kind: libc::c_int,
    byte: usize,
) -> io::Result<libc::flock> {
    // SAFETY: all zeros is a valid value of this struct of plain integers.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_whence) = (kind as libc::c_short, libc::SEEK_SET as libc::c_short);
    (lock.l_start, lock.l_len) = (byte as libc::off_t, 1);
    // SAFETY: the descriptor is open for as long as `file` is borrowed, and the commands for locks access
    // only `lock`.
    check(unsafe { libc::fcntl(file.as_fd().as_raw_fd(), command, &raw mut lock) })?;
    Ok(lock)
}

/// Takes a shared advisory lock on a byte, which may lie beyond the end of the file.
pub fn lock_byte(file: &impl AsFd, byte: usize) -> io::Result<()> {
    control_lock(file, libc::F_OFD_SETLK, libc::F_RDLCK, byte).map(drop)
}

/// Releases the lock of [`lock_byte`].
pub fn unlock_byte(file: &impl AsFd, byte: usize) -> io::Result<()> {
    control_lock(file, libc::F_OFD_SETLK, libc::F_UNLCK, byte).map(drop)
}

/// Returns whether a byte is locked through another opening of the same file, in any process.
pub fn is_byte_locked_by_others(file: &impl AsFd, byte: usize) -> io::Result<bool> {
    let found = control_lock(file, libc::F_OFD_GETLK, libc::F_WRLCK, byte)?;
    Ok(libc::c_int::from(found.l_type) != libc::F_UNLCK)
}

fn read_limit(which: libc::__rlimit_resource_t) -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the kernel writes the result to `limit`, which has the right type.
    check(unsafe { libc::getrlimit(which, &mut limit) })?;
    Ok(limit)
}

/// Raises a soft limit to its hard limit and returns the new value; `u64::MAX` means no limit.
fn raise_limit(which: libc::__rlimit_resource_t) -> io::Result<u64> {
    let mut limit = read_limit(which)?;
    if limit.rlim_cur < limit.rlim_max {
        let raised = libc::rlimit {
            rlim_cur: limit.rlim_max,
            ..limit
        };
        // SAFETY: `raised` is a valid limit.
        if unsafe { libc::setrlimit(which, &raised) } == 0 {
            limit = raised;
        }
    }
    Ok(limit.rlim_cur)
}

/// Returns how many bytes of memory may be locked.
pub fn locked_memory_limit() -> io::Result<u64> {
    raise_limit(libc::RLIMIT_MEMLOCK)
}

/// Returns how many files may be open.
pub fn open_files_limit() -> io::Result<u64> {
    raise_limit(libc::RLIMIT_NOFILE)
}

/// Returns the limit of the address space in bytes, if there is one.
pub fn address_space_limit() -> Option<u64> {
    let bytes = read_limit(libc::RLIMIT_AS).ok()?.rlim_cur;
    (bytes != libc::RLIM_INFINITY).then_some(bytes)
}

/// If the address space is limited, makes all threads share one heap of the C library. It would
/// reserve 64 MiB of addresses for each thread, although only the TLS library uses it much.
/// Call this before the first thread starts.
pub fn save_address_space() {
    if address_space_limit().is_some() {
        #[cfg(target_env = "gnu")]
        // SAFETY: plain integers; the call takes the allocator's lock.
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, 1);
        }
    }
}

/// Keeps the kernel from giving transparent huge pages to memory that has not asked for them. Each arena
/// of the allocator would take at least two, and there are four arenas for each CPU. Call this before
/// the first thread starts.
///
/// jemalloc's option `thp:never` does not cover its metadata. From Linux 6.18 on, memory that asks for huge
/// pages is exempt, as the tree's is. On older kernels the call covers all memory, so it is omitted where
/// the setting is `madvise`.
pub fn restrict_huge_pages() {
    const EXCEPT_ADVISED: libc::c_ulong = 1 << 1;
    let disable = |flags: libc::c_ulong| {
        const ON: libc::c_ulong = 1;
        const UNUSED: libc::c_ulong = 0;
        // SAFETY: plain integers.
        check(unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, ON, flags, UNUSED, UNUSED) })
    };
    if disable(EXCEPT_ADVISED).is_ok() {
        return;
    }
    // Before Linux 6.18, a process can only refuse all huge pages, also those that the tree asks for.
    let mode = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if !mode.is_ok_and(|mode| mode.contains("[madvise]")) {
        // If a sandbox forbids the call, the server only takes more memory.
        let _ = disable(0);
    }
}

/// Returns how many files are open.
pub fn open_files() -> io::Result<u64> {
    // Since Linux 6.2, the size of this directory is the number of its files; before, it was 0.
    // Listing 16 000 files takes more than ten milliseconds.
    if let Ok(directory) = std::fs::metadata("/proc/self/fd")
        && directory.len() > 0
    {
        return Ok(directory.len());
    }
    match std::fs::read_dir("/proc/self/fd") {
        Ok(files) => Ok(files.count() as u64),
        // There is no /proc in a plain chroot. The kernel gives a new file the lowest free number,
        // which is the number of open files unless there are gaps.
        Err(_) => Ok(std::fs::File::open("/")?.as_raw_fd() as u64),
    }
}

/// The number of cores that a thread can be restricted to.
pub const CORES_MAX: usize = CpuSet::MAX_CPU;

/// Returns the cores that the calling thread may use, in ascending order.
pub fn allowed_cores() -> io::Result<Vec<usize>> {
    let set = sched_getaffinity(None)?;
    let cores = 0..CORES_MAX;
    Ok(cores.filter(|core| set.is_set(*core)).collect())
}

/// Returns the cores to which a thread can be pinned: the online ones of the cpuset. `isolcpus` and `taskset`
/// remove some of them from the [`allowed_cores`].
pub fn cpuset() -> io::Result<Vec<usize>> {
    let own = allowed_cores()?;
    // The kernel reduces an affinity to the cpuset. This needs no file, which a container may hide.
    pin_thread(None, &Vec::from_iter(0..CORES_MAX))?;
    let cpuset = allowed_cores();
    pin_thread(None, &own)?;
    cpuset
}

/// Restricts a thread, or else the calling one, to these cores of the [`cpuset`].
pub fn pin_thread(thread: Option<Pid>, cores: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    for core in cores {
        set.set(*core);
    }
    Ok(sched_setaffinity(thread, &set)?)
}

/// Gives a non-blocking listening socket to the epoll executor of this thread.
pub fn listener_on_epoll(
    socket: std::net::TcpListener,
) -> io::Result<AsyncFd<std::net::TcpListener>> {
    // SAFETY: the socket owns its descriptor, which stays the same and open until it is dropped.
    Ok(unsafe { AsyncFd::register(socket) }?)
}

/// Gives the calling thread the lowest priority for CPU and disk. If the kernel refuses,
/// nothing changes.
pub fn lower_priority() {
    // SAFETY: plain integers; 0 names the calling thread.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 10) };
    lower_io_priority();
}

/// Lets the calling thread yield at the disks, as far as their scheduler knows priorities.
pub fn lower_io_priority() {
    const IOPRIO_WHO_PROCESS: libc::c_int = 1;
    const IOPRIO_BEST_EFFORT_LOWEST: libc::c_int = (2 << 13) | 7;
    // SAFETY: plain integers; 0 names the calling thread.
    unsafe {
        libc::syscall(
            libc::SYS_ioprio_set,
            IOPRIO_WHO_PROCESS,
            0,
            IOPRIO_BEST_EFFORT_LOWEST,
        );
    }
}

/// Asks the kernel to schedule the calling thread in slices of `slice_ns`. The thread gets no more
/// CPU time than others, but runs sooner when it wakes next to threads that have just begun a
/// long slice. Kernels before 6.12 do not support this. If the kernel refuses, nothing changes.
pub fn prefer_short_slices(slice_ns: u64) {
    const SCHED_OTHER: u32 = 0;
    // SAFETY: all zeros is a valid value of this struct of plain integers.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    let size = size_of::<libc::sched_attr>();
    // SAFETY: the kernel writes the result to `attributes`, which has `size` bytes; 0 means the
    // calling thread.
    let known = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) };
    if known != 0 || attributes.sched_policy != SCHED_OTHER {
        return;
    }
    attributes.sched_runtime = slice_ns;
    // SAFETY: `attributes` is complete, and contains its own size.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
}

/// Makes a write beyond the file size limit (RLIMIT_FSIZE) fail with an error that can be reported,
/// instead of silently ending the process.
pub fn ignore_file_size_signal() {
    // SAFETY: no handler is installed; a failure would leave the signal as it is.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

#[cfg(test)]
mod tests {
    use super::{allowed_cores, prefer_short_slices};

    #[test]
    fn a_request_for_short_slices_changes_nothing_else() {
        // SAFETY: getpriority takes plain integers; 0 names the calling thread.
        let nice = || unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
        let before = (nice(), allowed_cores().unwrap());
        prefer_short_slices(100_000);
        assert_eq!((nice(), allowed_cores().unwrap()), before);
        let name = std::fs::read_to_string("/proc/thread-self/sched").unwrap_or_default();
        // Kernels that support the request show the slice in this file.
        match name.lines().find(|line| line.starts_with("se.slice")) {
            Some(line) => assert!(line.ends_with(" 100000"), "{line}"),
            None => quoin_testkit::skip::skip("the kernel does not show time slices"),
        }
    }
}
