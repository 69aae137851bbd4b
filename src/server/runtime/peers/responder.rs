//! What this server needs to answer the questions of servers that manage themselves.

use super::recent_peers::RecentPeers;
use super::time_limits::TimeLimits;
use crate::runtime::machine::clock::Clock;
use quoin_etcd::Member;
use quoin_etcd::ids::{DirectoryId, HistoryId, MemberId};
use quoin_node_base::roster::Roster;
use quoin_replica::cluster::self_managing::acceptor::{Acceptor, Offer};
use quoin_replica::peer::server_status::ServerStatus;
use quoin_state::limits::MEMBERS_MAX;
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Mutex, OnceLock};

/// What a server that manages itself says besides what its store says.
#[derive(Debug, Clone, Default)]
pub struct Published {
    /// Its name and peer URLs, which may differ from those of its store's member.
    pub server: Option<Member>,
    /// The operator's list, as last read.
    pub list: Vec<Member>,
    /// The histories that have ended.
    pub ended: Vec<HistoryId>,
    /// Its whole status while it has no store; `None` until it knows.
    pub empty: Option<ServerStatus>,
}

pub struct Responder {
    clock: Clock,
    acceptor: Mutex<Acceptor>,
    published: Mutex<Published>,
    /// For a member or vacancy: why the server that has last asked for it was not found at its URLs.
    misses: Mutex<BTreeMap<MemberId, String>>,
    /// The servers that have asked, and whose clusters want this one.
    pub recent_peers: RecentPeers,
    askers: OnceLock<SyncSender<ServerStatus>>,
}

impl Responder {
    pub fn new(limits: &TimeLimits) -> Responder {
        Responder {
            clock: Clock::start(),
            acceptor: Mutex::new(Acceptor::new(limits.unit.as_nanos() as u64)),
            published: Mutex::default(),
            misses: Mutex::default(),
            askers: OnceLock::new(),
            recent_peers: RecentPeers::inherited(2 * limits.patience),
        }
    }

    /// Notes the current members.
    pub fn follow(&self, roster: &Roster) {
        lock(&self.acceptor).follow(roster, self.clock.now_ns());
        lock(&self.misses).retain(|id, _| roster.wanted().any(|wanted| wanted.id == *id));
    }

    /// Notes that a member has connected.
    pub fn heard(&self, member: MemberId) {
        lock(&self.acceptor).heard(member, self.clock.now_ns());
    }

    /// Returns the offer to an empty server that has the URLs of `wanted`, and has reserved `directory`.
    pub fn offer(
        &self,
        roster: &Roster,
        wanted: &Member,
        directory: DirectoryId,
        has_old_data: bool,
    ) -> Offer {
        assert!(
            roster.wanted().any(|it| it == wanted),
            "{wanted:?} is not wanted"
        );
        let now_ns = self.clock.now_ns();
        let mut offer = lock(&self.acceptor).offer(roster, wanted, directory, has_old_data, now_ns);
        if let Some(miss) = lock(&self.misses).get(&wanted.id) {
            offer.notice.clone_from(miss);
        }
        offer
    }

    /// Notes what dialling the URLs of a member or vacancy has shown.
    pub fn dialled(&self, wanted: MemberId, miss: Option<String>) {
        match miss {
            Some(miss) => lock(&self.misses).insert(wanted, miss),
            None => lock(&self.misses).remove(&wanted),
        };
    }

    /// Returns a queue with the status of each server that asks from now on.
    pub fn subscribe_to_askers(&self) -> Receiver<ServerStatus> {
        let (sender, askers) = mpsc::sync_channel(MEMBERS_MAX);
        self.askers.set(sender).expect("there is one subscriber");
        askers
    }

    /// Remembers a server that has asked, if its cluster wants this one.
    pub fn asked_by(&self, requester: &ServerStatus) {
        if let Some(askers) = self.askers.get() {
            // If the queue is full, the status is dropped. It could have fenced this store, but
            // nothing is lost for good: a member repeats its question in every round while it has
            // no connection to this one.
            let _ = askers.try_send(requester.clone());
        }
        let own = lock(&self.published).server.clone();
        if own
            .zip(requester.view())
            .is_some_and(|(own, view)| view.wants(&own))
        {
            self.recent_peers.add(&requester.server);
        }
    }

    /// Returns what this server says of itself.
    pub fn published(&self) -> Published {
        lock(&self.published).clone()
    }

    /// Changes what this server says of itself.
    pub fn publish(&self, change: impl FnOnce(&mut Published)) {
        change(&mut lock(&self.published));
    }
}
