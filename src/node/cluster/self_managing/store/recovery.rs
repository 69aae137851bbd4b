//! Judges the operator's two remedies: forcing a new cluster, and keeping one of several histories.

use super::LocalStore;
use crate::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_etcd::Member;
use quoin_etcd::ids::HistoryId;
use std::collections::BTreeSet;

impl LocalStore {
    /// Returns whether this store's cluster can serve without `--force-new-cluster`. The flag may have come
    /// back with a rollback, and would then lose the writes that this member has missed.
    pub fn can_recover_unforced(&self, statuses: &PeerStatuses) -> bool {
        let mut live = statuses.live_views();
        live.any(|view| view.cluster == self.view.cluster)
            || !self.is_sole_voter() && self.has_quorum(statuses)
    }

    /// Returns a silent server whose answer could show that.
    pub fn awaited_before_force<'s>(&self, statuses: &'s PeerStatuses) -> Option<&'s Member> {
        let silent = statuses.answers.iter().find(|it| it.result.is_err())?;
        Some(&silent.asked).filter(|_| !self.is_sole_voter())
    }

    /// Returns the histories that end if the operator keeps this one, or why that is impossible.
    pub fn histories_besides(
        &self,
        kept: HistoryId,
        statuses: &PeerStatuses,
    ) -> Result<BTreeSet<HistoryId>, String> {
        let views = statuses.views().filter(|view| view.names(&self.server));
        let views = Vec::from_iter(views.chain([&self.view]));
        if views.iter().any(|view| view.ended.contains(&kept)) {
            return Err(format!(
                "history {kept} has ended; to go on with its data nevertheless, force a new cluster on \
                 one of its members"
            ));
        }
        let mut histories = BTreeSet::from_iter(views.iter().map(|view| view.history_key()));
        if !histories.remove(&kept) {
            return Err(format!(
                "no server that this one reaches has history {kept}"
            ));
        }
        Ok(histories)
    }
}
