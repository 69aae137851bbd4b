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
    runs_store: bool,
}

impl Plan {
    /// Reads the data directory, and asks the others if it has a store.
    pub fn make(premises: Premises) -> Result<Plan, StartError> {
        let runs_store = match premises.read_store()? {
            _ if set_aside::is_unfinished(&premises.directories)? => false,
            Some((identity, cluster_file)) => {
                Ticket::discard(&*premises.disk)?;
                may_run(&premises, &identity, &cluster_file)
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
                false
            }
        };
        Ok(Plan {
            premises,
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
            premises,
            runs_store,
        } = self;
        let metrics = &links.process.metrics.membership;
        metrics.manages_itself.store(true, Ordering::Relaxed);
        let cores = links.process.background_cores.clone();
        if !runs_store {
            let room = WaitingRoom::new(premises, links);
            return start_thread("quoin-steward", &cores, move || room.run());
        }
        let caretaker = Caretaker {
            premises,
            links,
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
    stored.next_step(&premises.ask_about(&stored, list, true)) == StoredStep::Run
}
