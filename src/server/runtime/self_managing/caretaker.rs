//! Looks after a member that manages itself while it runs: notices when the cluster has gone on without it,
//! and deletes the old stores that the cluster no longer needs.

use super::premises::Premises;
use crate::data_dir::set_aside::{self, OldStore};
use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::peers::Links;
use quoin_data::data_dir::Identity;
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_node::cluster::self_managing::stored::StoredStep;
use quoin_state::audit::Event;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

/// The thread and its data.
pub struct Caretaker {
    pub premises: Premises,
    pub links: Arc<Links>,
    pub identity: Identity,
    pub audit: Option<Arc<AuditQueue>>,
}

impl Caretaker {
    /// Runs until the process has to begin again.
    pub fn run(self) {
        let Links { local, process, .. } = &*self.links;
        let (mut logged, mut kept) = (None, Vec::new());
        loop {
            let list = self.premises.list();
            if let Ok(list) = &list {
                local.desk.set_list(list.clone());
            }
            thread::sleep(local.limits.unit);
            if process.metrics.replica().leader == 0 && self.is_left_behind(local.desk.list()) {
                return process.events.send(LifecycleEvent::LeftBehind);
            }
            let reviewed = self
                .review_old_stores(&mut kept)
                .map_err(|error| error.to_string());
            let problem = list.err().or(reviewed.err());
            if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
                crate::log_warn!("{problem}");
            }
            logged = problem;
        }
    }

    fn is_left_behind(&self, list: Vec<Member>) -> bool {
        let local = &self.links.local;
        let stored =
            (self.premises).stored_member(&list, &self.identity, &local.cluster_file.get());
        let (step, _) = self.premises.judge(&stored, list, local.limits.patience);
        if step != StoredStep::Run {
            crate::log_warn!("this member has no leader, and the others have gone on without it");
        }
        step != StoredStep::Run
    }

    /// Deletes the old stores that may go. `kept` are those of which the log says that they stay.
    fn review_old_stores(&self, kept: &mut Vec<PathBuf>) -> Result<(), StartError> {
        let Links { local, process, .. } = &*self.links;
        let directories = &self.premises.directories;
        set_aside::finish_deleting(directories)?;
        let old_stores = set_aside::old_stores(directories)?;
        let count = &process.metrics.membership.old_stores;
        count.store(old_stores.len() as u64, Ordering::Relaxed);
        if old_stores.is_empty() || !self.has_caught_up() {
            return Ok(());
        }
        let view = local.view(0);
        for old in &old_stores {
            let path = old.path.display();
            let stored = (old.member.as_ref())
                .map(|(identity, file)| self.premises.stored_member(&[], identity, file));
            if stored.is_some_and(|stored| stored.is_superseded_by(&view)) {
                set_aside::delete(directories, old)?;
                crate::log_info!(
                    "deleted {path}, the data of a member that this cluster has removed"
                );
                self.record(old, "deleted");
            } else if !kept.contains(&old.path) {
                crate::log_warn!(
                    "{path} has data that this cluster may lack, from before a new founding, a restore or \
                     --force-new-cluster; delete it when you no longer need it (quoin explain 'A member \
                     keeps old data')"
                );
                self.record(old, "kept");
                kept.push(old.path.clone());
            }
        }
        Ok(())
    }

    fn has_caught_up(&self) -> bool {
        let Links { local, process, .. } = &*self.links;
        let (roster, counts) = (local.roster(), process.metrics.replica());
        let is_current = counts.leader != 0 && counts.applied_index >= counts.commit_index;
        let is_learner = roster.member(local.id).is_some_and(|own| own.is_learner);
        // The leader gives a member its vote only when it has caught up.
        roster.voters.contains(&local.id) || is_learner && is_current
    }

    fn record(&self, old: &OldStore, action: &str) {
        let Some(audit) = &self.audit else { return };
        let mut event = Event::new("old_store");
        let fields = &mut event.fields;
        fields
            .text("action", action)
            .text("path", &old.path.to_string_lossy());
        if let Some((identity, _)) = &old.member {
            fields
                .id("cluster", identity.cluster_id)
                .id("member", identity.member_id);
        }
        audit.push(event.into());
    }
}
