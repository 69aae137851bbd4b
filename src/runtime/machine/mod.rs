//! What the operating system offers and limits: system calls, threads, memory, and the clock.

pub mod cgroup;
pub mod clock;
pub mod memory;
pub mod os;
pub mod process;
pub mod sampling;
pub mod spawn;
