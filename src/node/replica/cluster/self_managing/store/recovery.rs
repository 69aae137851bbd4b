//! Judges the operator's two remedies: forcing a new cluster, and keeping one of several histories.

use super::LocalStore;
use crate::cluster::self_managing::peer_statuses::{PeerStatuses, StatusResponse};
use crate::peer::server_status::ClusterView;
use quoin_etcd::Member;
use quoin_etcd::ids::HistoryId;
use std::collections::BTreeSet;

impl LocalStore {
    /// Returns whether this store's cluster can serve without `--force-new-cluster`. The flag may have come
    /// back with a rollback, and would then lose the writes that this member has missed.
    pub fn can_recover_unforced(&self, statuses: &PeerStatuses) -> bool {
        let statuses = &*self.relevant(statuses);
        let may_elect = !self.is_sole_voter() && !self.has_moved(statuses);
        let mut live = statuses.live_views();
        live.any(|view| view.cluster == self.view.cluster) || may_elect && self.has_quorum(statuses)
    }

    /// Returns a server whose response may yet show that `--force-new-cluster` is unnecessary: it
    /// is silent, or was forced itself and has no leader yet. A sole voter waits for nobody.
    pub fn awaited_before_force(&self, statuses: &PeerStatuses) -> Option<Member> {
        let was_forced =
            |view: &ClusterView| view.cluster == self.view.cluster && !self.shares_history(view);
        let is_awaited = |response: &&StatusResponse| match &response.result {
            Ok(status) => status.view().is_some_and(was_forced),
            Err(_) => true,
        };
        let statuses = self.relevant(statuses);
        let awaited = statuses.responses.iter().find(is_awaited)?;
        (!self.is_sole_voter()).then(|| awaited.asked.clone())
    }

    /// Returns the histories that end if the operator keeps this one, or why that is impossible.
    pub fn histories_besides(
        &self,
        named: HistoryId,
        statuses: &PeerStatuses,
    ) -> Result<BTreeSet<HistoryId>, String> {
        let views = statuses.views().filter(|view| view.names(&self.server));
        let views = Vec::from_iter(views.chain([&self.view]));
        let kept = resolve_stand_in(named, &views);
        if views.iter().any(|view| view.ended.contains(&kept)) {
            return Err(format!(
                "history {kept} has ended; to use its data anyway, stop all servers, and \
                 force a new cluster on one of its members"
            ));
        }
        let mut histories = BTreeSet::from_iter(views.iter().map(|view| view.history_key()));
        if !histories.remove(&kept) {
            return Err(format!("no reachable server has history {kept}"));
        }
        histories.remove(&named);
        if histories.is_empty() {
            return Err(format!(
                "all reachable servers have history {kept}, so there is none to end"
            ));
        }
        Ok(histories)
    }

    /// Returns the histories that this server must not end, because they have users of their own. The user
    /// who is root here, or anyone if this store has no authentication, need not be root there.
    pub fn protected_histories(&self, statuses: &PeerStatuses) -> BTreeSet<HistoryId> {
        let protected = statuses.views().filter(|view| view.has_authentication);
        let mut histories = BTreeSet::from_iter(protected.map(ClusterView::history_key));
        histories.remove(&self.view.history_key());
        histories.retain(|history| !self.view.ended.contains(history));
        histories
    }
}

/// Returns the history that the operator means by `named`. Until a new cluster has chosen the id of
/// its history, it shows its cluster id instead, and the operator may have read that one. It then
/// stands for the history that the cluster has chosen since.
fn resolve_stand_in(named: HistoryId, views: &[&ClusterView]) -> HistoryId {
    let of_cluster = views.iter().filter(|view| view.stand_in() == named);
    let chosen = BTreeSet::from_iter(of_cluster.filter_map(|view| view.history));
    match chosen.first() {
        Some(history) if chosen.len() == 1 => *history,
        _ => named,
    }
}
