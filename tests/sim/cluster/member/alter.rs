//! Gives a member's store wrong contents that no checksum shows.

use super::Member;
use crate::node::TREE;
use quoin_storage::mvcc::lease::{self, LeaseRecord};
use quoin_storage::mvcc::{self, Meta, Revision, View};
use quoin_storage::tree::{self, TreeId, TreeRead, TreeWrite};
use std::sync::Arc;

impl Member {
    /// Ends the process, and changes its store. All checksums match, as if a bug had written wrong
    /// data.
    fn alter(&mut self, change: impl FnOnce(&mut tree::Txn<'_>, &mut Meta)) {
        self.end_process(false, 0);
        self.is_altered = true;
        let disk = Arc::new(self.disk.clone());
        let (mut writer, _shared) = tree::open(disk, TREE, self.settings().tree).expect("a tree");
        let mut meta = Meta::decode(writer.user_data()).expect("a meta record");
        let mut txn = writer.begin();
        change(&mut txn, &mut meta);
        txn.commit(&meta.encode());
        assert!(writer.checkpoint_now().expect("the disk works"));
    }

    /// Restarts the member with a wrong compacted revision.
    pub fn alter_compacted(&mut self) {
        self.alter(|_, meta| {
            let newest = meta.revision;
            mvcc::compact(meta, newest).expect("it is not compacted");
        });
    }

    /// Restarts the member with a lease that the others do not have.
    pub fn alter_leases(&mut self) {
        self.alter(|txn, meta| {
            let record = LeaseRecord {
                ttl: 60,
                remaining: 0,
                granted_at: 1,
            };
            lease::grant(txn, meta, -1, &record).expect("there is space");
        });
    }

    /// Restarts the member with another newest value.
    pub fn alter_value(&mut self) {
        self.alter(|txn, meta| {
            let first = Revision::first(meta.compacted.max(1));
            let mut newest = None;
            let read = View::new(&*txn, meta.horizon()).events(first, &mut |event| {
                newest = (!event.tombstone).then_some(event.revision).or(newest);
                Ok(true)
            });
            read.expect("events are readable");
            let at = newest.expect("a checkpoint contains a value");
            let key = [&at.main.to_be_bytes()[..], &at.sub.to_be_bytes()].concat();
            let event = txn.get(TreeId::Revision, &key).expect("it is readable");
            let mut event = event.expect("it was found").to_vec();
            *event.last_mut().expect("an event ends with its value") ^= 1;
            let changed = txn.insert(TreeId::Revision, &key, &[&event], true);
            changed.expect("there is space");
        });
    }
}
