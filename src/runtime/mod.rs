//! The parts that touch the machine: threads, sockets, files, and the clock.
//!
//! Reading order: `server` is the life of a server. `startup` opens what it needs, and `threads`
//! starts its threads. `threads::worker` is the event loop of a worker, and `network` serves the
//! connections on it. `async_io` runs both, over io_uring or epoll.

pub mod audit;
pub mod data_dir;
pub mod go_duration;
pub mod start_error;
pub mod troubleshooting;

#[cfg(feature = "server")]
mod async_io;
#[cfg(feature = "server")]
mod cgroup;
#[cfg(feature = "server")]
mod clock;
#[cfg(feature = "server")]
pub mod config;
#[cfg(feature = "server")]
mod discovery;
#[cfg(feature = "server")]
mod exposure;
#[cfg(feature = "server")]
mod memory;
#[cfg(feature = "server")]
mod network;
#[cfg(feature = "server")]
mod notify;
#[cfg(feature = "server")]
pub mod observability;
#[cfg(feature = "server")]
mod os;
#[cfg(feature = "server")]
mod peers;
#[cfg(feature = "server")]
mod process;
#[cfg(feature = "server")]
mod requirements;
#[cfg(feature = "server")]
mod ring;
#[cfg(feature = "server")]
pub mod server;
#[cfg(feature = "server")]
mod startup;
#[cfg(feature = "server")]
mod threads;
#[cfg(feature = "server")]
mod tls;
#[cfg(feature = "server")]
pub mod version;
