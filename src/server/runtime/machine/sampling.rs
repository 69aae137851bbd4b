//! The raw data of CPU profiles: copies of stacks, and the tables that unwind them.

use super::os::check;
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::ptr::null_mut;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The size of a slot for the copy of a stack. Of a longer stack, the outermost part is left out.
const SLOT_BYTES: usize = 128 << 10;
/// A slot begins with the thread, its periods, and four registers.
type SlotHeader = [u64; 6];
/// The bytes below the stack pointer in which a function may keep registers.
const RED_ZONE_BYTES: u64 = 128;
const SLOT_FREE: usize = 0;
const SLOT_RESERVED: usize = 1;

/// Each slot is free, reserved by a handler, or filled with this number of bytes.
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
        let length = Some(slot.load(Ordering::Acquire)).filter(|state| *state > SLOT_RESERVED)?;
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
    let reserve = |slot: &AtomicUsize| {
        let old = slot.compare_exchange(
            SLOT_FREE,
            SLOT_RESERVED,
            Ordering::Acquire,
            Ordering::Relaxed,
        );
        old.is_ok()
    };
    // SAFETY: the kernel passes valid information and a valid context with SA_SIGINFO.
    let (info, saved) = unsafe { (&*info, &(*context).uc_mcontext) };
    if info.si_code == libc::SI_TIMER
        && let Some(file) = SLOT_FILE.get()
        && let Some(at) = SLOTS.iter().position(reserve)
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
            .filter(|bytes| *bytes > SLOT_RESERVED);
        SLOTS[at].store(filled.unwrap_or(SLOT_FREE), Ordering::Release);
    }
}

/// Makes a thread leave a [`StackCopy`] after each period of its own CPU time, until it is dropped.
/// So a thread that waits gets no signal.
pub struct SampleTimer(libc::timer_t);

impl SampleTimer {
    /// Starts a timer for a thread of this process, after [`prepare_stack_copies`].
    pub fn start(thread: i32, period: Duration) -> io::Result<SampleTimer> {
        // This is how Linux numbers the clock of a thread's CPU time.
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
