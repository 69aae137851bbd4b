//! What a member that has a leader does for an empty server that asks.
//!
//! Every member does it, because the leader may be one that the server cannot reach. The leader refuses the
//! requests that come second.

use crate::cluster::changes::may_bind;
use quoin_etcd::Member;
use quoin_etcd::cluster::MemberRequest;
use quoin_etcd::ids::{DirectoryId, MemberId};
use quoin_node_base::roster::{Roster, has_started};
use std::collections::BTreeMap;

/// A member is not replaced for this many election timeouts after it has last connected. The
/// leader's own check is not enough, because Raft does not hear from a member that is starting, or
/// that fetches its first snapshot.
const SILENT_ELECTIONS: u64 = 2;

/// Takes the place of [`SILENT_ELECTIONS`] if the asking server has old data, and the member has
/// never served. That server may be the one which the member has just replaced, and with the
/// shorter time the two could keep replacing each other. Members join one at a time, and the next
/// one also waits this long for a joining member that is silent.
const JOINING_ELECTIONS: u64 = 20;

/// Remembers when the members have last connected.
#[derive(Debug)]
pub struct Acceptor {
    election_ns: u64,
    /// When each member has last connected, or else has first been in the roster.
    heard_ns: BTreeMap<MemberId, u64>,
}

/// A member's response to an empty server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The change to request, once the member has dialled the place's URLs and found this server there.
    pub request: Option<MemberRequest>,
    /// What the server waits for, for its log.
    pub notice: String,
}

impl Offer {
    fn none(notice: String) -> Offer {
        Offer {
            request: None,
            notice,
        }
    }
}

impl Acceptor {
    /// Creates the acceptor of a member with this election timeout.
    pub fn new(election_ns: u64) -> Acceptor {
        Acceptor {
            election_ns,
            heard_ns: BTreeMap::new(),
        }
    }

    /// Notes the current members.
    pub fn follow(&mut self, roster: &Roster, now_ns: u64) {
        self.heard_ns.retain(|id, _| roster.member(*id).is_some());
        for member in &roster.members {
            self.heard_ns.entry(member.id).or_insert(now_ns);
        }
    }

    /// Notes that a member has connected.
    pub fn heard(&mut self, member: MemberId, now_ns: u64) {
        if let Some(heard_ns) = self.heard_ns.get_mut(&member) {
            *heard_ns = now_ns;
        }
    }

    fn is_silent(&self, member: &Member, elections: u64, now_ns: u64) -> bool {
        let heard_ns = self.heard_ns.get(&member.id);
        heard_ns.is_some_and(|heard_ns| now_ns >= heard_ns + elections * self.election_ns)
    }

    /// Returns the offer to the empty server that has the URLs of `place`, and has reserved `directory`. The leader checks the request
    /// again when it decides, and refuses to replace a member that Raft hears.
    pub fn offer(
        &self,
        roster: &Roster,
        place: &Member,
        directory: DirectoryId,
        has_old_data: bool,
        now_ns: u64,
    ) -> Offer {
        let admitted = |request| Offer {
            request,
            notice: "the leader is adding it".to_owned(),
        };
        if place.directory == Some(directory) {
            return admitted(None);
        }
        if roster.member(place.id).is_some() && may_bind(place, directory) {
            return admitted(Some(MemberRequest::Bind(place.id, directory)));
        }
        if roster.member(place.id).is_some() {
            return self.offer_member(place, has_old_data, now_ns);
        }
        let joins = |member: &&Member| roster.is_joining(member) && member.directory.is_some();
        let joining: Vec<&Member> = roster.members.iter().filter(joins).collect();
        match joining
            .iter()
            .find(|it| !self.is_silent(it, JOINING_ELECTIONS, now_ns))
        {
            Some(other) => Offer::none(format!(
                "members join one at a time, and the one at {} is catching up",
                other.peer_urls.join(",")
            )),
            None => admitted(Some(MemberRequest::Admit {
                vacancy: place.id,
                directory,
                overtakes: !joining.is_empty(),
            })),
        }
    }

    fn offer_member(&self, member: &Member, has_old_data: bool, now_ns: u64) -> Offer {
        let elections = if has_old_data && !has_started(member) {
            JOINING_ELECTIONS
        } else {
            SILENT_ELECTIONS
        };
        let is_silent = self.is_silent(member, elections, now_ns);
        Offer {
            request: is_silent.then_some(MemberRequest::Replace(member.id)),
            notice: format!(
                "it replaces member {:x} once the leader loses contact with that member; if the wait \
                 persists, two processes have this name or these URLs, so stop one",
                member.id
            ),
        }
    }
}
