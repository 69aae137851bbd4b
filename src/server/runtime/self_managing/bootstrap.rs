//! What a server that manages itself does while it belongs to no cluster: it asks the others, round after round,
//! until it can found one, join one, run its store, or set it aside.

use super::archive::{FoundingArchive, Verdict};
use super::context::Context;
use crate::data_dir::log_directory::segments;
use crate::data_dir::reservation::Reservation;
use crate::data_dir::set_aside::OldStore;
use crate::data_dir::{restored, set_aside};
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::observability::membership::Waiting;
use crate::runtime::peers::Links;
use quoin_data::data_dir::Steps;
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_node::cluster::self_managing::empty::{Applicant, ApplicantStep, founded_cluster};
use quoin_node::cluster::self_managing::peer_statuses::{Answer, PeerStatuses};
use quoin_node::cluster::self_managing::stored::{StoredMember, StoredStep};
use quoin_node::cluster::self_managing::wait::Wait;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(200);

/// The pause after a round that has asked the archive in vain, and once a wait has been logged twice.
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// A wait that lasts is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// How a round has ended, unless the server has to wait.
enum Progress {
    /// The next round continues.
    Some,
    /// The next process continues.
    Restart,
}

/// Why a round has made no progress.
struct Stalled(Wait);

impl Stalled {
    fn by_archive(why: String) -> Stalled {
        let text =
            format!("no listed server has data, and no empty cluster is founded, because {why}");
        Stalled(Wait::Archive(text))
    }
}

impl From<StartError> for Stalled {
    fn from(error: StartError) -> Stalled {
        Stalled(Wait::Fault(error.to_string()))
    }
}

/// The thread and its data.
pub struct Bootstrap {
    context: Context,
    links: Arc<Links>,
    /// Whether the archive has been restored to a folder, and no server has shown data since.
    is_restored: bool,
    archive: FoundingArchive,
    /// `None` until a round has found no store.
    reservation: Option<Reservation>,
}

impl Bootstrap {
    pub fn new(context: Context, links: Arc<Links>) -> Bootstrap {
        let room = Bootstrap {
            archive: FoundingArchive::new(&context.config.self_managing),
            context,
            links,
            is_restored: false,
            reservation: None,
        };
        room.show(&Wait::Starting);
        room
    }

    /// Runs until the process has to begin again.
    pub fn run(mut self) {
        let started = Instant::now();
        let (mut logged, mut logged_at) = (Wait::Starting, started);
        loop {
            let wait = match self.round() {
                Ok(Progress::Restart) => break,
                Ok(Progress::Some) => Wait::Starting,
                Err(Stalled(wait)) => wait,
            };
            self.show(&wait);
            let is_slow = matches!(wait, Wait::Archive(_)) || started.elapsed() > 2 * LOG_INTERVAL;
            if wait != Wait::Starting && (wait != logged || logged_at.elapsed() >= LOG_INTERVAL) {
                crate::log_warn!("{wait} (quoin explain 'A member waits')");
                (logged, logged_at) = (wait, Instant::now());
            }
            thread::sleep(if is_slow { LONG_PAUSE } else { PAUSE });
        }
        self.links.process.events.send(LifecycleEvent::Restart);
    }

    /// Passes a wait on to `/readyz` and the metrics.
    fn show(&self, wait: &Wait) {
        let metrics = &self.links.process.metrics.membership;
        metrics.set_waiting(Some(Waiting::from(wait)));
    }

    fn round(&mut self) -> Result<Progress, Stalled> {
        if set_aside::is_unfinished(&self.context.directories)? {
            return self.set_aside();
        }
        let list = self
            .context
            .list()
            .map_err(|why| Stalled(Wait::Fault(why)))?;
        self.links.local.responder.set_list(list.clone());
        let old_stores = set_aside::old_stores(&self.context.directories)?.len();
        let count = &self.links.process.metrics.membership.old_stores;
        count.store(old_stores as u64, Ordering::Relaxed);
        if let Some((identity, cluster_file)) = self.context.read_store()? {
            let stored = self.context.stored_member(&list, &identity, &cluster_file);
            return self.round_with_store(&stored, list);
        }
        // A log in --wal-dir shows that the disk of the data directory may only not be mounted.
        let has_log = !segments(self.context.directories.log_dir())?.is_empty();
        self.round_without_store(list, old_stores > 0 || has_log)
    }

