//! The interface between the storage engine and the machine.
//!
//! The log and the tree use these traits, which a real disk and a simulated one implement. All
//! calls block, so an executor must not make them. Reads through [`MemoryMap`] are the exception:
//! they are plain memory accesses.

mod aligned;
mod api;
mod error;
mod mmap;
mod real;
mod ring;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
#[cfg(test)]
mod tests;

pub use aligned::{AlignedBuf, BLOCK_SIZE};
pub use api::{Disk, IoWork, LogFile, PageFile, SpareFile, at_once};
pub use error::{DiskError, DiskErrorKind, is_unsupported};
pub use mmap::MemoryMap;
pub use real::{Feature, MAP_BYTES_MIN, RealDisk, create_all};
pub use ring::{Ring, RingRefused};
