//! What a server does by itself besides serving, depending on what its start has found.

use super::bootstrap::Bootstrap;
use super::context::Context;
use super::detached::{DetachedStore, StoreAtStart};
use super::member_monitor::MemberMonitor;
use super::rounds;
use super::static_monitor::StaticMonitor;
use super::store_review::StoreReview;
use super::volume_fault::VolumeFault;
use crate::data_dir::log_directory::Directories;
use crate::data_dir::reservation::Reservation;
use crate::data_dir::set_aside;
use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::network::history_choice::HistoryChoice;
use crate::runtime::peers::{Links, StatusClient};
use quoin_data::start_error::StartError;
use quoin_replica::cluster::self_managing::wait::Wait;
use quoin_storage::disk::Disk;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, SyncSender};

/// The choices of the operator that may wait for the next round.
const CHOICES_MAX: usize = 4;

pub enum Plan {
    /// It manages itself, and has no store.
    Bootstrap(Context),
    /// It manages itself, and has opened its store detached.
    Review(Context, StoreAtStart),
    /// It manages itself, and cannot write to its empty volume. Its placeholder is in this directory.
    Fault(VolumeFault, PathBuf),
    /// It does not manage itself, and its store is fenced.
    Fenced,
    /// It does not manage itself, and takes part in its cluster.
    Static(StatusClient),
}

/// Returns whether a server that manages itself has a store to open. If it has one, its reservation
/// is no longer needed, and is deleted. A store that is being set aside does not count.
pub fn has_usable_store(directories: &Directories, disk: &dyn Disk) -> Result<bool, StartError> {
    if set_aside::is_unfinished(directories)? {
        return Ok(false);
    }
    if directories.data.identity(disk)?.is_some() {
        return Reservation::discard(disk).map(|()| true);
    }
    // The server will wait, and create files in the data directory meanwhile. The marker identifies
    // that directory as quoin's; without it, these files would be mistaken for etcd's.
    directories.data.mark().map(|()| false)
}

impl Plan {
    /// Starts the thread, if one is needed. Returns its queue, if it takes the operator's choice of a history.
    pub fn start(
        self,
        links: Arc<Links>,
        audit: Option<Arc<AuditQueue>>,
    ) -> Result<Option<SyncSender<HistoryChoice>>, StartError> {
        let mut choice_queue = None;
        let process = Arc::clone(&links.process);
        let run: Box<dyn FnOnce() + Send> = match self {
            Plan::Fenced => {
                let wait = Wait::Replacement(links.local.id);
                crate::log_error!("{wait} (quoin explain 'A member has lost its data')");
                rounds::show(&process, &wait);
                process.events.send(LifecycleEvent::Waiting);
                return Ok(None);
            }
            Plan::Static(status_client) => {
                let monitor = StaticMonitor::new(links, status_client);
                start_thread("quoin-reconcile", ThreadRole::Background, || monitor.run())?;
                return Ok(None);
            }
            Plan::Fault(fault, temporary) => {
                Box::new(move || fault.run(&links.process, &temporary))
            }
            Plan::Bootstrap(context) => Box::new(move || Bootstrap::new(context, links).run()),
            Plan::Review(context, start) => {
                let (sender, choices) = mpsc::sync_channel(CHOICES_MAX);
                choice_queue = Some(sender);
                let review = StoreReview::new(context, links, choices)?;
                Box::new(move || {
                    if DetachedStore::new(&review, start).run_until_attached() {
                        MemberMonitor::new(review, audit).run();
                    }
                })
            }
        };
        let metrics = &process.metrics.membership;
        metrics.manages_itself.store(true, Ordering::Relaxed);
        rounds::show(&process, &Wait::Starting);
        start_thread("quoin-reconcile", ThreadRole::Background, run)?;
        Ok(choice_queue)
    }
}
