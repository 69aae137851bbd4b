//! The old release of etcd from which tests move to quoin.

use std::path::PathBuf;

/// Returns etcd 3.4, or the release that `tests/migration/run` names; reports a skip if it is missing.
pub fn old_etcd() -> Option<PathBuf> {
    crate::programs::program(&std::env::var("QUOIN_OLD_ETCD").unwrap_or("../etcd-3.4/etcd".into()))
}
