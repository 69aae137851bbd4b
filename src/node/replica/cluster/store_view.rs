//! Reads from a store what other servers need to judge it.

use crate::consensus::EntryId;
use crate::consensus::lineage::{Lineage, LogSummary};
use crate::peer::server_status::{ClusterView, Contents};
use quoin_etcd::Member;
use quoin_etcd::ids::{HistoryId, MemberId};
use quoin_node_base::roster::Roster;
use quoin_state::apply::{Failure, history_id, parent};
use quoin_state::auth::records::Record;
use quoin_state::auth::{AuthState, ROOT, Role, User};
use quoin_storage::mvcc::Meta;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::tree::{Reader, TreeRead};

impl ClusterView {
    /// Returns this view with what the newest root of the member `own` says. What the view already has stays
    /// true: its members are the known ones, and a store that is written stays so.
    pub fn with_store(&self, reader: &Reader, own: MemberId) -> Result<ClusterView, Failure> {
        let tree = reader.pin();
        let meta = Meta::decode(tree.user_data())?;
        let known: &[Member] = &self.roster.members;
        let mut view = ClusterView {
            roster: Roster::read(&tree, &meta.conf_state, own, known)?,
            log: Some(LogSummary {
                lineage: Lineage::read(&tree, meta.applied_index)?,
                last: EntryId {
                    index: meta.applied_index,
                    term: meta.applied_term,
                },
                committed: meta.applied_index,
            }),
            has_authentication: AuthState::decode(&meta.extra)?.is_enabled,
            ..self.clone()
        };
        // A member may have learnt of its removal from another one.
        if self.roster.removed.contains(&own) && !view.roster.removed.contains(&own) {
            view.roster.removed.push(own);
        }
        view.history = history_id(&tree)?.or(self.history);
        if is_written(&tree, &meta)? {
            view.contents = Contents::Written;
        }
        view.ended.extend(restored_from(&tree)?);
        Ok(view)
    }
}

/// Returns the history from whose archive the store was restored.
fn restored_from(tree: &impl TreeRead) -> Result<Option<HistoryId>, Failure> {
    let record = parent(tree)?;
    let id = record.as_ref().and_then(|record| record.first_chunk());
    Ok(id.and_then(|id| HistoryId::decode(u64::from_le_bytes(*id))))
}

/// Returns whether a store has more than what `quoinctl auth setup` gives every new cluster.
fn is_written(tree: &impl TreeRead, meta: &Meta) -> Result<bool, Failure> {
    let is_other = |name: &String| name != ROOT;
    Ok(meta.revision > 1
        || parent(tree)?.is_some()
        || state::count(tree, StateKind::LEASE, b"")? > 0
        || User::names(tree)?.iter().any(is_other)
        || Role::names(tree)?.iter().any(is_other))
}
