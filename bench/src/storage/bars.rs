//! The lowest acceptable ratios of the storage engine, for `--bars`.

/// Puts, against LMDB.
pub const PUT: f64 = 0.8;
/// Puts to a store with millions of keys, against LMDB.
pub const LARGE_PUT: f64 = 1.5;
/// Gets, against LMDB.
pub const GET: f64 = 0.5;
/// The live bytes, against the largest size of the file under steady overwrites.
pub const OVERWRITE: f64 = 0.5;
