//! Deletes the stores that were set aside, if the cluster has all their data.

use super::store_review::StoreReview;
use crate::data_dir::set_aside::{self, OldStore};
use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::peers::Links;
use quoin_data::start_error::StartError;
use quoin_state::audit::Event;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub struct OldStores {
    audit: Option<Arc<AuditQueue>>,
    /// The old stores that were already reported as kept, so that each is reported only once.
    kept: Vec<PathBuf>,
}

impl OldStores {
    pub fn new(audit: Option<Arc<AuditQueue>>) -> OldStores {
        OldStores {
            audit,
            kept: Vec::new(),
        }
    }

    /// Deletes the old stores that may go, and reports the others once.
    pub fn review(&mut self, review: &StoreReview) -> Result<(), StartError> {
        let (links, directories) = (&review.links, &review.context.directories);
        set_aside::finish_deleting(directories)?;
        let old_stores = set_aside::old_stores(directories)?;
        let count = &links.process.metrics.membership.old_stores;
        count.store(old_stores.len() as u64, Ordering::Relaxed);
        if old_stores.is_empty() || !has_caught_up(links) {
            return Ok(());
        }
        let view = review.store().view;
        assert!(
            links.local.is_attached() && !view.is_fenced,
            "only a store that runs is a proof"
        );
        for old in &old_stores {
            let path = old.path.display();
            if old.is_blank || old.entries.as_ref().is_some_and(|it| it.are_in(&view)) {
                set_aside::delete(directories, &old.path)?;
                crate::log_info!("deleted {path}, because this cluster has all of its data");
                self.record(old, "deleted");
            } else if !self.kept.contains(&old.path) {
                crate::log_warn!(
                    "{path} has data that this cluster may lack; delete it when you no longer need it \
                     (quoin explain 'A member keeps old data')"
                );
                self.record(old, "kept");
                self.kept.push(old.path.clone());
            }
        }
        Ok(())
    }

    fn record(&self, old: &OldStore, action: &str) {
        let Some(audit) = &self.audit else { return };
        let mut event = Event::new("old_store");
        let fields = &mut event.fields;
        fields
            .text("action", action)
            .text("path", &old.path.to_string_lossy());
        if let Some(identity) = &old.identity {
            fields
                .id("cluster", identity.cluster_id)
                .id("member", identity.member_id);
        }
        audit.push(event.into());
    }
}

fn has_caught_up(links: &Links) -> bool {
    let Links { local, process, .. } = links;
    let roster = local.roster();
    let log = process.log_status();
    let is_current = log.leader.is_some() && log.applied_index >= log.whole_log.committed;
    let is_learner = roster.member(local.id).is_some_and(|own| own.is_learner);
    // A voter needs no further check, because the leader promotes a member only when it has caught
    // up. A learner must have a leader, and have applied all that it knows to be committed.
    roster.voters.contains(&local.id) || is_learner && is_current
}
