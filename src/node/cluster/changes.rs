//! The leader's decision about a request to change the members.
//!
//! Every new member begins without a vote, so that no addition can cost the quorum. If a voter was
//! asked for, the leader promotes the member when it has caught up. Clients see it as a voter from
//! the beginning, and so do the checks that they know from etcd.

use super::context::{self, CallId};
use super::roster::{Roster, has_started};
use crate::consensus::MemberChange;
use crate::messages::MembershipRequest;
use crate::peer::cluster_version::MEMBER_CHANGES;
use quoin_etcd::Member;
use quoin_etcd::cluster::{MemberRefusal, MemberRequest};
use quoin_state::limits::MEMBERS_MAX;
use quoin_state::rng::Rng;

/// The settings that decide about changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeRules {
    /// The maximum number of learners.
    pub learners_max: usize,
    /// Whether changes are refused after which a majority of the voters would not run.
    pub is_strict: bool,
}

impl Default for ChangeRules {
    fn default() -> ChangeRules {
        ChangeRules {
            learners_max: 1,
            is_strict: true,
        }
    }
}

/// What the leader knows when it decides.
pub struct LeaderView<'v> {
    /// The members after all changes that are in the log.
    pub roster: &'v Roster,
    /// The leader's settings.
    pub rules: ChangeRules,
    /// Whether a member has responded recently.
    pub is_active: &'v dyn Fn(u64) -> bool,
    /// Whether a member has nearly all entries.
    pub is_in_sync: &'v dyn Fn(u64) -> bool,
}

/// Returns the id of the member that a call adds: random, because the number of each run is.
pub fn added_id(call: CallId) -> u64 {
    let run = Rng::new(call.run.boot).next_u64() ^ call.run.member;
    Rng::new(run.wrapping_add(call.number)).next_u64().max(1)
}

