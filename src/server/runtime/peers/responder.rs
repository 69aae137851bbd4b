//! What this server needs to answer the questions of servers that manage themselves.

use super::time_limits::TimeLimits;
use crate::runtime::machine::clock::Clock;
use quoin_etcd::Member;
use quoin_node::cluster::roster::Roster;
use quoin_node::cluster::self_managing::acceptor::{Acceptor, Offer};
use quoin_node::peer::server_status::ServerStatus;
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// See the module.
pub struct Responder {
    clock: Clock,
    acceptor: Mutex<Acceptor>,
    /// The operator's list, as last read.
    list: Mutex<Vec<Member>>,
    /// What this server says while it waits; `None` until it knows.
    waiting: Mutex<Option<ServerStatus>>,
    /// For a member or vacancy: why the server that has last asked for it was not found at its URLs.
    misses: Mutex<BTreeMap<u64, String>>,
}

impl Responder {
    pub fn new(limits: &TimeLimits) -> Responder {
        Responder {
            clock: Clock::start(),
            acceptor: Mutex::new(Acceptor::new(limits.unit.as_nanos() as u64)),
            list: Mutex::default(),
            waiting: Mutex::default(),
            misses: Mutex::default(),
        }
    }

    /// Notes the current members.
    pub fn follow(&self, roster: &Roster) {
        lock(&self.acceptor).follow(roster, self.clock.now_ns());
        lock(&self.misses).retain(|id, _| roster.wanted().any(|place| place.id == *id));
    }

    /// Notes that a member has connected.
    pub fn heard(&self, member: u64) {
        lock(&self.acceptor).heard(member, self.clock.now_ns());
    }

    /// Returns the offer to an empty server that has the URLs of `place`.
    pub fn offer(&self, roster: &Roster, place: &Member, asker: &ServerStatus) -> Offer {
        let has_old_data = asker.empty().is_some_and(|empty| empty.has_old_data);
        let now_ns = self.clock.now_ns();
        let mut offer =
            lock(&self.acceptor).offer(roster, place, &asker.server, has_old_data, now_ns);
        if let Some(miss) = lock(&self.misses).get(&place.id) {
            offer.notice.clone_from(miss);
        }
        offer
    }

    /// Notes what dialling the URLs of a member or vacancy has shown.
    pub fn dialled(&self, place: u64, miss: Option<String>) {
        match miss {
            Some(miss) => lock(&self.misses).insert(place, miss),
            None => lock(&self.misses).remove(&place),
        };
    }

    pub fn list(&self) -> Vec<Member> {
        lock(&self.list).clone()
    }

    pub fn set_list(&self, list: Vec<Member>) {
        *lock(&self.list) = list;
    }

    /// Returns what this server says while it waits.
    pub fn waiting(&self) -> Option<ServerStatus> {
        lock(&self.waiting).clone()
    }

    pub fn set_waiting(&self, status: ServerStatus) {
        *lock(&self.waiting) = Some(status);
    }
}
