//! The leader's decision about a request to change the members.
//!
//! Every new member begins without a vote, so that no addition can cost the quorum. If a voter was
//! asked for, the leader promotes the member when it has caught up. Clients see it as a voter from
//! the beginning, and so do the checks that they know from etcd.

mod vacancies;

use super::context::{self, CallId};
use crate::consensus::MemberChange;
use crate::messages::MembershipRequest;
use quoin_etcd::Member;
use quoin_etcd::cluster::{MemberRefusal, MemberRequest};
use quoin_etcd::ids::{DirectoryId, MemberId};
use quoin_node_base::roster::{Roster, has_started};
use quoin_state::apply::{RecordChange, RosterChange};
use quoin_state::limits::MEMBERS_MAX;
use quoin_state::rng::Rng;

/// The settings that decide about changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeRules {
    /// The maximum number of learners.
    pub learners_max: usize,
    /// Whether changes are refused after which a majority of the voters would not run.
    pub is_strict: bool,
    /// Whether all changes are refused, because the server deletes its data when it ends.
    pub is_temporary: bool,
}

impl Default for ChangeRules {
    fn default() -> ChangeRules {
        ChangeRules {
            learners_max: 1,
            is_strict: true,
            is_temporary: false,
        }
    }
}

/// What the leader knows when it decides.
pub struct LeaderView<'v> {
    /// The members after all changes that are in the log.
    pub roster: &'v Roster,
    /// The leader's id.
    pub leader: MemberId,
    /// The leader's settings.
    pub rules: ChangeRules,
    /// Whether a member has responded recently.
    pub is_active: &'v dyn Fn(MemberId) -> bool,
    /// Whether a member has nearly all entries.
    pub is_in_sync: &'v dyn Fn(MemberId) -> bool,
    /// Whether it is too early to tell from `is_active` who runs: this member has only just begun to lead,
    /// or a member may have ended just before the request.
    pub is_early: bool,
}

/// Returns the id of the member that a call adds: random, because the `boot` number of
/// each incarnation is.
pub fn added_id(call: CallId) -> MemberId {
    let seed = Rng::new(call.incarnation.boot).next_u64() ^ call.incarnation.member;
    MemberId(Rng::new(seed.wrapping_add(call.number)).next_u64().max(1))
}

/// One entry of the log: it changes a member, a vacancy, or both.
struct Step {
    /// The member and its new role.
    member: Option<(Member, MemberChange)>,
    vacancy: Option<RecordChange>,
}

impl Step {
    fn of_member(member: Member, role: MemberChange) -> Step {
        Step {
            member: Some((member, role)),
            vacancy: None,
        }
    }

    fn of_vacancy(vacancy: RecordChange) -> Step {
        Step {
            member: None,
            vacancy: Some(vacancy),
        }
    }
}

