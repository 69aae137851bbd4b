//! Follows the members in the store: keeps the links, the peer port and the cluster file in step with
//! them, and notices when this member is removed.

use super::answers::AdmissionPolicy;
use super::failure::START_ANEW;
use super::incoming::IncomingPeers;
use super::links::Links;
use super::progress::ProgressListener;
use crate::config::Url;
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::machine::cores;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::network::listen::{self, PeerListener};
use crate::runtime::observability::membership::Waiting;
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_etcd::ids::{HistoryId, MemberId};
use quoin_node_base::roster::Roster;
use quoin_replica::cluster::self_managing::roster_changes;
use quoin_replica::cluster::self_managing::wait::Wait;
use quoin_state::apply::{Failure, history_id};
use quoin_state::auth::AuthState;
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::Reader;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

/// The pause between two looks at the store.
const PAUSE: Duration = Duration::from_millis(50);

/// A problem that lasts is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The members and the history, from one root.
struct StoredMembers {
    roster: Roster,
    history: Option<HistoryId>,
}

/// The thread and its data.
pub struct MemberFollower {
    pub incoming: IncomingPeers,
    /// Reports that the replica has made progress.
    pub changes: ProgressListener,
    /// `None` if this member has no store, and so no connections but those for a snapshot.
    pub reader: Option<Reader>,
    /// The members as they were known at the start.
    pub known: Vec<Member>,
    /// See [`ClusterFile::forced_at`](quoin_replica::cluster::cluster_file::ClusterFile::forced_at).
    pub forced_at: u64,
    /// The peer addresses on which this member does not listen yet, and whether their ports may be
    /// shared. The list is emptied when the listeners start, so that they start only once.
    pub unopened: (Vec<Url>, bool),
    pub started: Instant,
    /// Whether only members can connect to the addresses for peers.
    pub requires_certificates: bool,
    /// Whether authentication is enabled, but anyone can bypass it by connecting as a member. The
    /// warning is logged only when this becomes true.
    pub is_exposed: bool,
}

impl MemberFollower {
    fn links(&self) -> &Arc<Links> {
        &self.incoming.links
    }

    fn manages_itself(&self) -> bool {
        self.incoming.admission == AdmissionPolicy::SelfManaging
    }

    /// Reads the members before any thread runs. The first connections need the stored cluster
    /// version for their version check, and the replica's first messages would be dropped without
    /// links. An error is ignored here, because [`MemberFollower::run`] reads the store again and
    /// reports it.
    pub fn begin(&self) {
        if let Ok(Some(StoredMembers { roster, .. })) = self.read() {
            self.links().local.set_roster(roster.clone());
            if self.links().local.is_attached() {
                self.links().follow(&roster);
            }
        }
    }

    /// Accepts connections on these sockets from now on.
    pub fn accept(&mut self, listeners: Vec<PeerListener>) -> Result<(), StartError> {
        for listener in listeners {
            self.unopened.0.clear();
            let incoming = self.incoming.clone();
            start_thread("quoin-peers", cores::ThreadRole::Other, move || {
                incoming.accept(&listener)
            })?;
        }
        Ok(())
    }

    /// Opens the peer port of a server that is alone, only to receive statuses. If its data
    /// directory was replaced by an older copy, it may have forgotten its other members, and their
    /// statuses then fence it. The server also runs if the port cannot be opened.
    pub fn listen_alone(&mut self) {
        self.incoming
            .only_takes_statuses
            .store(true, Ordering::Relaxed);
        if let Err(error) = self.listen() {
            crate::log_info!("the peer port stays closed until a member is added: {error}");
        }
    }

    fn listen(&mut self) -> Result<(), StartError> {
        let listeners = listen::open_for_peers(&self.unopened.0, self.unopened.1)?;
        self.accept(listeners)
    }

