//! Disk space: how much a write needs, and what the replica does if a disk is full or hangs.

mod disk_stall;
pub mod disks;
pub mod estimator;
pub mod no_space_alarm;
