//! Keeps a store out of its cluster until the other servers have been asked. Otherwise the members that a forced
//! recovery or a restore has left behind could elect a leader, and serve their old data.

use super::rounds::{self, Stalled};
use super::store_review::StoreReview;
use crate::data_dir::set_aside;
use crate::runtime::channels::messages::LifecycleEvent;
use quoin_data::data_dir::Steps;
use quoin_data::start_error::StartError;
use quoin_etcd::cluster::{MemberRequest, check_urls};
use quoin_node_base::messages::FrontMessage;
use quoin_replica::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_replica::cluster::self_managing::store::{LocalStore, StoreStep};
use quoin_replica::cluster::self_managing::wait::Wait;
use quoin_replica::messages::ReplicaInput;
use std::ops::ControlFlow::{self, Break, Continue};
use std::thread;
use std::time::{Duration, Instant};

/// The pause between two looks at the entries that the replica has applied.
const REPLAY_PAUSE: Duration = Duration::from_millis(10);

/// The pause between two requests for new peer URLs.
const UPDATE_PAUSE: Duration = Duration::from_millis(100);

/// What the start has left open about a store.
#[derive(Debug, Clone, Default)]
pub struct StoreAtStart {
    /// Whether `--force-new-cluster` is to act, unless the other members make it unnecessary.
    pub awaits_force: bool,
    /// Why its log cannot be used, if that is so.
    pub lost_log: Option<String>,
}

/// How the time as a detached store ends.
enum Outcome {
    /// The store runs. If it has moved, its member needs these peer URLs.
    Attach(Option<Vec<String>>),
    Restart,
}

pub struct DetachedStore<'r> {
    review: &'r StoreReview,
    start: StoreAtStart,
    began: Instant,
    /// The answers of the last round.
    statuses: PeerStatuses,
}

