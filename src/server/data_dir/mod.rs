//! What only a starting server does with a data directory: it adopts etcd's files, finds the log, and
//! recovers the store. `quoin_data::data_dir` has what `quoinctl` does, too.

pub mod adoption;
mod checked_file;
pub mod ended_histories;
pub mod fence;
pub mod forced;
pub mod log_directory;
pub mod reservation;
pub mod restored;
pub mod set_aside;
pub mod storage;
pub mod stored_cluster_file;
mod tree_file;
