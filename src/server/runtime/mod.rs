//! The parts that touch the machine: threads, sockets, and the clock.
//!
//! The modules form layers. They are listed from the lowest, and each uses only lower ones.
//!
//! Reading order: `server` is the life of a server, and `startup` opens what it needs and starts its
//! `threads`. `threads::worker` is the event loop of a worker, and `network` serves the connections on
//! it. `async_io` runs both, over io_uring or epoll.

mod machine;

mod async_io;
mod tls;

pub mod observability;
mod profiler;

mod audit;
mod network;

mod channels;
mod discovery;

mod peers;

mod self_managing;
mod threads;

mod startup;
mod temporary;

pub mod server;

pub use machine::os::{end_with_this_thread, restrict_huge_pages, save_address_space};