impl<'r> DetachedStore<'r> {
    pub fn new(review: &'r StoreReview, start: StoreAtStart) -> DetachedStore<'r> {
        DetachedStore {
            review,
            start,
            began: Instant::now(),
            statuses: PeerStatuses::default(),
        }
    }

    /// Asks until the store may run, and attaches it. Returns `false` if the process has to begin again instead.
    pub fn run_until_attached(mut self) -> bool {
        let links = &self.review.links;
        // The decision should see all committed entries, so the replica first applies its log. The
        // wait is limited, because a replica that cannot apply its log, as on a full disk, must
        // still be attached so that it can vote.
        while !self.is_replayed(&self.review.store())
            && self.began.elapsed() < links.local.limits.patience
        {
            thread::sleep(REPLAY_PAUSE);
        }
        self.began = Instant::now();
        match rounds::repeat(&links.process, || self.round()) {
            Outcome::Attach(new_urls) => {
                links.process.metrics.membership.set_waiting(None);
                links.process.pass_on(ReplicaInput::Attach);
                links.local.attach();
                if let Some(urls) = new_urls {
                    self.update_peer_urls(&urls);
                }
                true
            }
            Outcome::Restart => {
                links.process.events.send(LifecycleEvent::LeftBehind);
                false
            }
        }
    }

    /// Gives the only member of a cluster new peer URLs. The request is repeated until it is
    /// applied, because the replica refuses it until it has elected itself.
    fn update_peer_urls(&self, urls: &[String]) {
        let links = &self.review.links;
        let id = links.local.id;
        let is_outdated = || {
            let roster = self.review.store().view.roster;
            matches!(&roster.members[..], [own] if own.peer_urls != urls)
        };
        while is_outdated() {
            links.process.pass_on(FrontMessage::ChangeMembers {
                waiter: None,
                request: MemberRequest::Update(id, urls.to_vec()),
            });
            thread::sleep(UPDATE_PAUSE);
        }
    }

    fn is_replayed(&self, store: &LocalStore) -> bool {
        store.log_end().is_some() || !self.review.links.local.has_store()
    }

    fn round(&mut self) -> Result<ControlFlow<Outcome>, Stalled> {
        let review = self.review;
        assert!(!review.links.local.is_attached(), "the store already runs");
        // An error is ignored: if the list cannot be read, the last one that could be read stays in
        // force.
        let _ = review.context.publish_list(&review.links.local);
        let mut statuses = review.ask(true);
        if self.start.awaits_force {
            return self.decide_force(&review.store(), &statuses);
        }
        statuses.fill_in_from(&self.statuses);
        let store = review.learn(&statuses, review.take_choice());
        let step = store.next_step(&statuses);
        self.statuses = statuses;
        match step {
            StoreStep::Run => {
                assert!(!store.view.is_fenced, "a fenced store must not vote");
                let new_urls = new_peer_urls(&store, &self.statuses)?;
                return Ok(Break(Outcome::Attach(new_urls)));
            }
            StoreStep::Wait(Wait::Fenced) => {
                let lost_log = self.start.lost_log.clone();
                return Err(Stalled(lost_log.map_or(Wait::Fenced, Wait::LogLost)));
            }
            StoreStep::Wait(wait) => return Err(Stalled(wait)),
            // The steps below cannot be undone. So they wait until the store has applied all its
            // committed entries, any of which could change the verdict.
            _ if !self.is_replayed(&store) => return Ok(Continue(())),
            StoreStep::Fence(name) => review.fence(&name)?,
            StoreStep::Discard => self.discard()?,
            StoreStep::SetAside(cluster) => {
                review.begin_to_set_aside(&store)?;
                crate::log_warn!(
                    "cluster {cluster:x} lists this server, but cannot use its data, which belongs \
                     to member {:x} of cluster {:x}",
                    store.server.id,
                    store.view.cluster
                );
            }
        }
        Ok(Break(Outcome::Restart))
    }

    /// Forces a new cluster, unless the old one has a quorum. Silent servers get the time to start.
    fn decide_force(
        &mut self,
        store: &LocalStore,
        statuses: &PeerStatuses,
    ) -> Result<ControlFlow<Outcome>, Stalled> {
        let local = &self.review.links.local;
        if !self.is_replayed(store) && self.began.elapsed() < local.limits.patience {
            return Ok(Continue(()));
        }
        if store.can_recover_unforced(statuses) {
            let used_up = local.cluster_file.update(|file| file.was_forced = true);
            used_up.map_err(StartError::from)?;
            self.start.awaits_force = false;
            crate::log_warn!(
                "no new cluster is forced, because this member's cluster has a leader or a quorum; to \
                 force one anyway, stop the other members, and start this one once without the flag"
            );
            return Ok(Continue(()));
        }
        // Such a server may have a leader, and cannot say so. Unlike a silent one, it is known to run.
        if let Some(old) = statuses.too_old() {
            return Err(Stalled(Wait::OldRelease(old.label())));
        }
        if let Some(silent) = store.awaited_before_force(statuses)
            && self.began.elapsed() < local.limits.patience
        {
            return Err(Stalled(Wait::Forcing(silent.label())));
        }
        let new_urls = new_peer_urls(store, statuses)?;
        let begun = local.cluster_file.update(|file| {
            file.is_forcing = true;
            // The next process carries out the recovery, and takes its only member from this
            // record. So a store that has moved gets its new peer URLs here.
            let own = file.members.iter_mut().find(|it| it.id == local.id);
            if let Some((own, urls)) = own.zip(new_urls) {
                own.peer_urls = urls;
            }
        });
        begun.map_err(StartError::from)?;
        Ok(Break(Outcome::Restart))
    }

    /// Deletes a blank store. The server runs on a placeholder, so none of its files is open.
    fn discard(&self) -> Result<(), StartError> {
        assert!(!self.review.links.local.has_store(), "the store has data");
        crate::log_warn!("the cluster disappeared before this server received any of its data");
        let directories = &self.review.context.directories;
        let path = set_aside::set_aside(directories, Steps::ALL)?;
        set_aside::delete(directories, &path)
    }
}

/// Returns and logs the peer URLs that the member takes, if its store has moved.
fn new_peer_urls(
    store: &LocalStore,
    statuses: &PeerStatuses,
) -> Result<Option<Vec<String>>, Stalled> {
    let Some(urls) = store.new_peer_urls(statuses) else {
        return Ok(None);
    };
    let new = urls.join(",");
    let Some(urls) = check_urls(urls) else {
        let why = format!("the peer URLs {new} are too long for a member; shorten them");
        return Err(Stalled(Wait::Fault(why)));
    };
    if let Some(own) = store.view.roster.member(store.server.id) {
        let stored = own.peer_urls.join(",");
        crate::log_warn!("the peer URLs have changed: this member moves from {stored} to {new}");
    }
    Ok(Some(urls))
}
