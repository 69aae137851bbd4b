//! Reads what a restore has created.

use crate::store::Store;
use quoin_storage::snapshot::{SnapshotReader, SnapshotRecord};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Contents {
    /// The value, the lease and the mod revision of each key.
    pub keys: BTreeMap<String, (String, i64, i64)>,
    pub leases: BTreeMap<i64, i64>,
    /// The names of users and roles.
    pub users: BTreeSet<String>,
}

/// Restores the archive with these flags.
#[track_caller]
pub fn restored(store: &Store, flags: &str) -> Contents {
    let archive = store.archive;
    store.run(&format!("quoinctl archive restore {archive} --data-dir copy {flags}; quoinctl data save copy copy.db --compress=false; rm -r copy"));
    let mut reader =
        SnapshotReader::open(File::open(store.dir.path().join("copy.db")).unwrap()).unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut found = Contents::default();
    while let Some(record) = reader.next_record().unwrap() {
        match record {
            SnapshotRecord::Lease { id, record } => drop(found.leases.insert(id, record.ttl)),
            SnapshotRecord::Auth { name, .. } => drop(found.users.insert(text(&name[1..]))),
            SnapshotRecord::Event(event) if event.tombstone => {
                drop(found.keys.remove(&text(event.key)))
            }
            SnapshotRecord::Event(event) => {
                found.keys.insert(
                    text(event.key),
                    (text(event.value.stored()), event.lease, event.revision.main),
                );
            }
            SnapshotRecord::Alarm(_) => panic!("an alarm was restored"),
        }
    }
    found
}
