//! Measures this member for its report. That takes system calls, so no worker does it.

use super::fetch::MissingStore;
use super::process::Process;
use crate::runtime::observability::metrics::Metrics;
use crate::version::VERSION;
use quoin_etcd::MemberStatus;
use quoin_replica::peer::report::Report;
use quoin_storage::mvcc::Meta;
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// The facts of a report that do not change while the process runs.
pub struct OwnReport {
    pub quota_bytes: Option<u64>,
    pub leader_priority: i32,
    pub missing_store: Option<MissingStore>,
}

impl OwnReport {
    /// Returns the current report; `None` if the store has no slot for another reader.
    pub fn measure(&self, process: &Process) -> Option<Report> {
        let metrics = &process.metrics;
        let replica = process.metrics.replica();
        let reader = process.tree.reader()?;
        let meta = Meta::decode(reader.pin().user_data());
        let is_damaged = meta.is_err()
            || metrics.has_found_damage()
            || matches!(self.missing_store, Some(MissingStore::Damaged { .. }));
        let meta = meta.unwrap_or_default();
        let allocated_bytes = process.tree.page_file().allocated_bytes().unwrap_or(0);
        let sizes = MemberStatus {
            total_bytes: allocated_bytes + replica.dirty_bytes,
            live_bytes: meta.live_bytes,
            ..MemberStatus::default()
        };
        let space = metrics.settings.disk.last();
        let data_volume = space.data_volume.unwrap_or_default();
        let log_volume = space.log_volume.unwrap_or_default();
        Some(Report {
            version: VERSION.to_owned(),
            // The replica publishes its commit index only once per tick, so the store may be ahead
            // of it. The report must not show more entries as applied than as committed.
            committed: replica.commit_index.max(meta.applied_index),
            applied: meta.applied_index,
            revision: meta.revision,
            used_bytes: sizes.size_in_use(),
            file_bytes: sizes.size(),
            quota_bytes: self.quota_bytes.unwrap_or(0),
            disk_free_bytes: data_volume.free_bytes,
            disk_bytes: data_volume.size_bytes,
            disk_usage_bytes: space.usage_bytes(),
            log_disk_free_bytes: log_volume.free_bytes,
            log_disk_bytes: log_volume.size_bytes,
            disk_full: replica.disk_full,
            damaged: is_damaged,
            audit_failing: metrics.settings.audit.is_failing.load(Ordering::Relaxed) != 0,
            needs_snapshot: replica.needs_snapshot || self.missing_store.is_some(),
            transfer: *lock(&metrics.reports.transfer),
            certificates: first_expiries(metrics),
            leader_priority: self.leader_priority,
            connectivity: Some(lock(&metrics.reports.connectivity).clone()),
        })
    }
}

/// Returns the first expiry in each file, because a file of authorities may have hundreds.
fn first_expiries(metrics: &Metrics) -> Vec<(String, i64)> {
    let mut files = BTreeMap::new();
    for expiry in metrics.settings.tls.iter().flat_map(|side| side.expiries()) {
        let first = files.entry(expiry.file).or_insert(expiry.seconds);
        *first = expiry.seconds.min(*first);
    }
    files.into_iter().collect()
}
