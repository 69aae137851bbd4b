//! This server's store, as it describes it to others.

use quoin_etcd::ids::{ClusterId, HistoryId, MemberId};
use quoin_node_base::roster::Roster;
use quoin_replica::cluster::cluster_file::ClusterFile;
use quoin_replica::peer::server_status::{ClusterView, Contents};
use quoin_storage::tree::Reader;
use quoin_transport::sync::lock;
use std::sync::Mutex;

#[derive(Default)]
pub struct OwnStore {
    /// `None` if the server runs on a placeholder store.
    pub reader: Option<Mutex<Reader>>,
    /// What the store contained when the process started. [`OwnStore::view`] updates this from the
    /// tree, which may have been written since.
    pub contents: Contents,
    /// Whether it is fenced, or has lost its log.
    pub is_fenced: bool,
    /// The id of the history of a server that has always run alone, and so has not stored one.
    pub lone_history: Option<HistoryId>,
}

impl OwnStore {
    /// Returns the view of the member `own`, without what only the server knows. The cluster file stands in for
    /// a store that is missing or damaged, or that has yet to apply its forced recovery.
    pub fn view(&self, cluster: ClusterId, own: MemberId, file: ClusterFile) -> ClusterView {
        let known = ClusterView {
            cluster,
            history: file.history_id.or(self.lone_history),
            roster: Roster {
                members: file.members,
                removed: file.removed,
                ..Roster::default()
            },
            contents: self.contents,
            is_fenced: self.is_fenced,
            ..ClusterView::default()
        };
        let Some(reader) = &self.reader else {
            return known;
        };
        let is_current = |view: &ClusterView| {
            let applied = view.log.as_ref().map_or(0, |log| log.committed);
            applied >= file.forced_at
        };
        let read = known.with_store(&lock(reader), own).ok();
        read.filter(is_current).unwrap_or(ClusterView {
            contents: Contents::Written,
            ..known
        })
    }
}
