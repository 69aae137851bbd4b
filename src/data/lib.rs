//! The files of a member, as far as they can be read and written without a server: its data
//! directory, etcd's database file, and the audit log. `quoinctl` and the server share this code, and
//! the errors of a start, which name their sections of the page on troubleshooting.

#![forbid(unsafe_code)]

pub mod audit_files;
pub mod data_dir;
pub mod etcd_file;
pub mod ordered_pool;
pub mod rotation;
pub mod start_error;
pub mod troubleshooting;
