//! Looks after a member that manages itself while it runs: notices when its store must no longer serve, or
//! runs on another server than its own.

use super::old_stores::OldStores;
use super::store_review::StoreReview;
use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::channels::messages::LifecycleEvent;
use quoin_data::start_error::StartError;
use quoin_node_base::messages::FrontMessage;
use quoin_replica::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_replica::cluster::self_managing::store::{LocalStore, Repair, StoreStep};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

/// The thread and its data.
pub struct MemberMonitor {
    review: StoreReview,
    old_stores: OldStores,
    /// The problems of the current round. One is logged only if the previous round did not have it.
    problems: Vec<String>,
    /// The number of messages from diverged logs before the last round.
    diverged_messages: u64,
}

impl MemberMonitor {
    pub fn new(review: StoreReview, audit: Option<Arc<AuditQueue>>) -> MemberMonitor {
        MemberMonitor {
            review,
            old_stores: OldStores::new(audit),
            problems: Vec::new(),
            diverged_messages: 0,
        }
    }

    /// Runs until the process has to begin again.
    pub fn run(mut self) {
        let links = Arc::clone(&self.review.links);
        loop {
            thread::sleep(links.local.limits.unit);
            let logged = std::mem::take(&mut self.problems);
            let listed = self.review.context.publish_list(&links.local);
            self.problems.extend(listed.err());
            match self.review_others() {
                Ok(Break(())) => return links.process.events.send(LifecycleEvent::LeftBehind),
                Ok(Continue(())) => {}
                Err(error) => self.problems.push(error.to_string()),
            }
            let reviewed = self.old_stores.review(&self.review);
            self.problems
                .extend(reviewed.err().map(|error| error.to_string()));
            for problem in self.problems.iter().filter(|it| !logged.contains(it)) {
                crate::log_warn!("{problem}");
            }
        }
    }

    /// Returns whether this member has a leader, and is connected to every listed server and, as a
    /// sole voter, to every server that has recently asked it. If not, the others are asked. A
    /// leader alone is not enough: this history may have ended while the servers of its successor
    /// were out of reach.
    fn is_healthy(&self) -> bool {
        let local = &self.review.links.local;
        let store = self.review.store();
        let recent_peers = store.unlisted_askers(local.responder.recent_peers.recent());
        let mut servers = store.view.list.iter().chain(&recent_peers);
        store.view.leader.is_some() && servers.all(|server| self.review.is_known(server))
    }

    /// Asks the others if there is a reason. Breaks if this member must not go on.
    fn review_others(&mut self) -> Result<ControlFlow<()>, StartError> {
        let choice = self.review.take_choice();
        let diverged = self.review.links.process.log_status().diverged_messages;
        let has_diverged = std::mem::replace(&mut self.diverged_messages, diverged) < diverged;
        if choice.is_none() && !has_diverged && self.is_healthy() {
            self.report(&self.review.store(), &PeerStatuses::default());
            return Ok(Continue(()));
        }
        let statuses = self.review.ask(false);
        let store = self.review.learn(&statuses, choice);
        match store.next_step(&statuses) {
            StoreStep::Run => {}
            StoreStep::Fence(name) => {
                // The process restarts even if the fence cannot be recorded. The next one opens the
                // store detached, and comes to the same verdict before it votes.
                if let Err(error) = self.review.fence(&name) {
                    crate::log_error!("{error}");
                }
                return Ok(Break(()));
            }
            // An attached store still changes, so these steps are not taken here. The process
            // restarts, and the next one decides again with the store detached.
            StoreStep::Wait(_) | StoreStep::SetAside(_) | StoreStep::Discard => {
                crate::log_warn!("the other servers have continued without this member");
                return Ok(Break(()));
            }
        }
        self.report(&store, &statuses);
        match store.repair(&statuses) {
            Some(Repair::Request(request)) => {
                let waiter = None;
                let change = FrontMessage::ChangeMembers { waiter, request };
                self.review.links.process.pass_on(change);
            }
            Some(Repair::SetAside) => {
                self.review.begin_to_set_aside(&store)?;
                crate::log_warn!(
                    "the volumes of members were swapped; to repair that, this server sets the store of \
                     member {:x} aside, and joins as a new member",
                    store.server.id
                );
                return Ok(Break(()));
            }
            None => {}
        }
        Ok(Continue(()))
    }

    /// Reports what is wrong although this member goes on.
    fn report(&mut self, store: &LocalStore, statuses: &PeerStatuses) {
        let metrics = &self.review.links.process.metrics.membership;
        let rival = store.serving_rival(statuses);
        metrics.has_rival.store(rival.is_some(), Ordering::Relaxed);
        self.problems.extend(rival.map(|rival| {
            format!(
                "{} is in the member list, but serves other data as a separate cluster: split brain \
                 (quoin explain 'A member waits')",
                rival.label()
            )
        }));
        let owner = store.owner(statuses);
        metrics
            .is_misplaced
            .store(owner.is_some(), Ordering::Relaxed);
        self.problems.extend(owner.map(|owner| {
            format!(
                "this server has the volume of {}, so volumes were swapped or moved; the member \
                 keeps its vote, and the cluster repairs that when all listed servers respond",
                owner.asked.label()
            )
        }));
    }
}
