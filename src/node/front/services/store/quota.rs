//! The storage quota.
//!
//! Each member measures its own store, and refuses writes that would exceed the quota before they
//! reach the log. As in etcd, such a write first raises the `NOSPACE` alarm, if it is not raised
//! already, and is then refused. From then on all members refuse writes that add data, until an
//! operator clears the alarm.
//!
//! While compacted history waits for the purge, such a write is refused without an alarm, for a bounded time.
//! Otherwise a client that retries would raise the alarm again between an operator's compaction and the end of
//! its purge. The replica learns of such refusals, so that no slow reader keeps that purge waiting.

use crate::config::FrontConfig;
use crate::waiting::pending::Pending;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{AlarmAction, AlarmKind, AlarmRequest, Request};
use quoin_state::apply::{ClaimedKeys, Envelope, is_raised, validate};
use quoin_storage::mvcc::{Meta, Purger};
use quoin_storage::tree::{Reader, Snapshot};

/// The cost of a write against the quota in addition to its bytes, as in etcd.
const QUOTA_COST_PER_WRITE: u64 = 256;
/// At the quota, the alarm waits this long for a purge that may free space.
const ALARM_PURGE_WAIT_MS: u64 = 300_000;

const ALARM_PURGE_WAIT_NS: u64 = ALARM_PURGE_WAIT_MS * 1_000_000;

/// What the quota means for a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum QuotaVerdict {
    /// The write may be proposed.
    Fits,
    /// The alarm is proposed in its place. The write is refused when the alarm has been raised.
    RaiseAlarm,
    /// The write is refused at once.
    Refuse,
}

/// The quota, and a front's estimate of the size of the store.
#[derive(Debug)]
pub struct Quota {
    /// The size above which writes that add data are refused.
    limit: Option<u64>,
    member_id: u64,
    /// The size of the store when it was last measured, plus all writes proposed since.
    store_bytes: u64,
    /// Whether the alarm was raised at the last measurement. It also counts as raised if the store
    /// cannot be read; the reads will report the damage.
    raised: bool,
    /// Since when writes are refused without an alarm, because the purge may free their space.
    waits_since_ns: Option<u64>,
    /// Whether the replica has yet to learn of such a refusal.
    needs_purge: bool,
}

/// Returns whether the store is about to become smaller. Reads report its damage, if it has any.
fn is_being_purged(tree: &Snapshot<'_>) -> bool {
    match (Purger::open(tree), Meta::decode(tree.user_data())) {
        (Ok(purger), Ok(meta)) => purger.is_pending(&meta),
        _ => false,
    }
}

impl Quota {
    pub fn new(config: &FrontConfig) -> Quota {
        Quota {
            limit: config.quota_bytes,
            member_id: config.member_id,
            store_bytes: 0,
            raised: false,
            waits_since_ns: None,
            needs_purge: false,
        }
    }

    /// Measures the store.
    pub fn measure_store(&mut self, reader: &Reader) {
        if self.limit.is_some() {
            self.measure(&reader.pin());
        }
    }

    fn measure(&mut self, tree: &Snapshot<'_>) {
        let Ok(meta) = Meta::decode(tree.user_data()) else {
            self.raised = true;
            return;
        };
        self.store_bytes = meta.live_bytes;
        self.raised = is_raised(&meta, AlarmKind::NoSpace);
    }

    /// Checks whether a request of this length fits in the quota, and counts it if it adds data.
    pub fn charge(
        &mut self,
        request: &Request<'_>,
        bytes: usize,
        reader: &Reader,
        now_ns: u64,
    ) -> QuotaVerdict {
        if !validate::adds_data(request) {
            return QuotaVerdict::Fits;
        }
        let Some(limit) = self.limit else {
            return QuotaVerdict::Fits;
        };
        // A claim does not contain its marks, so each one that it may put counts like a write.
        let marks = ClaimedKeys::marked_by(request);
        let writes = 1 + marks.count as u64;
        let cost = (bytes + marks.bytes) as u64 + writes * QUOTA_COST_PER_WRITE;
        if self.store_bytes + cost > limit {
            // A compaction may have freed space since the last measurement. The size and the state of the purge
            // must come from one root: a purge that ends between two would look like a store that stays full.
            let tree = reader.pin();
            self.measure(&tree);
            if self.store_bytes + cost > limit {
                return if self.raised || self.waits_for_purge(&tree, now_ns) {
                    QuotaVerdict::Refuse
                } else {
                    QuotaVerdict::RaiseAlarm
                };
            }
        }
        self.store_bytes += cost;
        self.waits_since_ns = None;
        QuotaVerdict::Fits
    }

    /// Returns whether the alarm is put off because a purge may free the space. The wait is limited to
    /// [`ALARM_PURGE_WAIT_NS`], because a purge that is stuck would otherwise have writes refused for ever without an
    /// alarm.
    fn waits_for_purge(&mut self, tree: &Snapshot<'_>, now_ns: u64) -> bool {
        let since_ns = *self.waits_since_ns.get_or_insert(now_ns);
        let has_time = now_ns < since_ns + ALARM_PURGE_WAIT_NS;
        let waits = has_time && is_being_purged(tree);
        if waits {
            self.needs_purge = true;
        } else {
            // The alarm is raised now, which ends this wait. After the operator has disarmed the alarm, the next purge
            // thus gets the whole time again.
            self.waits_since_ns = None;
        }
        waits
    }

    /// Returns whether a write was refused since the last call, for whose space the purge is needed.
    pub fn take_purge_request(&mut self) -> bool {
        std::mem::take(&mut self.needs_purge)
    }

    /// Proposes to raise the alarm, in place of the write with this waiter and envelope.
    pub fn raise_alarm(&self, pending: &mut Pending, waiter: WaiterId, envelope: &Envelope<'_>) {
        let request = Request::Alarm(AlarmRequest {
            action: AlarmAction::Activate,
            member_id: self.member_id,
            alarm: Some(AlarmKind::NoSpace),
        });
        // The alarm is proposed without the write's session tag. Otherwise the session would keep the result of the
        // alarm as that of the write.
        pending.queue_write(waiter, &envelope.with_tag(None), &request, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_protocol::api::PutRequest;
    use quoin_storage::disk::sim::SimDisk;
    use quoin_storage::tree::{self, TreeOptions};
    use std::sync::Arc;

    #[test]
    fn the_end_of_a_purge_raises_no_alarm() {
        const LIMIT: u64 = 1 << 20;
        let disk = Arc::new(SimDisk::new(1));
        let (mut writer, shared) = tree::open(disk, "tree", TreeOptions::default()).unwrap();
        let purged = Meta::default();
        let mut full = purged.clone();
        (full.revision, full.compacted, full.live_bytes) = (9, 9, LIMIT);
        assert!(full.purge_pending() && !purged.purge_pending());
        let roots = [full.encode(), purged.encode()];
        assert_eq!(Meta::decode(&roots[0]).unwrap().live_bytes, LIMIT);
        let front = std::thread::spawn(move || {
            let reader = shared.reader().unwrap();
            let put = Request::Put(PutRequest::new(b"key", b""));
            for _ in 0..1_000_000 {
                let mut quota = Quota {
                    limit: Some(LIMIT),
                    member_id: 1,
                    store_bytes: LIMIT,
                    raised: false,
                    waits_since_ns: None,
                    needs_purge: false,
                };
                assert_ne!(quota.charge(&put, 1, &reader, 0), QuotaVerdict::RaiseAlarm);
            }
        });
        for root in roots.iter().cycle().take_while(|_| !front.is_finished()) {
            writer.begin().commit(root);
        }
        front.join().unwrap();
    }
}
