//! Decides at the start whether a server that manages itself runs its store, or waits.

use super::caretaker::Caretaker;
use super::premises::Premises;
use super::waiting_room::WaitingRoom;
use crate::data_dir::set_aside;
use crate::data_dir::ticket::Ticket;
use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::peers::Links;
use quoin_data::data_dir::Identity;
use quoin_data::start_error::StartError;
use quoin_node::cluster::cluster_file::ClusterFile;
use quoin_node::cluster::self_managing::stored::StoredStep;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// See the module.
pub struct Plan {
    premises: Premises,
    /// The identity of the store that runs; `None` if the server waits.
    running: Option<Identity>,
}

impl Plan {
    /// Reads the data directory, and asks the others if it has a store.
    pub fn make(premises: Premises) -> Result<Plan, StartError> {
        let running = match premises.read_store()? {
            _ if set_aside::is_unfinished(&premises.directories)? => None,
            Some((identity, cluster_file)) => {
                Ticket::discard(&*premises.disk)?;
                may_run(&premises, &identity, &cluster_file).then_some(identity)
            }
            None => {
                // Without the marker, the files of a server that waits would pass for those of etcd.
                premises.directories.data.mark()?;
                if premises.config.forces_new_cluster {
                    crate::log_warn!(
                        "no new cluster is forced, because this server has no store; choose a member \
                         that has one, as 'quoinctl recover' does"
                    );
                }
                None
            }
        };
        Ok(Plan { premises, running })
    }

    /// Returns whether the server must not open its store.
    pub fn waits(&self) -> bool {
        self.running.is_none()
    }

    /// Starts the thread.
    pub fn start(
        self,
        links: Arc<Links>,
        audit: Option<Arc<AuditQueue>>,
    ) -> Result<(), StartError> {
        let Plan { premises, running } = self;
        let metrics = &links.process.metrics.membership;
        metrics.manages_itself.store(true, Ordering::Relaxed);
        let cores = links.process.background_cores.clone();
        let Some(identity) = running else {
            let room = WaitingRoom::new(premises, links);
            return start_thread("quoin-steward", &cores, move || room.run());
        };
        let caretaker = Caretaker {
            premises,
            links,
            identity,
            audit,
        };
        start_thread("quoin-steward", &cores, move || caretaker.run())
    }
}

/// Asks before the store takes part in anything. Otherwise the members that `--force-new-cluster` or a restore
/// has left behind could elect a leader, and serve their old data.
fn may_run(premises: &Premises, identity: &Identity, cluster_file: &ClusterFile) -> bool {
    let forces = premises.config.forces_new_cluster && !cluster_file.was_forced;
    if forces || cluster_file.is_forcing {
        return true;
    }
    // A member with data starts even without a list.
    let list = premises.list().unwrap_or_default();
    let stored = premises.stored_member(&list, identity, cluster_file);
    let (step, census) = premises.judge(&stored, list, premises.questioner.limits.connect);
    for answer in &census.answers {
        let mut views = answer.result.iter().filter_map(|standing| standing.view());
        if let Some(other) = views.find(|view| view.leader != 0 && !stored.is_own(view)) {
            crate::log_warn!(
                "{} is in the list of members, but serves other data, as cluster {:x}; if it belongs to \
                 this cluster, restart it (quoin explain 'A member waits')",
                answer.asked.label(),
                other.cluster
            );
        }
    }
    step == StoredStep::Run
}
