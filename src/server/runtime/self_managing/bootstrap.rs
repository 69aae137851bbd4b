//! What a server that manages itself does while it has no store: it asks the others, round after round, until it
//! can bootstrap a cluster or join one.

use super::archive::{BootstrapArchive, ProbeResult};
use super::context::Context;
use super::rounds::{self, Stalled};
use crate::data_dir::log_directory::segments;
use crate::data_dir::reservation::Reservation;
use crate::data_dir::{restored, set_aside};
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::peers::Links;
use quoin_data::data_dir::Steps;
use quoin_etcd::Member;
use quoin_replica::cluster::self_managing::empty::{Applicant, ApplicantStep};
use quoin_replica::cluster::self_managing::peer_statuses::{PeerStatuses, StatusResponse};
use quoin_replica::cluster::self_managing::wait::Wait;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The result of a round in which the server did not have to wait. `Continue` asks for another
/// round. `Break` means that the data directory has changed, so the process restarts to open it.
type Progress = ControlFlow<()>;

impl Stalled {
    fn by_archive(why: String) -> Stalled {
        let text = format!(
            "no listed server has data, but an empty cluster is not bootstrapped, because {why}"
        );
        Stalled(Wait::Archive(text))
    }
}

/// The thread and its data.
pub struct Bootstrap {
    context: Context,
    links: Arc<Links>,
    /// Whether the archive has been restored to a directory, and no server has shown data since.
    is_restored: bool,
    archive: BootstrapArchive,
    /// `None` until a round has found no store.
    reservation: Option<Reservation>,
}

impl Bootstrap {
    pub fn new(context: Context, links: Arc<Links>) -> Bootstrap {
        Bootstrap {
            archive: BootstrapArchive::new(&context.config.self_managing),
            context,
            links,
            is_restored: false,
            reservation: None,
        }
    }

    /// Runs until the process has to begin again.
    pub fn run(mut self) {
        let process = Arc::clone(&self.links.process);
        rounds::repeat(&process, || self.round());
        process.events.send(LifecycleEvent::Restart);
    }

    fn round(&mut self) -> Result<Progress, Stalled> {
        let directories = &self.context.directories;
        if set_aside::is_unfinished(directories)? {
            let path = set_aside::set_aside(directories, Steps::ALL)?;
            let path = path.display();
            crate::log_warn!("the data of this server is set aside in {path}");
            return Ok(Break(()));
        }
        // The directory may have a store by now: one has appeared there, or an earlier round has
        // created one and failed only at its last step. The process then restarts to open that
        // store, instead of creating another.
        if directories.data.identity(&*self.context.disk)?.is_some() {
            return Ok(Break(()));
        }
        let list = self.context.publish_list(&self.links.local);
        let list = list.map_err(|why| Stalled(Wait::Fault(why)))?;
        let old_stores = set_aside::old_stores(directories)?.len();
        let count = &self.links.process.metrics.membership.old_stores;
        count.store(old_stores as u64, Ordering::Relaxed);
        // A log in `--wal-dir` shows that this server has had a store, whose disk may just not be
        // mounted. So the log counts as old data, which prevents the bootstrap of an empty cluster.
        let has_log = !segments(directories.log_dir())?.is_empty();
        self.round_without_store(list, old_stores > 0 || has_log)
    }

