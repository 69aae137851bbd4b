//! Opens and closes the links to other members, as the members change.

use super::dialler::Dialler;
use super::join::ask_for_members;
use super::link::{Direction, Link, LinkEvent};
use super::local::{LocalMember, parse_urls};
use super::process::Process;
use crate::config::Url;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::os;
use crate::runtime::machine::spawn::start_thread;
use quoin_etcd::Member;
use quoin_etcd::ids::MemberId;
use quoin_node_base::roster::Roster;
use quoin_replica::cluster::self_managing::store::LocalStore;
use quoin_replica::peer::member_frame::Lane;
use quoin_state::limits;
use quoin_transport::sync::lock;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The links to the members, and to unknown peers. An unknown peer is a member that has joined
/// while this one was away. This member needs a link to it, because the entries that add the peer
/// may arrive from that very peer.
pub struct Links {
    pub local: Arc<LocalMember>,
    pub process: Arc<Process>,
    entries: Mutex<Vec<Entry>>,
}

struct Entry {
    link: Arc<Link>,
    /// For an unknown peer: when it was last connected.
    unknown_peer_seen: Option<Instant>,
}

impl Entry {
    /// Returns whether the link is still needed with these members. An unknown peer stays for `patience`
    /// without sending to this member.
    fn review(&mut self, roster: &Roster, patience: Duration) -> bool {
        let link = &self.link;
        let id = self.link.member();
        if roster.member(id).is_some() {
            self.unknown_peer_seen = None;
            return true;
        }
        let Some(seen) = &mut self.unknown_peer_seen else {
            return false;
        };
        let is_sending = |lane| link.is_connected(lane, Direction::Incoming);
        if Lane::ALL.into_iter().any(is_sending) {
            *seen = Instant::now();
        }
        !roster.removed.contains(&id) && seen.elapsed() < patience
    }
}

impl Links {
    pub fn new(local: Arc<LocalMember>, process: Arc<Process>) -> Links {
        Links {
            local,
            process,
            entries: Mutex::default(),
        }
    }

    /// Returns this member's store as it is now.
    pub fn own_store(&self) -> LocalStore {
        let local = &self.local;
        let mut view = local.view(None);
        let status = self.process.log_status();
        view.leader = status.leader;
        LocalStore {
            server: local.server(&view),
            whole_log: Some(status.whole_log),
            is_attached: local.is_attached(),
            records_urls: local.cluster_file.has_had_others(),
            view,
        }
    }

    /// Returns all links.
    pub fn all(&self) -> Vec<Arc<Link>> {
        let entries = lock(&self.entries);
        entries.iter().map(|it| Arc::clone(&it.link)).collect()
    }

    /// Returns whether a member at one of a server's URLs is connected to this one.
    pub fn is_connected_to(&self, server: &Member) -> bool {
        let member = self.local.roster().place_of(server).map(|wanted| wanted.id);
        let entries = lock(&self.entries);
        let mut links = entries.iter().map(|entry| &entry.link);
        links.any(|link| {
            Some(link.member()) == member && link.is_connected(Lane::Urgent, Direction::Outgoing)
        })
    }

    /// Opens links to new members, and closes those to members and unknown peers that have left.
    pub fn follow(&self, roster: &Roster) {
        let mut entries = lock(&self.entries);
        for left in entries.extract_if(.., |entry| {
            !entry.review(roster, self.local.limits.patience)
        }) {
            left.link.close();
            self.process.report(LinkEvent::Removed(left.link.member()));
        }
        let others = roster.members.iter().filter(|it| it.id != self.local.id);
        for member in others {
            let urls = self.local.urls_of(member);
            match entries.iter().find(|it| it.link.member() == member.id) {
                Some(entry) if !urls.is_empty() => entry.link.set_urls(urls),
                Some(_) => {}
                None => entries.extend(self.open(member.id, urls, None)),
            }
        }
        let metrics = entries.iter().map(|entry| Arc::clone(&entry.link.metrics));
        *lock(&self.process.metrics.peers) = metrics.collect();
    }

    /// Returns the link to a member that has connected and named its URLs; `None` if it is unknown,
    /// and there are too many unknown peers.
    pub fn admit(&self, member: MemberId, urls: &[String]) -> Option<Arc<Link>> {
        let mut entries = lock(&self.entries);
        if let Some(entry) = entries.iter().find(|it| it.link.member() == member) {
            *lock(&entry.link.announced) = parse_urls(urls);
            return Some(Arc::clone(&entry.link));
        }
        let unknown_peers = entries
            .iter()
            .filter(|entry| entry.unknown_peer_seen.is_some());
        if unknown_peers.count() >= limits::MEMBERS_MAX {
            return None;
        }
        let entry = self.open(member, parse_urls(urls), Some(Instant::now()))?;
        let link = Arc::clone(&entry.link);
        entries.push(entry);
        Some(link)
    }

    /// Returns the members that the connected ones know, and this one may not. Each is asked only when
    /// the iterator needs its answer.
    pub fn reported_members(&self) -> impl Iterator<Item = Member> {
        self.all()
            .into_iter()
            .filter(|link| link.metrics.is_connected.load(Ordering::Relaxed) != 0)
            .filter_map(|link| ask_for_members(&link.urls(), self.local.connector()).ok())
            .filter(|(cluster, _)| *cluster == self.local.cluster)
            .flat_map(|(_, members)| members)
    }

    /// Creates a link, and starts its dialler.
    fn open(
        &self,
        member: MemberId,
        urls: Vec<Url>,
        unknown_peer_seen: Option<Instant>,
    ) -> Option<Entry> {
        let (link, changes) = Link::new(member, urls);
        self.process.report(LinkEvent::Added(Arc::clone(&link)));
        let dialler = Dialler::new(
            Arc::clone(&self.local),
            Arc::clone(&self.process),
            Arc::clone(&link),
        );
        let started = start_thread("quoin-dial", ThreadRole::Other, move || {
            os::prefer_short_slices(limits::SLICE_NS);
            dialler.run(&changes);
        });
        if let Err(error) = started {
            crate::log_warn!("member {member:x} cannot be reached: {error}");
            self.process.report(LinkEvent::Removed(member));
            return None;
        }
        Some(Entry {
            link,
            unknown_peer_seen,
        })
    }
}