    /// Runs until this member is removed.
    pub fn run(mut self) {
        let (mut removed_at, mut logged_at) = (None, None::<Instant>);
        let local = Arc::clone(&self.links().local);
        local.wait_until_attached();
        // A member that has applied its own removal goes on for `limits.spread`, unless another
        // member confirms the removal. A member that restarts meanwhile may not know that the
        // removal is committed, and may need this one's vote to elect a leader and find out.
        while !local.is_removed.load(Ordering::Relaxed)
            && removed_at.is_none_or(|at: Instant| at.elapsed() < local.limits.spread)
        {
            let is_bootstrapped = local.directories.takes_part();
            let problem = self.step().err().or_else(|| self.review_wait());
            if let Some(problem) =
                problem.filter(|_| logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL))
            {
                crate::log_warn!("{problem}");
                logged_at = Some(Instant::now());
            }
            if local.roster().removed.contains(&local.id) {
                removed_at.get_or_insert_with(Instant::now);
            }
            // `changes` reports only the progress of the replica. An initial member waits for its
            // peers to record its directory, and a removed member waits for time to pass. Neither
            // would wake this thread, so it polls in these two cases.
            if is_bootstrapped && removed_at.is_none() {
                self.changes.wait(PAUSE);
            } else {
                thread::sleep(PAUSE);
            }
        }
        self.leave();
    }

    /// Ends the process of a member that was removed. One that manages itself begins again, and waits.
    fn leave(&self) {
        let Links { local, process, .. } = &**self.links();
        if !self.manages_itself() {
            crate::log_warn!(
                "the data directory belongs to member {:x}, which was removed; if this server was \
                 added again, {START_ANEW}",
                local.id
            );
            return process.events.send(LifecycleEvent::Removed);
        }
        crate::log_warn!("this member, {:x}, was removed from the cluster", local.id);
        // An error is ignored: without this record, the next process learns of the removal from the
        // other members.
        let _ = local.cluster_file.update(|cluster_file| {
            if !cluster_file.removed.contains(&local.id) {
                cluster_file.removed.push(local.id);
            }
        });
        process.events.send(LifecycleEvent::LeftBehind);
    }

    /// Reads the members from the store. Returns `None` if there is no store, or if it has not
    /// applied the entries of a forced recovery yet. Until then it still lists the members that the
    /// recovery removes, and this member must not contact them.
    fn read(&self) -> Result<Option<StoredMembers>, Failure> {
        let Some(tree) = self.reader.as_ref().map(Reader::pin) else {
            return Ok(None);
        };
        let meta = Meta::decode(tree.user_data())?;
        let own = self.links().local.id;
        let roster = Roster::read(&tree, &meta.conf_state, own, &self.known)?;
        let history = history_id(&tree).ok().flatten();
        Ok((meta.applied_index >= self.forced_at).then_some(StoredMembers { roster, history }))
    }

    fn step(&mut self) -> Result<(), String> {
        let links = Arc::clone(self.links());
        let stored = self.read().map_err(|failure| {
            links
                .process
                .metrics
                .has_damaged_read
                .fetch_or(failure.is_damage(), Ordering::Relaxed);
            format!("the members cannot be read: {failure}")
        })?;
        let Some(StoredMembers { roster, history }) = stored else {
            return Ok(());
        };
        self.report_changes(&links.local.roster(), &roster);
        links.local.set_roster(roster.clone());
        links.follow(&roster);
        let has_others = roster.members.len() > 1;
        self.review_exposure(has_others);
        let stored = links.local.cluster_file.update(|cluster_file| {
            if self.manages_itself() {
                cluster_file.history_id = history.or(cluster_file.history_id);
                cluster_file.removed.clone_from(&roster.removed);
            }
            if roster.member(links.local.id).is_some() {
                cluster_file.members = roster.members;
            }
        });
        if has_others {
            self.incoming
                .only_takes_statuses
                .store(false, Ordering::Relaxed);
            self.listen()
                .map_err(|error| format!("the other members cannot reach this one: {error}"))?;
        }
        stored.map_err(|error| format!("the list of members is not stored: {error}"))
    }

    fn report_changes(&self, before: &Roster, after: &Roster) {
        let metrics = &self.links().process.metrics.membership;
        metrics
            .vacancies
            .store(after.vacancies.len() as u64, Ordering::Relaxed);
        // A roster without voters is the initial one from the cluster file, which stores no roles.
        // A comparison with it would report every voter as newly promoted.
        if before.voters.is_empty() {
            return;
        }
        for (change, member) in roster_changes::changes(before, after) {
            crate::log_info!("{}", change.describe(member));
            metrics.changes[change as usize].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Warns when the cluster gets users while its members need no certificates, or the reverse.
    fn review_exposure(&mut self, has_others: bool) {
        let is_exposed = has_others
            && !self.requires_certificates
            && self.reader.as_ref().and_then(has_users) == Some(true);
        if !std::mem::replace(&mut self.is_exposed, is_exposed) && is_exposed {
            crate::log_warn!(
                "authentication is enabled, but members need no certificates, so anyone who can connect \
                 to --listen-peer-urls can read and change every key: use https:// there, with \
                 --peer-trusted-ca-file (quoin explain 'The server is open to everyone')"
            );
        }
    }

    /// Returns for what this member waits, if anything, and passes that on to `/readyz`.
    fn review_wait(&self) -> Option<String> {
        let waiting = self
            .wait_for_initial_members()
            .or_else(|| self.wait_for_agreeing_member())
            .or_else(|| self.wait_for_vote());
        let detail = waiting.as_ref().map(|waiting| waiting.detail.clone());
        self.links().process.metrics.membership.set_waiting(waiting);
        // A wait is not logged in the first second after the start, because most waits end by then.
        detail.filter(|_| self.started.elapsed() >= Duration::from_secs(1))
    }

    fn wait_for_initial_members(&self) -> Option<Waiting> {
        let local = &self.links().local;
        if local.directories.takes_part() {
            return None;
        }
        let missing = local.directories.missing();
        let roster = local.roster();
        let members = missing.iter().filter_map(|id| roster.member(*id));
        let names: Vec<String> = members
            .map(|member| format!("'{}' at {}", member.name, member.peer_urls.join(" or ")))
            .collect();
        Some(Waiting {
            reason: "founders",
            detail: format!(
                "a new cluster serves once all initial members have started, and this one waits for \
                 {}; with --bootstrap-with-majority on each member, a quorum is enough",
                names.join(" and ")
            ),
        })
    }

    fn wait_for_agreeing_member(&self) -> Option<Waiting> {
        let candidate = self.links().process.metrics.replica().diverged_candidate?;
        let roster = self.links().local.roster();
        let name = roster.member(MemberId(candidate))?.label();
        Some(Waiting::from(&Wait::Diverged(name)))
    }

    fn wait_for_vote(&self) -> Option<Waiting> {
        if !self.manages_itself() || self.reader.is_none() {
            return None;
        }
        let own = self.links().local.id;
        let roster = self.links().local.roster();
        let wait = match roster.lacking(own)? {
            lacking if lacking.id == own => Wait::Vote,
            lacking => Wait::Restored(lacking.label()),
        };
        Some(Waiting::from(&wait))
    }
}

/// Returns whether authentication is enabled; `None` if the store is damaged, which its other readers
/// report.
pub fn has_users(reader: &Reader) -> Option<bool> {
    let state = AuthState::of_root(reader.pin().user_data());
    state.ok().map(|state| state.is_enabled)
}
