//! Decides at the start whether a server that manages itself runs its store, or waits.

use super::bootstrap::Bootstrap;
use super::context::Context;
use super::member_monitor::MemberMonitor;
use crate::data_dir::reservation::Reservation;
use crate::data_dir::set_aside;
use crate::data_dir::stored_cluster_file::StoredClusterFile;
use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::peers::{Links, TimeLimits};
use quoin_data::data_dir::Identity;
use quoin_data::start_error::StartError;
use quoin_node::cluster::cluster_file::ClusterFile;
use quoin_node::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_node::cluster::self_managing::stored::StoredStep;
use quoin_node::peer::server_status::ClusterView;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

/// See the module.
pub struct Plan {
    context: Context,
    runs_store: bool,
}

impl Plan {
    /// Reads the data directory, and asks the others if it has a store.
    pub fn make(context: Context) -> Result<Plan, StartError> {
        let runs_store = match context.read_store()? {
            _ if set_aside::is_unfinished(&context.directories)? => false,
            Some((identity, cluster_file)) => {
                Reservation::discard(&*context.disk)?;
                may_run(&context, &identity, &cluster_file)?
            }
            None => {
                // Without the marker, the files of a server that waits would pass for those of etcd.
                context.directories.data.mark()?;
                if context.config.forces_new_cluster {
                    crate::log_warn!(
                        "no new cluster is forced, because this server has no store; choose a member \
                         that has one, as 'quoinctl recover' does"
                    );
                }
                false
            }
        };
        Ok(Plan {
            context,
            runs_store,
        })
    }

    /// Returns whether the server must not open its store.
    pub fn waits(&self) -> bool {
        !self.runs_store
    }

    /// Starts the thread.
    pub fn start(
        self,
        links: Arc<Links>,
        audit: Option<Arc<AuditQueue>>,
    ) -> Result<(), StartError> {
        let Plan {
            context,
            runs_store,
        } = self;
        let metrics = &links.process.metrics.membership;
        metrics.manages_itself.store(true, Ordering::Relaxed);
        let cores = links.process.background_cores.clone();
        if !runs_store {
            let room = Bootstrap::new(context, links);
            return start_thread("quoin-reconcile", &cores, move || room.run());
        }
        let monitor = MemberMonitor {
            context,
            links,
            audit,
        };
        start_thread("quoin-reconcile", &cores, move || monitor.run())
    }
}

/// Asks before the store takes part in anything. Otherwise the members that `--force-new-cluster` or a restore
/// has left behind could elect a leader, and serve their old data.
fn may_run(
    context: &Context,
    identity: &Identity,
    cluster_file: &ClusterFile,
) -> Result<bool, StartError> {
    if cluster_file.is_forcing {
        return Ok(true);
    }
    // A member with data starts even without a list.
    let list = context.list().unwrap_or_default();
    let stored = context.stored_member(&list, identity, cluster_file);
    let ask = || context.ask_about(&stored, list.clone(), true);
    if context.config.forces_new_cluster && !cluster_file.was_forced {
        let unit = TimeLimits::of(&context.config).unit;
        if !finds_leader(identity.cluster_id, unit, ask) {
            return Ok(true);
        }
        refuse_to_force(context, identity)?;
    }
    Ok(stored.next_step(&ask()) == StoredStep::Run)
}

/// Returns whether the others have a leader of this cluster. If any has its data, they get the time to elect one.
fn finds_leader(cluster: u64, election_timeout: Duration, ask: impl Fn() -> PeerStatuses) -> bool {
    let deadline = Instant::now() + 3 * election_timeout;
    loop {
        let statuses = ask();
        let is_own = |view: &ClusterView| view.cluster == cluster;
        if statuses.live_views().any(is_own) {
            return true;
        }
        if !statuses.views().any(is_own) || Instant::now() >= deadline {
            return false;
        }
        thread::sleep(election_timeout / 4);
    }
}

/// Uses the flag up. It may have come back with a rollback, and would lose writes that this member has missed.
fn refuse_to_force(context: &Context, identity: &Identity) -> Result<(), StartError> {
    crate::log_warn!(
        "no new cluster is forced, because this member's cluster has a leader; to force one anyway, \
         stop the other members first"
    );
    if let Some(file) = StoredClusterFile::read(&context.disk, identity.log_id)? {
        file.update(|cluster_file| cluster_file.was_forced = true)?;
    }
    Ok(())
}