impl LeaderView<'_> {
    /// Returns the change that carries out a request.
    pub fn decide(
        &self,
        call: CallId,
        request: &MemberRequest,
    ) -> Result<MembershipRequest, MemberRefusal> {
        let (member, role) = match request {
            MemberRequest::Add {
                peer_urls,
                is_learner,
            } => {
                let member = Member {
                    id: added_id(call),
                    peer_urls: peer_urls.clone(),
                    is_learner: *is_learner,
                    is_added: true,
                    ..Member::default()
                };
                self.check_addition(&member)?;
                (member, MemberChange::Learner)
            }
            &MemberRequest::Remove(id) => {
                let member = self.find(id)?;
                self.check_removal(id)?;
                (member, MemberChange::Remove)
            }
            MemberRequest::Update(id, peer_urls) => {
                let member = Member {
                    peer_urls: peer_urls.clone(),
                    ..self.find(*id)?
                };
                self.check_urls(&member)?;
                (member, self.role(*id))
            }
            &MemberRequest::Promote(id) => match self.find(id)? {
                member if !member.is_learner => return Err(MemberRefusal::NotLearner),
                _ if !(self.is_in_sync)(id) => return Err(MemberRefusal::NotInSync),
                member => (
                    Member {
                        is_learner: false,
                        ..member
                    },
                    MemberChange::Voter,
                ),
            },
            &MemberRequest::Claim(id, directory) => match self.find(id)? {
                member if may_claim(&member, directory) => (
                    Member {
                        directory,
                        ..member
                    },
                    self.role(id),
                ),
                _ => return Err(MemberRefusal::OtherDirectory),
            },
        };
        self.change_if_supported(call, &member, role)
    }

    /// Returns a change, unless a member's release cannot carry it out.
    fn change_if_supported(
        &self,
        call: CallId,
        member: &Member,
        role: MemberChange,
    ) -> Result<MembershipRequest, MemberRefusal> {
        let is_removal = role == MemberChange::Remove;
        let ids = self.roster.members.iter().map(|other| other.id);
        let staying = ids.filter(|id| !is_removal || *id != member.id);
        let old: Vec<u64> = staying
            .filter(|id| !supports_changes(self.roster, *id))
            .collect();
        if old.is_empty() {
            return Ok(self.change(call, member, role));
        }
        // Otherwise, of two dead members, each would prevent the removal of the other one.
        if !is_removal || old.into_iter().any(self.is_active) {
            return Err(MemberRefusal::OldRelease);
        }
        Ok(MembershipRequest {
            context: context::encode(call, context::ROLES_ONLY, member.id, None),
            changes: vec![(member.id, role)],
        })
    }

    /// Returns the promotion of a member that was added as a voter, if one has caught up.
    pub fn due_promotion(&self) -> Option<MembershipRequest> {
        let is_due = |member: &&Member| {
            !member.is_learner
                && !self.roster.voters.contains(&member.id)
                && (self.is_in_sync)(member.id)
        };
        let member = self.roster.members.iter().find(is_due)?;
        Some(self.change(CallId::NONE, member, MemberChange::Voter))
    }

    fn change(&self, call: CallId, member: &Member, role: MemberChange) -> MembershipRequest {
        let floor = self.roster.version.max(MEMBER_CHANGES);
        let record = (role != MemberChange::Remove).then_some(member);
        MembershipRequest {
            context: context::encode(call, floor, member.id, record),
            changes: vec![(member.id, role)],
        }
    }

    fn find(&self, id: u64) -> Result<Member, MemberRefusal> {
        self.roster
            .member(id)
            .cloned()
            .ok_or(MemberRefusal::NotFound)
    }

    fn role(&self, id: u64) -> MemberChange {
        if self.roster.voters.contains(&id) {
            MemberChange::Voter
        } else {
            MemberChange::Learner
        }
    }

    fn check_urls(&self, member: &Member) -> Result<(), MemberRefusal> {
        let others = self
            .roster
            .members
            .iter()
            .filter(|other| other.id != member.id);
        let mut used = others.flat_map(|other| &other.peer_urls);
        if used.any(|url| member.peer_urls.contains(url)) {
            Err(MemberRefusal::UrlExists)
        } else {
            Ok(())
        }
    }

    fn check_addition(&self, new: &Member) -> Result<(), MemberRefusal> {
        let members = &self.roster.members;
        // A client that repeats its call relies on this error, so it comes first.
        self.check_urls(new)?;
        if self.roster.member(new.id).is_some() || self.roster.removed.contains(&new.id) {
            return Err(MemberRefusal::IdExists);
        }
        if members.len() >= MEMBERS_MAX {
            return Err(MemberRefusal::TooManyMembers);
        }
        let voters: Vec<&Member> = members.iter().filter(|member| !member.is_learner).collect();
        if new.is_learner && members.len() - voters.len() >= self.rules.learners_max {
            return Err(MemberRefusal::TooManyLearners);
        }
        if new.is_learner || voters.len() == 1 {
            return Ok(());
        }
        self.check_majority(&voters, voters.len() + 1, voters.len())
    }

    fn check_removal(&self, id: u64) -> Result<(), MemberRefusal> {
        let voters = &self.roster.voters;
        if !voters.contains(&id) {
            return Ok(());
        }
        let others = voters.iter().filter(|voter| **voter != id);
        let others: Vec<&Member> = others.filter_map(|id| self.roster.member(*id)).collect();
        if others.is_empty() {
            return Err(MemberRefusal::NotEnoughStarted);
        }
        // The removal of a member that is down can only make the quorum easier to reach.
        if !(self.is_active)(id) {
            return Ok(());
        }
        self.check_majority(&others, others.len(), others.len())
    }

    /// Checks that those of these `voters` that have started are a majority of `started_of`, and
    /// those that respond a majority of `active_of`.
    fn check_majority(
        &self,
        voters: &[&Member],
        started_of: usize,
        active_of: usize,
    ) -> Result<(), MemberRefusal> {
        let is_active = |voter: &&&Member| (self.is_active)(voter.id);
        let started = voters
            .iter()
            .filter(|voter| has_started(voter) || is_active(voter));
        if !self.rules.is_strict {
            Ok(())
        } else if started.count() <= started_of / 2 {
            Err(MemberRefusal::NotEnoughStarted)
        } else if voters.iter().filter(is_active).count() <= active_of / 2 {
            Err(MemberRefusal::Unhealthy)
        } else {
            Ok(())
        }
    }
}

/// Returns whether a member may start with an empty data directory that has this number. It may do
/// so only once: a second time it would have forgotten its votes.
pub fn may_claim(member: &Member, directory: u32) -> bool {
    member.is_added && [0, directory].contains(&member.directory)
}

/// Returns whether a member is known to understand changes of the members.
pub fn supports_changes(roster: &Roster, id: u64) -> bool {
    let published = roster
        .member(id)
        .map_or(0, |member| member.supported_version);
    roster.version.max(published) >= MEMBER_CHANGES
}
