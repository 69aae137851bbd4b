//! Asks the other servers about this one's store, and keeps the records that follow from their answers.

use super::context::Context;
use crate::data_dir::{ended_histories, fence, set_aside};
use crate::runtime::network::history_choice::HistoryChoice;
use crate::runtime::peers::Links;
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_etcd::ids::HistoryId;
use quoin_replica::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_replica::cluster::self_managing::store::LocalStore;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

pub struct StoreReview {
    pub context: Context,
    pub links: Arc<Links>,
    choices: Receiver<HistoryChoice>,
}

impl StoreReview {
    /// Prepares the answers of this server.
    pub fn new(
        context: Context,
        links: Arc<Links>,
        choices: Receiver<HistoryChoice>,
    ) -> Result<StoreReview, StartError> {
        let ended = ended_histories::read(&*context.disk)?;
        links.local.responder.publish(|own| own.ended = ended);
        // An error is ignored, because a member that has data must start even if its list cannot be
        // read.
        let _ = context.publish_list(&links.local);
        Ok(StoreReview {
            context,
            links,
            choices,
        })
    }

    /// Returns the store as it is now.
    pub fn store(&self) -> LocalStore {
        let store = self.links.own_store();
        self.links
            .process
            .metrics
            .membership
            .set_history(store.view.history_key());
        store
    }

    /// Returns the operator's next choice, if there is one.
    pub fn take_choice(&self) -> Option<HistoryChoice> {
        self.choices.try_recv().ok()
    }

    /// Asks the others. With `until_confirmed`, it is enough that the store's own cluster confirms it.
    pub fn ask(&self, until_confirmed: bool) -> PeerStatuses {
        let store = self.store();
        let unlisted = store.unlisted_peers(self.links.local.responder.recent_peers.recent());
        let round = PeerStatuses::new(&store.server, store.view.list.clone(), unlisted);
        let enough = |statuses: &PeerStatuses| until_confirmed && store.is_confirmed(statuses);
        self.context
            .status_client
            .ask_all(round, &store.question(), enough)
    }

    /// Records where the members run, the ended histories that the others report, and the operator's choice if
    /// there is one. Returns the store after that, which is newer than all answers.
    pub fn learn(&self, statuses: &PeerStatuses, choice: Option<HistoryChoice>) -> LocalStore {
        let store = self.store();
        let found = store.members_found_elsewhere(statuses);
        self.links.local.set_found_elsewhere(found);
        // An error is ignored: the others report these histories with every status, so a later
        // round records them.
        let _ = self.end(store.newly_ended(statuses));
        if let Some(choice) = choice {
            let result = self.keep(choice.kept, statuses);
            choice.answer(result);
        }
        self.store()
    }

    /// Ends all other histories that this server may end. Fails if one remains.
    fn keep(&self, kept: HistoryId, statuses: &PeerStatuses) -> Result<(), String> {
        let store = self.store();
        let others = store.histories_besides(kept, statuses)?;
        let protected = store.protected_histories(statuses);
        self.end(&others - &protected)
            .map_err(|error| error.to_string())?;
        match others.intersection(&protected).next() {
            Some(history) => Err(format!(
                "history {history} has authentication enabled, so only its own root can end it, through \
                 one of its servers"
            )),
            None => Ok(()),
        }
    }

    fn end(&self, histories: BTreeSet<HistoryId>) -> Result<(), StartError> {
        if histories.is_empty() {
            return Ok(());
        }
        let ended = ended_histories::add(&*self.context.disk, histories.iter().copied())?;
        self.links.local.responder.publish(|own| own.ended = ended);
        for history in histories {
            crate::log_info!("history {history} has ended");
        }
        Ok(())
    }

    /// Fences the store, because of the log of the server with this name.
    pub fn fence(&self, name: &str) -> Result<(), StartError> {
        fence::set(&*self.context.disk)?;
        crate::log_error!("{}", fence_reason(name));
        Ok(())
    }

    /// Begins to set the store aside. The next process completes that, because this one has it open.
    pub fn begin_to_set_aside(&self, store: &LocalStore) -> Result<(), StartError> {
        set_aside::begin(&self.context.directories, store.entries_to_keep().as_ref())
    }

    /// Returns whether a listed server is this one, or a member to which it is connected.
    pub fn is_known(&self, listed: &Member) -> bool {
        listed.name == self.context.config.name || self.links.is_connected_to(listed)
    }
}

/// Says why the log of the server with this name fences this member.
pub fn fence_reason(name: &str) -> String {
    format!(
        "{name} has committed entries that this member should have, and lacks: a data directory was \
         replaced by an older copy (quoin explain 'A member has lost its data')"
    )
}