    fn round_with_store(
        &self,
        stored: &StoredMember,
        list: Vec<Member>,
    ) -> Result<Progress, Stalled> {
        let local = &self.links.local;
        local.responder.set_waiting(stored.status());
        match stored.next_step(&self.context.ask_about(stored, list, false)) {
            StoredStep::Run => Ok(Progress::Restart),
            StoredStep::Wait(wait) => Err(Stalled(wait)),
            StoredStep::Discard => {
                crate::log_warn!(
                    "the cluster is gone before this server has received any of its data"
                );
                let directories = &self.context.directories;
                let path = set_aside::set_aside(directories, Steps::ALL)?;
                set_aside::delete(directories, &OldStore { path, member: None })?;
                Ok(Progress::Restart)
            }
            StoredStep::SetAside(cluster) => {
                crate::log_warn!(
                    "cluster {cluster:x} wants this server, and has no use for its data, that of member \
                     {:x} of cluster {:x}",
                    stored.server.id,
                    stored.known.cluster
                );
                self.set_aside()
            }
        }
    }

    fn set_aside(&self) -> Result<Progress, Stalled> {
        let folder = set_aside::set_aside(&self.context.directories, Steps::ALL)?;
        crate::log_warn!(
            "the data of this server is set aside in {}",
            folder.display()
        );
        Ok(Progress::Restart)
    }

    fn round_without_store(
        &mut self,
        list: Vec<Member>,
        has_old_data: bool,
    ) -> Result<Progress, Stalled> {
        let (disk, local) = (&*Arc::clone(&self.context.disk), &self.links.local);
        let reservation = match self.reservation.take() {
            Some(reservation) => reservation,
            None => Reservation::open(disk, &self.context.config.name)?,
        };
        self.reservation = Some(reservation.clone());
        let applicant = Applicant {
            server: self.context.server(&list, reservation.directory()),
            founders: reservation.founders.clone(),
            has_old_data,
        };
        let status = applicant.status(&list);
        local.responder.set_waiting(status.clone());
        let enough = |statuses: &PeerStatuses| applicant.wanting(statuses).is_some();
        let questioner = &self.context.questioner;
        let statuses = questioner.ask_all(list, &status, enough);
        if statuses.answers.iter().any(Answer::has_data) {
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
                Ok(Progress::Some)
            }
            ApplicantStep::Agree(founders) => self.agree(reservation, founders),
            ApplicantStep::Found => {
                restored::discard(&self.context.directories.data)?;
                reservation.found(disk, is_forced)?;
                let cluster = founded_cluster(&reservation.founders);
                crate::log_warn!(
                    "no listed server had data, so this one founds the empty cluster {cluster:x}"
                );
                Ok(Progress::Restart)
            }
            ApplicantStep::Join { id, view } => {
                reservation.join(disk, id, &view, is_forced)?;
                crate::log_info!(
                    "this server joins cluster {:x} as member {id:x}",
                    view.cluster
                );
                Ok(Progress::Restart)
            }
        }
    }

    /// Agrees to found an empty cluster with these servers, unless the archive has data.
    fn agree(
        &mut self,
        mut reservation: Reservation,
        founders: Vec<Member>,
    ) -> Result<Progress, Stalled> {
        let config = &self.context.config;
        let listed = config
            .current_list()
            .and_then(|list| config.check_listed(&list));
        listed.map_err(|error| Stalled(Wait::Fault(error.to_string())))?;
        reservation.founders = founders;
        let Some(own) = reservation.founder() else {
            // The list has changed since the others were asked.
            return Ok(Progress::Some);
        };
        let first = &reservation.founders[0];
        match self.archive.judge().map_err(Stalled::by_archive)? {
            Verdict::Empty => {
                reservation.store(&*self.context.disk)?;
                self.reservation = Some(reservation);
            }
            Verdict::Restore if own != first => {
                return Err(Stalled::by_archive(format!(
                    "{} restores the archive",
                    first.label()
                )));
            }
            Verdict::Restore if self.is_restored => return self.found_restored(reservation),
            // A restore may take long, so the next round asks the others once more.
            Verdict::Restore => {
                self.show(&Stalled::by_archive("this server restores the archive".to_owned()).0);
                let staged = restored::staged(&self.context.directories.data);
                self.archive
                    .restore(&staged, self.context.config.compress_values)
                    .map_err(Stalled::by_archive)?;
                self.is_restored = true;
            }
        }
        Ok(Progress::Some)
    }

    /// Founds a cluster of the first founder alone, with the restored store. The others then join it.
    fn found_restored(&mut self, mut reservation: Reservation) -> Result<Progress, Stalled> {
        // After a failure, the folder may have some of the vacancies.
        self.is_restored = false;
        let others = reservation.founders.split_off(1);
        restored::await_members(&self.context.directories.data, &others)?;
        reservation.found(&*self.context.disk, self.context.config.forces_new_cluster)?;
        let cluster = founded_cluster(&reservation.founders);
        crate::log_warn!("this server founds cluster {cluster:x} with the restored data");
        Ok(Progress::Restart)
    }
}
