//! What a data directory holds.

use quoin_etcd::Member;
use quoin_etcd::ids::{ClusterId, DirectoryId, HistoryId, MemberId};
use quoin_replica::cluster::self_managing::old_store::KeptEntries;
use quoin_storage::disk::sim::SimDisk;

/// A store, with what its identity and its cluster file say.
#[derive(Clone)]
pub struct Store {
    pub disk: SimDisk,
    pub cluster: ClusterId,
    pub member: MemberId,
    pub directory: DirectoryId,
    /// The ids of the initial members; empty if this one has joined later.
    pub initial_members: Vec<MemberId>,
    /// The members and the removed ones, as last seen.
    pub known: Vec<Member>,
    pub removed: Vec<MemberId>,
    pub history: Option<HistoryId>,
    pub has_had_others: bool,
    /// Whether it has yet to receive its first snapshot.
    pub is_blank: bool,
    pub is_fenced: bool,
}

/// A store that was set aside.
#[derive(Clone)]
pub struct OldStore {
    /// Its keys, in the order of their revisions.
    pub keys: Vec<u32>,
    pub is_blank: bool,
    pub entries: Option<KeptEntries>,
}

#[derive(Clone, Default)]
pub struct Volume {
    pub store: Option<Store>,
    /// Without a store: the directory and the initial members to which its server has agreed.
    pub agreement: Option<(DirectoryId, Vec<Member>)>,
    pub ended: Vec<HistoryId>,
    pub old: Vec<OldStore>,
}

impl Store {
    /// Returns the store of a member that a running cluster has added.
    pub fn joining(
        cluster: ClusterId,
        member: MemberId,
        directory: DirectoryId,
        known: Vec<Member>,
    ) -> Store {
        Store {
            disk: SimDisk::new(directory.get().into()),
            cluster,
            member,
            directory,
            initial_members: Vec::new(),
            has_had_others: known.len() > 1,
            known,
            removed: Vec::new(),
            history: None,
            is_blank: true,
            is_fenced: false,
        }
    }

    /// Returns the member with this id, as last seen.
    pub fn knows(&self, id: MemberId) -> Option<&Member> {
        self.known.iter().find(|member| member.id == id)
    }

    /// Returns the id that this member gives a history which has none.
    pub fn first_history(&self) -> HistoryId {
        HistoryId::from_random(self.directory.get().into())
    }
}

impl Volume {
    /// Returns a copy, which later writes do not change.
    pub fn snapshot(&self) -> Volume {
        let mut copy = self.clone();
        if let Some(store) = &mut copy.store {
            store.disk = store.disk.kill();
        }
        copy
    }
}
