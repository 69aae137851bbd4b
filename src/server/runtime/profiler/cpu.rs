//! The CPU profile. A timer makes each thread copy its stack, and the profiler's thread
//! unwinds the copies.

use super::format::{Profile, Stack};
use crate::runtime::machine::sampling::{self, SampleTimer, StackCopy};
#[cfg(target_arch = "aarch64")]
use framehop::aarch64::{CacheAarch64 as Cache, UnwinderAarch64 as Unwinder};
#[cfg(not(target_arch = "aarch64"))]
use framehop::x86_64::{CacheX86_64 as Cache, UnwinderX86_64 as Unwinder};
use framehop::{ExplicitModuleSectionInfo, Module};
use std::collections::HashMap;
use std::time::{Duration, Instant};
use std::{fs, io};

/// The CPU time of a thread between two samples, as in Go.
const PERIOD: Duration = Duration::from_millis(10);

/// The number of periods between two searches for new threads.
const SEARCH_PERIODS: u32 = 20;

/// The number of functions in a stack; the outermost ones are left out.
const DEPTH_MAX: usize = 128;

/// The number of different stacks. Further samples count only for their thread.
const STACKS_MAX: usize = 50_000;

/// The name and the timer of each thread, by its id.
type Threads = HashMap<i32, (String, SampleTimer)>;

/// Samples all threads for `time`, or until nobody waits for the result.
pub fn profile(time: Duration, is_abandoned: impl Fn() -> bool) -> io::Result<Profile> {
    let unwinder = unwinder();
    let mut cache = Cache::new();
    sampling::prepare_stack_copies()?;
    let mut threads = Threads::new();
    let mut counts = HashMap::<Stack, u64>::new();
    crate::log_info!("starting a CPU profile of {time:?}");
    let began = Instant::now();
    for round in (0..).take_while(|_| began.elapsed() < time) {
        if is_abandoned() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        if round % SEARCH_PERIODS == 0 {
            threads = with_timers(threads)?;
        }
        std::thread::sleep(PERIOD);
        for copy in sampling::take_stack_copies() {
            let thread = threads.get(&copy.thread).map(|(name, _)| name.clone());
            let mut stack = Stack {
                thread: thread.unwrap_or_default(),
                addresses: unwind(&unwinder, &mut cache, &copy),
            };
            if counts.len() >= STACKS_MAX && !counts.contains_key(&stack) {
                stack.addresses = vec![0];
            }
            *counts.entry(stack).or_default() += copy.periods;
        }
    }
    let period = PERIOD.as_nanos() as u64;
    let with_time = |(stack, count)| (stack, [count, count * period]);
    Ok(Profile {
        units: [("samples", "count"), ("cpu", "nanoseconds")],
        period,
        duration: began.elapsed(),
        hidden: "",
        samples: counts.into_iter().map(with_time).collect(),
    })
}

/// Returns the threads that exist now; those that are not `known` get a timer.
fn with_timers(mut known: Threads) -> io::Result<Threads> {
    let mut threads = Threads::new();
    for entry in fs::read_dir("/proc/self/task")?.flatten() {
        let id = entry
            .file_name()
            .to_string_lossy()
            .parse()
            .map_err(io::Error::other)?;
        let start = || {
            let name = fs::read_to_string(entry.path().join("comm"))?;
            io::Result::Ok((name.trim_end().to_owned(), SampleTimer::start(id, PERIOD)?))
        };
        match known.remove(&id).map_or_else(start, Ok) {
            Ok(thread) => drop(threads.insert(id, thread)),
            Err(error) if entry.path().exists() => return Err(error),
            // The thread has ended.
            Err(_) => {}
        }
    }
    Ok(threads)
}

/// Returns an unwinder that knows the program and its libraries.
fn unwinder() -> Unwinder<&'static [u8]> {
    let place = |bytes: &[u8]| bytes.as_ptr() as u64..bytes.as_ptr_range().end as u64;
    let mut unwinder = Unwinder::new();
    for tables in sampling::unwind_tables() {
        let start = tables.addresses.start;
        let sections = ExplicitModuleSectionInfo {
            base_svma: start,
            eh_frame_hdr_svma: Some(place(tables.index)),
            eh_frame_hdr: Some(tables.index),
            eh_frame_svma: Some(place(tables.frames)),
            eh_frame: Some(tables.frames),
            ..ExplicitModuleSectionInfo::default()
        };
        unwinder.add_module(Module::new(
            String::new(),
            tables.addresses,
            start,
            sections,
        ));
    }
    unwinder
}

/// Returns the addresses of a stack, as far as the copy and the tables lead.
fn unwind(unwinder: &Unwinder<&[u8]>, cache: &mut Cache, copy: &StackCopy) -> Vec<u64> {
    let [instruction, stack, frame, _link] = copy.registers;
    #[cfg(target_arch = "aarch64")]
    let registers = framehop::aarch64::UnwindRegsAarch64::new(_link, stack, frame);
    #[cfg(not(target_arch = "aarch64"))]
    let registers = framehop::x86_64::UnwindRegsX86_64::new(instruction, stack, frame);
    let mut read = |address| copy.word_at(address).ok_or(());
    let mut frames = unwinder.iter_frames(instruction, registers, cache, &mut read);
    let addresses = std::iter::from_fn(|| Some(frames.next().ok()??.address_for_lookup()));
    addresses.take(DEPTH_MAX).collect()
}
