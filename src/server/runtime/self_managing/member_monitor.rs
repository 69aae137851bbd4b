//! Looks after a member that manages itself while it runs: notices when the cluster has gone on without it,
//! and deletes the old stores that the cluster no longer needs.

use super::context::{Context, known_of};
use crate::data_dir::set_aside::{self, OldStore};
use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::peers::Links;
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_node::cluster::self_managing::peer_statuses::Answer;
use quoin_node::cluster::self_managing::stored::StoredStep;
use quoin_state::audit::Event;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

/// The thread and its data.
pub struct MemberMonitor {
    pub context: Context,
    pub links: Arc<Links>,
    pub audit: Option<Arc<AuditQueue>>,
}

/// What asking the other servers has shown.
enum Finding {
    Nothing,
    /// The listed server with this name serves another history, and this member goes on.
    Rival(String),
    /// This member must not go on.
    LeftBehind,
}

impl MemberMonitor {
    /// Runs until the process has to begin again.
    pub fn run(self) {
        let Links { local, process, .. } = &*self.links;
        let (mut logged, mut kept) = (Vec::new(), Vec::new());
        loop {
            let mut problems = Vec::new();
            match self.context.list() {
                Ok(list) => local.responder.set_list(list),
                Err(problem) => problems.push(problem),
            }
            thread::sleep(local.limits.unit);
            match self.review_others() {
                Ok(Finding::LeftBehind) => return process.events.send(LifecycleEvent::LeftBehind),
                Ok(Finding::Rival(name)) => problems.push(format!(
                    "{name} is in the list of members, but serves other data, as a cluster of its own \
                     (quoin explain 'A member waits')"
                )),
                Ok(Finding::Nothing) => {}
                Err(error) => problems.push(error.to_string()),
            }
            problems.extend(
                self.review_old_stores(&mut kept)
                    .err()
                    .map(|error| error.to_string()),
            );
            for problem in problems.iter().filter(|problem| !logged.contains(*problem)) {
                crate::log_warn!("{problem}");
            }
            logged = problems;
        }
    }

    /// Asks the others, unless this member has a leader and is connected to all of them. Even a cluster with
    /// a leader may be one that `--force-new-cluster` has ended while its survivor was out of reach.
    fn review_others(&self) -> Result<Finding, StartError> {
        let Links { local, process, .. } = &*self.links;
        let (list, has_rival) = (
            local.responder.list(),
            &process.metrics.membership.has_rival,
        );
        let has_leader = || process.metrics.replica().leader != 0;
        let is_known = |listed: &Member| {
            listed.name == self.context.config.name || self.links.is_connected_to(listed)
        };
        if has_leader() && list.iter().all(is_known) {
            has_rival.store(false, Ordering::Relaxed);
            return Ok(Finding::Nothing);
        }
        let Some((identity, cluster_file)) = self.context.read_store()? else {
            return Ok(Finding::Nothing);
        };
        let stored = self.context.stored_member(&list, &identity, &cluster_file);
        let mut statuses = self.context.ask_about(&stored, list, false);
        let rival = stored.serving_rival(&statuses).map(Member::label);
        has_rival.store(rival.is_some(), Ordering::Relaxed);
        // With a leader, this member confirms itself.
        let own = local.status(local.view(process.metrics.replica().leader));
        statuses.answers.extend(has_leader().then(|| Answer {
            asked: own.server.clone(),
            result: Ok(own),
        }));
        if stored.next_step(&statuses) != StoredStep::Run {
            crate::log_warn!("the other servers have gone on without this member");
            return Ok(Finding::LeftBehind);
        }
        Ok(rival.map_or(Finding::Nothing, Finding::Rival))
    }

    /// Deletes the old stores that may go. `kept` are those of which the log says that they stay.
    fn review_old_stores(&self, kept: &mut Vec<PathBuf>) -> Result<(), StartError> {
        let Links { local, process, .. } = &*self.links;
        let directories = &self.context.directories;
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
            let stored = old
                .member
                .as_ref()
                .map(|(identity, file)| known_of(Member::default(), identity, file));
            if stored.is_some_and(|stored| stored.is_needless_for(&view)) {
                set_aside::delete(directories, old)?;
                crate::log_info!(
                    "deleted {path}, the data of a member that this cluster has removed"
                );
                self.record(old, "deleted");
            } else if !kept.contains(&old.path) {
                crate::log_warn!(
                    "{path} has data that this cluster may lack, from before a new founding, a restore or \
                     --force-new-cluster; delete it when you no longer need it \
                     (quoin explain 'A member keeps old data')"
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