impl LeaderView<'_> {
    /// Returns the change that carries out a request. For [`MemberRequest::Want`], that is only its next
    /// step, which answers nobody; when none is left, the result is [`MemberRefusal::AsWanted`].
    pub fn decide(
        &self,
        call: CallId,
        request: &MemberRequest,
    ) -> Result<MembershipRequest, MemberRefusal> {
        if self.rules.is_temporary {
            return Err(MemberRefusal::Temporary);
        }
        let step = match *request {
            MemberRequest::Add {
                ref peer_urls,
                is_learner,
            } => self.add(Member {
                id: added_id(call),
                peer_urls: peer_urls.clone(),
                is_learner,
                is_added: true,
                ..Member::default()
            })?,
            MemberRequest::Remove(id) => self.remove(id)?,
            MemberRequest::Update(id, ref peer_urls) => {
                let member = Member {
                    peer_urls: peer_urls.clone(),
                    ..self.find(id)?
                };
                self.check_urls(&member)?;
                self.occupy(member, self.role(id))?
            }
            MemberRequest::Promote(id) => match self.find(id)? {
                member if !member.is_learner => return Err(MemberRefusal::NotLearner),
                _ if !(self.is_in_sync)(id) => return Err(MemberRefusal::NotInSync),
                member => promotion(member),
            },
            MemberRequest::Bind(id, directory) => match self.find(id)? {
                member if may_bind(&member, directory) => Step::of_member(
                    Member {
                        directory: Some(directory),
                        ..member
                    },
                    self.role(id),
                ),
                _ => return Err(MemberRefusal::OtherDirectory),
            },
            MemberRequest::Want(ref wanted) => {
                return Ok(self.entry(CallId::NONE, self.approach(wanted, call)?));
            }
            MemberRequest::Replace(id) => self.replace(id, call)?,
            MemberRequest::Admit {
                vacancy,
                directory,
                overtakes,
            } => self.admit(vacancy, directory, overtakes)?,
            MemberRequest::Relocate { member, vacancy } => self.relocate(member, vacancy)?,
        };
        Ok(self.entry(call, step))
    }

    fn add(&self, member: Member) -> Result<Step, MemberRefusal> {
        self.check_addition(&member)?;
        self.occupy(member, MemberChange::Learner)
    }

    /// Returns the step that gives a member its URLs, and closes the vacancy that has them.
    fn occupy(&self, member: Member, role: MemberChange) -> Result<Step, MemberRefusal> {
        let mut vacancies = self
            .roster
            .vacancies
            .iter()
            .filter(|it| it.shares_url(&member));
        let vacancy = vacancies.next().map(|it| context::removed(it.id));
        if vacancies.next().is_some() {
            return Err(MemberRefusal::UrlExists);
        }
        Ok(Step {
            member: Some((member, role)),
            vacancy,
        })
    }

    fn remove(&self, id: MemberId) -> Result<Step, MemberRefusal> {
        if self.roster.vacancy(id).is_some() {
            return Ok(Step::of_vacancy(context::removed(id)));
        }
        let member = self.find(id)?;
        self.check_removal(id)?;
        Ok(Step::of_member(member, MemberChange::Remove))
    }

    fn entry(&self, call: CallId, step: Step) -> MembershipRequest {
        let role = match (&step.member, &step.vacancy) {
            (Some((member, role)), _) => (member.id.0, *role),
            // Raft has no vacancies, and the removal of an id that it does not know changes nothing.
            (None, Some(vacancy)) => (vacancy.id, MemberChange::Remove),
            (None, None) => unreachable!("a step changes a member or a vacancy"),
        };
        let roster = RosterChange {
            member: step.member.map(|(member, role)| match role {
                MemberChange::Remove => context::removed(member.id),
                MemberChange::Voter | MemberChange::Learner => context::recorded(&member),
            }),
            vacancy: step.vacancy,
            version_floor: self.roster.version,
        };
        MembershipRequest {
            call,
            roster,
            changes: vec![role],
        }
    }

    /// Returns the promotion of a member that was added as a voter, if one has caught up.
    pub fn due_promotion(&self) -> Option<MembershipRequest> {
        let is_due =
            |member: &&Member| self.roster.is_joining(member) && (self.is_in_sync)(member.id);
        let member = self.roster.members.iter().find(is_due)?;
        Some(self.entry(CallId::NONE, promotion(member.clone())))
    }

    fn find(&self, id: MemberId) -> Result<Member, MemberRefusal> {
        self.roster
            .member(id)
            .cloned()
            .ok_or(MemberRefusal::NotFound)
    }

    fn role(&self, id: MemberId) -> MemberChange {
        if self.roster.voters.contains(&id) {
            MemberChange::Voter
        } else {
            MemberChange::Learner
        }
    }

    fn check_urls(&self, member: &Member) -> Result<(), MemberRefusal> {
        let mut members = self.roster.members.iter();
        if members.any(|other| other.id != member.id && other.shares_url(member)) {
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
        let others = self.roster.wanted().filter(|other| !other.shares_url(new));
        if others.count() >= MEMBERS_MAX {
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

    fn check_removal(&self, id: MemberId) -> Result<(), MemberRefusal> {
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

fn promotion(member: Member) -> Step {
    let voter = Member {
        is_learner: false,
        is_awaited: false,
        ..member
    };
    Step::of_member(voter, MemberChange::Voter)
}

/// Returns whether a member may start with an empty data directory that has this id. It may do
/// so only once: a second time it would have forgotten its votes.
pub fn may_bind(member: &Member, directory: DirectoryId) -> bool {
    member.is_added && member.directory.is_none_or(|known| known == directory)
}
