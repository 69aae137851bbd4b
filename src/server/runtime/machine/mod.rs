//! What the operating system offers and limits: system calls, threads, memory, and the clock.

pub mod address_space;
#[expect(unsafe_code, reason = "calls of jemalloc")]
pub mod allocator;
pub mod background_io;
#[expect(unsafe_code, reason = "a signal handler")]
pub mod bus_errors;
pub mod cgroup;
pub mod chores;
pub mod clock;
pub mod cores;
pub mod memory;
#[expect(unsafe_code, reason = "system calls")]
pub mod os;
pub mod pool;
pub mod process;
#[expect(unsafe_code, reason = "a signal handler")]
pub mod sampling;
pub mod spawn;