    fn round_without_store(
        &mut self,
        list: Vec<Member>,
        has_old_data: bool,
    ) -> Result<Progress, Stalled> {
        let disk = &*Arc::clone(&self.context.disk);
        let local = &self.links.local;
        let reservation = match self.reservation.take() {
            Some(reservation) => reservation,
            None => Reservation::open(disk, &self.context.config.name)?,
        };
        self.reservation = Some(reservation.clone());
        let applicant = Applicant {
            server: Member {
                directory: Some(reservation.directory()),
                ..self.context.server(&list)
            },
            initial_members: reservation.initial_members.clone(),
            has_old_data,
        };
        let status = applicant.status(&list);
        local
            .responder
            .publish(|own| own.empty = Some(status.clone()));
        let enough = |statuses: &PeerStatuses| applicant.wanting(statuses).is_some();
        let status_client = &self.context.status_client;
        let round = PeerStatuses::new(
            &applicant.server,
            list,
            local.responder.recent_peers.recent(),
        );
        let statuses = status_client.ask_all(round, &status, enough);
        if statuses.responses.iter().any(StatusResponse::has_data) {
            self.is_restored = false;
        }
        if !self.is_restored {
            restored::discard(&self.context.directories.data)?;
        }
        let is_forced = self.context.config.forces_new_cluster;
        match applicant.next_step(&statuses) {
            ApplicantStep::Wait(wait) => Err(Stalled(wait)),
            ApplicantStep::RenewDirectory => {
                self.reservation = Some(Reservation::draw(disk)?);
                Ok(Continue(()))
            }
            ApplicantStep::Agree(initial_members) => self.agree(reservation, initial_members),
            ApplicantStep::Bootstrap => {
                assert!(reservation.initial_member().is_some(), "it has not agreed");
                restored::discard(&self.context.directories.data)?;
                let cluster = reservation.found(disk, is_forced)?;
                crate::log_warn!(
                    "no listed server had data, so this one bootstraps the empty cluster {cluster:x}"
                );
                Ok(Break(()))
            }
            ApplicantStep::Join { id, view } => {
                reservation.join(disk, id.0, &view, is_forced)?;
                crate::log_info!(
                    "this server joins cluster {:x} as member {id:x}",
                    view.cluster
                );
                Ok(Break(()))
            }
        }
    }

    /// Agrees to bootstrap an empty cluster with these servers, unless the archive has data.
    fn agree(
        &mut self,
        mut reservation: Reservation,
        initial_members: Vec<Member>,
    ) -> Result<Progress, Stalled> {
        let config = &self.context.config;
        let listed = config
            .current_list()
            .and_then(|list| config.check_listed(&list));
        listed.map_err(|error| Stalled(Wait::Fault(error.to_string())))?;
        reservation.initial_members = initial_members;
        let Some(own) = reservation.initial_member() else {
            // The list with which this round began lacks this server, although the current list has
            // it. The next round asks the others with the current one.
            return Ok(Continue(()));
        };
        let first = &reservation.initial_members[0];
        match self.archive.probe().map_err(Stalled::by_archive)? {
            ProbeResult::Empty => {
                reservation.store(&*self.context.disk)?;
                self.reservation = Some(reservation);
            }
            ProbeResult::Restore if own != first => {
                return Err(Stalled::by_archive(format!(
                    "{} restores the archive",
                    first.label()
                )));
            }
            ProbeResult::Restore if self.is_restored => return self.found_restored(reservation),
            // The archive is only restored here, and no cluster is bootstrapped yet. A restore may
            // take long, so the next round first checks that the others still have no data.
            ProbeResult::Restore => {
                let Stalled(wait) =
                    Stalled::by_archive("this server restores the archive".to_owned());
                rounds::show(&self.links.process, &wait);
                let staged = restored::staged(&self.context.directories.data);
                self.archive
                    .restore(&staged, &self.context.config)
                    .map_err(Stalled::by_archive)?;
                self.is_restored = true;
            }
        }
        Ok(Continue(()))
    }

    /// Bootstraps a cluster of the first initial member alone, with the restored store. The others then
    /// join it.
    fn found_restored(&mut self, mut reservation: Reservation) -> Result<Progress, Stalled> {
        // If a step below fails, the restored directory may already have the vacancies, and must
        // not get them twice. With this flag cleared, the next round discards it.
        self.is_restored = false;
        assert_eq!(
            reservation.initial_member(),
            reservation.initial_members.first()
        );
        let others = reservation.initial_members.split_off(1);
        restored::await_members(&self.context.directories.data, &others)?;
        let cluster =
            reservation.found(&*self.context.disk, self.context.config.forces_new_cluster)?;
        crate::log_warn!("this server bootstraps cluster {cluster:x} with the restored data");
        Ok(Break(()))
    }
}
