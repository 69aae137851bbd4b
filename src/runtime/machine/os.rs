//! System calls that the standard library does not offer. Contains all unsafe code of the runtime
//! except that of `ring`.

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, FromRawFd};
use std::os::unix::fs::FileExt as _;
use std::ptr::null_mut;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::unix::AsyncFd;

fn check(result: libc::c_int) -> io::Result<()> {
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

/// Replaces this process by a new run of the same program, with the same id and arguments, and
/// with `variable` set to `value` in its environment. Returns only if that fails.
pub fn run_again(variable: &str, value: &str) -> io::Error {
    use std::os::unix::process::CommandExt as _;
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
    let mut command = std::process::Command::new(program.unwrap_or("/proc/self/exe".into()));
    let mut arguments = std::env::args_os();
    command.arg0(arguments.next().unwrap_or_default());
    command.args(arguments).env(variable, value).exec()
}

/// Reads what a socket has received, without waiting; returns the number of bytes.
pub fn receive_now(socket: &impl AsFd, bytes: &mut [u8]) -> io::Result<usize> {
    let (descriptor, start) = (socket.as_fd().as_raw_fd(), bytes.as_mut_ptr().cast());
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
pub fn save_address_space() {
    if address_space_limit().is_some() {
        #[cfg(target_env = "gnu")]
        // SAFETY: plain integers; the call takes the allocator's lock.
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, 1);
        }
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

/// Returns the cores that this process may use, in ascending order.
pub fn allowed_cores() -> io::Result<Vec<usize>> {
    let set = sched_getaffinity(None)?;
    let cores = 0..CORES_MAX;
    Ok(cores.filter(|core| set.is_set(*core)).collect())
}

/// Restricts the calling thread to these cores, which must be among the [`allowed_cores`].
pub fn pin_thread(cores: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    for core in cores {
        set.set(*core);
    }
    Ok(sched_setaffinity(None, &set)?)
}

/// Gives a non-blocking listening socket to the epoll executor of this thread.
pub fn listener_on_epoll(
    socket: std::net::TcpListener,
) -> io::Result<AsyncFd<std::net::TcpListener>> {
    // SAFETY: the socket owns its descriptor, which stays the same and open until it is dropped.
    Ok(unsafe { AsyncFd::register(socket) }?)
}

/// Gives the calling thread the lowest priority for processor and disk. If the kernel refuses,
/// nothing changes.
pub fn lower_priority() {
    const IOPRIO_WHO_PROCESS: libc::c_int = 1;
    const IOPRIO_BEST_EFFORT_LOWEST: libc::c_int = (2 << 13) | 7;
    // SAFETY: plain integers; 0 names the calling thread in both calls.
    unsafe {
        libc::setpriority(libc::PRIO_PROCESS, 0, 10);
        libc::syscall(
            libc::SYS_ioprio_set,
            IOPRIO_WHO_PROCESS,
            0,
            IOPRIO_BEST_EFFORT_LOWEST,
        );
    }
}

/// Asks the kernel to schedule the calling thread in slices of `slice_ns`. The thread gets no more
/// processor time than others, but runs sooner when it wakes next to threads that have just begun a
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

/// The data for the message of the bus error handler; set once, before the handler is installed.
static MAP_START: AtomicUsize = AtomicUsize::new(0);
static MAP_LEN: AtomicUsize = AtomicUsize::new(0);
static MAP_FILE: AtomicPtr<String> = AtomicPtr::new(std::ptr::null_mut());

/// Makes the process name the page file in its last message if a read through the memory map fails.
/// That happens if the disk cannot deliver a page, or if another program has truncated the file.
pub fn report_bus_errors(map_start: usize, map_len: usize, file: String) -> io::Result<()> {
    MAP_START.store(map_start, Ordering::Relaxed);
    MAP_LEN.store(map_len, Ordering::Relaxed);
    // Never freed: the handler may run until the process ends.
    MAP_FILE.store(Box::into_raw(Box::new(file)), Ordering::Release);
    // SAFETY: all zeros is an empty mask and no flags.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_flags = libc::SA_SIGINFO;
    action.sa_sigaction = on_bus_error as *const () as usize;
    // SAFETY: `action` is complete, and the handler makes only calls that are allowed in a signal
    // handler.
    check(unsafe { libc::sigaction(libc::SIGBUS, &action, std::ptr::null_mut()) })
}

/// The bus error handler. It only writes to standard error and ends the process, which is allowed
/// in a signal handler.
extern "C" fn on_bus_error(
    _signal: libc::c_int,
    info: *mut libc::siginfo_t,
    _context: *mut libc::c_void,
) {
    // SAFETY: the kernel passes valid information with SA_SIGINFO.
    let address = unsafe { (*info).si_addr() } as usize;
    let start = MAP_START.load(Ordering::Relaxed);
    let inside = address
        .checked_sub(start)
        .filter(|offset| *offset < MAP_LEN.load(Ordering::Relaxed));
    // SAFETY: either null or the string leaked by `report_bus_errors`.
    let file = unsafe { MAP_FILE.load(Ordering::Acquire).as_ref() };
    write_stderr(b"fatal: the system could not deliver a page of memory (SIGBUS)");
    if let (Some(offset), Some(file)) = (inside, file) {
        write_stderr(b": ");
        write_stderr(file.as_bytes());
        write_stderr(b" at byte ");
        write_number(offset);
        write_stderr(b"; the disk failed, or another program truncated the file");
    }
    write_stderr(b". See: quoin explain 'The disk fails'\n");
    // SAFETY: ends the process at once, which is the purpose.
    unsafe { libc::_exit(2) }
}

fn write_stderr(text: &[u8]) {
    // SAFETY: writes from a valid slice; a failure leaves nothing to be done.
    unsafe { libc::write(libc::STDERR_FILENO, text.as_ptr().cast(), text.len()) };
}

fn write_number(mut number: usize) {
    let mut digits = [b'0'; 20];
    let mut at = digits.len();
    loop {
        at -= 1;
        digits[at] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            break;
        }
    }
    write_stderr(&digits[at..]);
}

/// jemalloc reads this before `main`, and cannot prepare for profiles later. It samples nothing before
/// [`sample_allocations`].
// SAFETY: replaces jemalloc's weak symbol, which is also a pointer to a C string.
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static ALLOCATOR_OPTIONS: &[u8; 28] = b"prof:true,prof_active:false\0";

/// Writes a control of jemalloc.
///
/// # Safety
///
/// `value` must be valid for the control.
unsafe fn control_allocator<T>(name: &CStr, mut value: T) -> io::Result<()> {
    let (name, new) = (name.as_ptr(), (&raw mut value).cast());
    // SAFETY: the pointers live through the call, and the old value is not asked for.
    match unsafe { tikv_jemalloc_sys::mallctl(name, null_mut(), null_mut(), new, size_of::<T>()) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

/// Makes the allocator record the stack of one allocation in about 512 KiB.
pub fn sample_allocations() -> io::Result<()> {
    // SAFETY: this control is a bool.
    unsafe { control_allocator(c"prof.active", true) }
}

/// Returns jemalloc's dump of the sampled allocations that are in use.
pub fn sampled_allocations() -> io::Result<Vec<u8>> {
    // jemalloc writes only to a path, and there may be no directory for temporary files.
    let file = memfd_create("quoin-heap", MemfdFlags::CLOEXEC)?;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let name = CString::new(path.as_str())?;
    // SAFETY: this control is a C string, which is used only during the call.
    unsafe { control_allocator(c"prof.dump", name.as_ptr()) }?;
    std::fs::read(path)
}

/// The size of a slot for the copy of a stack. Of a longer stack, the outermost part is left out.
const SLOT_BYTES: usize = 128 << 10;
/// A slot begins with the thread, its periods, and four registers.
type SlotHeader = [u64; 6];
/// The bytes below the stack pointer in which a function may keep registers.
const RED_ZONE_BYTES: u64 = 128;
const SLOT_FREE: usize = 0;
const SLOT_CLAIMED: usize = 1;

/// Each slot is free, claimed by a handler, or filled with this number of bytes.
static SLOTS: [AtomicUsize; 128] = [const { AtomicUsize::new(SLOT_FREE) }; 128];
/// The contents of the slots, in memory. Never closed: a signal may arrive after its timer is gone.
static SLOT_FILE: OnceLock<File> = OnceLock::new();

/// The state of a thread when its [`SampleTimer`] expired.
pub struct StackCopy {
    pub thread: i32,
    /// The number of periods since the thread's last copy.
    pub periods: u64,
    /// The pointers to the instruction, the stack and the frame, and the link register.
    pub registers: [u64; 4],
    bytes: Vec<u8>,
}

impl StackCopy {
    /// Returns what the stack had at an address; `None` outside the copy.
    pub fn word_at(&self, address: u64) -> Option<u64> {
        let offset = address.checked_sub(self.registers[1].wrapping_sub(RED_ZONE_BYTES))?;
        let rest = self.bytes.get(usize::try_from(offset).ok()?..)?;
        Some(u64::from_ne_bytes(*rest.first_chunk()?))
    }
}

/// Installs the handler that a [`SampleTimer`] needs, for ever, and discards old copies.
pub fn prepare_stack_copies() -> io::Result<()> {
    if !cfg!(any(target_arch = "x86_64", target_arch = "aarch64")) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let _ = SLOT_FILE.set(memfd_create("quoin-stacks", MemfdFlags::CLOEXEC)?.into());
    take_stack_copies().for_each(drop);
    // SAFETY: all zeros is an empty mask and no flags.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
    action.sa_sigaction = on_sample_timer as *const () as usize;
    // SAFETY: `action` is complete, and the handler neither locks nor allocates.
    check(unsafe { libc::sigaction(libc::SIGPROF, &action, null_mut()) })
}

/// Empties the slots that are filled. Only one thread may call this.
pub fn take_stack_copies() -> impl Iterator<Item = StackCopy> {
    SLOTS.iter().enumerate().filter_map(|(at, slot)| {
        let length = Some(slot.load(Ordering::Acquire)).filter(|state| *state > SLOT_CLAIMED)?;
        let mut content = vec![0; length];
        let read = SLOT_FILE
            .get()?
            .read_exact_at(&mut content, (at * SLOT_BYTES) as u64);
        slot.store(SLOT_FREE, Ordering::Release);
        read.ok()?;
        let header: SlotHeader = content.as_chunks().0.first_chunk()?.map(u64::from_ne_bytes);
        let [thread, periods, registers @ ..] = header;
        Some(StackCopy {
            thread: thread as i32,
            periods,
            registers,
            bytes: content.split_off(size_of::<SlotHeader>()),
        })
    })
}

/// Returns [`StackCopy::registers`].
fn saved_registers(saved: &libc::mcontext_t) -> [u64; 4] {
    #[cfg(target_arch = "x86_64")]
    let registers = {
        let value = |register| saved.gregs[register as usize] as u64;
        [
            value(libc::REG_RIP),
            value(libc::REG_RSP),
            value(libc::REG_RBP),
            0,
        ]
    };
    #[cfg(target_arch = "aarch64")]
    let registers = [saved.pc, saved.sp, saved.regs[29], saved.regs[30]];
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let registers = [0; 4];
    registers
}

/// Copies the stack of the interrupted code into a free slot, if there is one. The kernel reads the
/// stack, so an invalid address only shortens the copy.
extern "C" fn on_sample_timer(
    _signal: libc::c_int,
    info: *mut libc::siginfo_t,
    context: *mut libc::ucontext_t,
) {
    let claim = |slot: &AtomicUsize| {
        let old = slot.compare_exchange(
            SLOT_FREE,
            SLOT_CLAIMED,
            Ordering::Acquire,
            Ordering::Relaxed,
        );
        old.is_ok()
    };
    // SAFETY: the kernel passes valid information and a valid context with SA_SIGINFO.
    let (info, saved) = unsafe { (&*info, &(*context).uc_mcontext) };
    if info.si_code == libc::SI_TIMER
        && let Some(file) = SLOT_FILE.get()
        && let Some(at) = SLOTS.iter().position(claim)
    {
        // SAFETY: a timer's signal has a value, and its overruns where others have the user.
        let (thread, overruns) = unsafe { (info.si_value().sival_ptr as u64, info.si_uid()) };
        let [instruction, stack, frame, link] = saved_registers(saved);
        let header: SlotHeader = [
            thread,
            1 + u64::from(overruns),
            instruction,
            stack,
            frame,
            link,
        ];
        let start = stack.wrapping_sub(RED_ZONE_BYTES) as usize;
        // The C library keeps a thread's descriptor above its stack, except for the main thread.
        // SAFETY: the call only reads a register.
        let length = (unsafe { libc::pthread_self() } as usize).wrapping_sub(start);
        let parts = [
            (header.as_ptr() as usize, size_of::<SlotHeader>()),
            (start, length.min(SLOT_BYTES - size_of::<SlotHeader>())),
        ];
        let parts = parts.map(|(start, iov_len)| libc::iovec {
            iov_base: start as *mut _,
            iov_len,
        });
        // SAFETY: a plain system call that only reads memory. The interrupted code keeps its errno.
        let written = unsafe {
            let errno = *libc::__errno_location();
            let written =
                libc::pwritev(file.as_raw_fd(), parts.as_ptr(), 2, (at * SLOT_BYTES) as _);
            *libc::__errno_location() = errno;
            written
        };
        let filled = usize::try_from(written)
            .ok()
            .filter(|bytes| *bytes > SLOT_CLAIMED);
        SLOTS[at].store(filled.unwrap_or(SLOT_FREE), Ordering::Release);
    }
}

/// Makes a thread leave a [`StackCopy`] after each period of its own processor time, until it is dropped.
/// So a thread that waits gets no signal.
pub struct SampleTimer(libc::timer_t);

impl SampleTimer {
    /// Starts a timer for a thread of this process, after [`prepare_stack_copies`].
    pub fn start(thread: i32, period: Duration) -> io::Result<SampleTimer> {
        // This is how Linux numbers the clock of a thread's processor time.
        let clock = (!thread << 3) | 6;
        // SAFETY: all zeros is a valid value of these structs of integers and pointers.
        let (mut event, mut times): (libc::sigevent, libc::itimerspec) =
            unsafe { std::mem::zeroed() };
        (event.sigev_notify, event.sigev_signo) = (libc::SIGEV_THREAD_ID, libc::SIGPROF);
        event.sigev_notify_thread_id = thread;
        event.sigev_value.sival_ptr = thread as usize as *mut _;
        times.it_value.tv_sec = period.as_secs() as _;
        times.it_value.tv_nsec = period.subsec_nanos() as _;
        times.it_interval = times.it_value;
        let mut id = null_mut();
        // SAFETY: `event` is complete, and the call writes the result to `id`.
        check(unsafe { libc::timer_create(clock, &mut event, &mut id) })?;
        let timer = SampleTimer(id);
        // SAFETY: the timer exists, and `times` is valid.
        check(unsafe { libc::timer_settime(id, 0, &times, null_mut()) })?;
        Ok(timer)
    }
}

impl Drop for SampleTimer {
    fn drop(&mut self) {
        // SAFETY: the timer exists, and is not used again.
        unsafe { libc::timer_delete(self.0) };
    }
}

/// The tables that lead from the functions of the program, or of a library, to their callers.
pub struct UnwindTables {
    /// Where the program or library is loaded.
    pub addresses: Range<u64>,
    /// The sections `.eh_frame_hdr` and `.eh_frame`, each with the rest of its segment.
    pub index: &'static [u8],
    pub frames: &'static [u8],
}

/// Returns the tables of the program and its libraries.
pub fn unwind_tables() -> Vec<UnwindTables> {
    unsafe extern "C" fn add(
        info: *mut libc::dl_phdr_info,
        _: usize,
        all: *mut libc::c_void,
    ) -> libc::c_int {
        // SAFETY: `all` is the vector below, and `info` comes from the loader. The server unloads no
        // library.
        unsafe { (*all.cast::<Vec<UnwindTables>>()).extend(unwind_tables_of(&*info)) };
        0
    }
    let mut all = Vec::<UnwindTables>::new();
    // SAFETY: `add` uses the pointer only during this call.
    unsafe { libc::dl_iterate_phdr(Some(add), (&raw mut all).cast()) };
    all
}

/// Finds the tables of a program or library.
///
/// # Safety
///
/// `info` must describe one that stays loaded.
unsafe fn unwind_tables_of(info: &libc::dl_phdr_info) -> Option<UnwindTables> {
    // SAFETY: the loader keeps this many headers there.
    let headers = unsafe { std::slice::from_raw_parts(info.dlpi_phdr, info.dlpi_phnum.into()) };
    let segments = |kind| {
        headers
            .iter()
            .filter(move |header| header.p_type == kind)
            .map(|header| {
                let start = info.dlpi_addr.wrapping_add(header.p_vaddr);
                (start..start + header.p_memsz, header.p_flags)
            })
    };
    let bytes_from = |start| {
        let (range, flags) = segments(libc::PT_LOAD).find(|(range, _)| range.contains(&start))?;
        (flags & (libc::PF_R | libc::PF_W) == libc::PF_R).then(|| {
            // SAFETY: the segment is mapped and readable, and never changes.
            unsafe { std::slice::from_raw_parts(start as *const u8, (range.end - start) as usize) }
        })
    };
    let start = segments(libc::PT_GNU_EH_FRAME).next()?.0.start;
    let index = bytes_from(start)?;
    // Linkers write version 1, and the place of the frames as a distance of four bytes.
    let [1, 0x1b, _, _, distance @ ..] = *index.first_chunk::<8>()? else {
        return None;
    };
    Some(UnwindTables {
        addresses: segments(libc::PT_LOAD).next()?.0.start
            ..segments(libc::PT_LOAD).next_back()?.0.end,
        index,
        frames: bytes_from((start + 4).checked_add_signed(i32::from_ne_bytes(distance).into())?)?,
    })
}

#[cfg(test)]
#[path = "../../../tests/support/skip.rs"]
mod skip;

#[cfg(test)]
mod tests {
    use super::{allowed_cores, prefer_short_slices};

    #[test]
    fn a_wish_for_short_slices_changes_nothing_else() {
        // SAFETY: getpriority takes plain integers; 0 names the calling thread.
        let nice = || unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
        let before = (nice(), allowed_cores().unwrap());
        prefer_short_slices(100_000);
        assert_eq!((nice(), allowed_cores().unwrap()), before);
        let name = std::fs::read_to_string("/proc/thread-self/sched").unwrap_or_default();
        // Kernels that support the request show the slice in this file.
        match name.lines().find(|line| line.starts_with("se.slice")) {
            Some(line) => assert!(line.ends_with(" 100000"), "{line}"),
            None => super::skip::skip("the kernel does not show time slices"),
        }
    }
}
