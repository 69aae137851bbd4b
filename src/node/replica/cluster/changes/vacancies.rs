//! The leader's decisions about vacancies.
//!
//! The *wanted* members are the members and the vacancies together. So they begin as the current members,
//! and every call that adds or removes a member changes them, too.

use super::{LeaderView, Step, added_id};
use crate::cluster::context::{self, CallId};
use crate::consensus::MemberChange;
use quoin_etcd::Member;
use quoin_etcd::cluster::{MemberRefusal, WantMode, WantedMembers, check_urls};
use quoin_etcd::ids::{DirectoryId, MemberId};
use quoin_node_base::roster::has_started;
use quoin_state::limits::MEMBERS_MAX;
use quoin_state::rng::Rng;

impl LeaderView<'_> {
    /// Returns the next step towards the wanted members. Vacancies come first, because they cost nothing.
    pub(super) fn approach(
        &self,
        wanted: &WantedMembers,
        call: CallId,
    ) -> Result<Step, MemberRefusal> {
        let roster = self.roster;
        let is_listed = |place: &Member| wanted.members.iter().any(|it| it.shares_url(place));
        let has_listed_name = |place: &Member| {
            let mut names = wanted.members.iter().map(|it| &it.name);
            !place.name.is_empty() && names.any(|name| name.eq_ignore_ascii_case(&place.name))
        };
        let stays = |place: &Member| match wanted.mode {
            WantMode::Exactly => is_listed(place),
            // A vacancy takes the URLs that the list has for its name.
            WantMode::Also => is_listed(place) || !has_listed_name(place),
            WantMode::Without => !is_listed(place),
        };
        let adds = wanted.mode != WantMode::Without;
        let is_misplaced = |member: &Member| has_listed_name(member) && !is_listed(member);
        let is_renamed = |member: &Member| {
            let mut named = wanted.members.iter().filter(|it| !it.name.is_empty());
            // A member on the volume of another server has that server's name, until it is repaired.
            let has_own_entry = named.clone().any(|it| it.name == member.name);
            has_started(member)
                && !member.name.is_empty()
                && !has_own_entry
                && named.any(|it| it.shares_url(member))
        };
        let is_mistaken = |member| is_misplaced(member) || is_renamed(member);
        if adds && roster.members.iter().any(is_mistaken) {
            return Err(MemberRefusal::OtherUrls);
        }
        let is_new = |listed: &&Member| adds && roster.place_of(listed).is_none();
        let new: Vec<&Member> = wanted.members.iter().filter(is_new).collect();
        let staying: Vec<&Member> = roster.wanted().filter(|place| stays(place)).collect();
        if staying.len() + new.len() > MEMBERS_MAX {
            return Err(MemberRefusal::TooManyMembers);
        }
        // A single server takes its URLs from its flags, so it can move onto a vacancy, and leave a second one there.
        let is_duplicate = |vacancy: &Member| {
            roster
                .vacancies
                .iter()
                .any(|other| other.id < vacancy.id && other.shares_url(vacancy))
        };
        if let Some(vacancy) = roster
            .vacancies
            .iter()
            .find(|vacancy| !stays(vacancy) || is_duplicate(vacancy))
        {
            return self.remove(vacancy.id);
        }
        if let Some(first) = new
            .first()
            .filter(|_| roster.wanted().count() < MEMBERS_MAX)
        {
            return Ok(Step::of_vacancy(context::opened(&Member {
                id: self.unused_id(call),
                ..(*first).clone()
            })));
        }
        // Those that are down go first, so that the others keep a quorum. The leader goes last.
        let leaving = roster.members.iter().filter(|member| !stays(member));
        let rank = |member: &&Member| ((self.is_active)(member.id), member.id == self.leader);
        let leaving = leaving.min_by_key(rank).ok_or(MemberRefusal::AsWanted)?;
        if roster.voters.contains(&leaving.id) {
            let voters = staying.into_iter().chain(new).filter(|it| !it.is_learner);
            self.check_wanted_voters(&Vec::from_iter(voters))?;
        }
        self.remove(leaving.id)
    }

    /// Keeps a list with wrong URLs, or one that names members which are down, from costing good voters.
    fn check_wanted_voters(&self, wanted: &[&Member]) -> Result<(), MemberRefusal> {
        let runs = |id: &MemberId| self.roster.voters.contains(id) && (self.is_active)(*id);
        let running = wanted.iter().map(|voter| voter.id).filter(runs);
        if self.is_early {
            Err(MemberRefusal::Unhealthy)
        } else if running.count() <= wanted.len() / 2 {
            Err(MemberRefusal::WantedMissing)
        } else {
            Ok(())
        }
    }

    /// Returns the step that removes a member, and opens a vacancy in its place.
    pub(super) fn replace(&self, id: MemberId, call: CallId) -> Result<Step, MemberRefusal> {
        let member = self.find(id)?;
        if (self.is_active)(id) {
            return Err(MemberRefusal::Running);
        }
        // An entry that waits for a quorum could take effect when the member has long returned.
        let voters = &self.roster.voters;
        let running = voters.iter().filter(|voter| (self.is_active)(**voter));
        if self.is_early || running.count() <= voters.len() / 2 {
            return Err(MemberRefusal::Unhealthy);
        }
        // No server could fill a vacancy whose URLs do not fit in an entry.
        check_urls(&member.peer_urls).ok_or(MemberRefusal::NotFound)?;
        let vacancy = Member {
            id: self.unused_id(call),
            directory: None,
            ..member.clone()
        };
        Ok(Step {
            member: Some((member, MemberChange::Remove)),
            vacancy: Some(context::opened(&vacancy)),
        })
    }

    /// Returns the step that gives a vacancy to the server with this data directory.
    pub(super) fn admit(
        &self,
        vacancy: MemberId,
        directory: DirectoryId,
        overtakes: bool,
    ) -> Result<Step, MemberRefusal> {
        let roster = self.roster;
        let vacancy = roster.vacancy(vacancy).ok_or(MemberRefusal::NotFound)?;
        let catches_up = |member: &Member| roster.is_joining(member) && member.directory.is_some();
        if !overtakes && roster.members.iter().any(catches_up) {
            return Err(MemberRefusal::OtherJoins);
        }
        let member = Member {
            directory: Some(directory),
            is_added: true,
            ..vacancy.clone()
        };
        self.check_urls(&member)?;
        self.occupy(member, MemberChange::Learner)
    }

    /// Returns the step that exchanges the peer URLs of a member and of a vacancy.
    pub(super) fn relocate(&self, id: MemberId, vacancy: MemberId) -> Result<Step, MemberRefusal> {
        let member = self.find(id)?;
        let vacancy = self.roster.vacancy(vacancy);
        let vacancy = vacancy.ok_or(MemberRefusal::NotFound)?;
        let left = Member {
            name: String::new(),
            peer_urls: check_urls(&member.peer_urls).ok_or(MemberRefusal::NotFound)?,
            ..vacancy.clone()
        };
        let moved = Member {
            peer_urls: vacancy.peer_urls.clone(),
            ..member
        };
        Ok(Step {
            member: Some((moved, self.role(id))),
            vacancy: Some(context::opened(&left)),
        })
    }

    /// Returns an id for a vacancy. One call may need several.
    fn unused_id(&self, call: CallId) -> MemberId {
        let roster = self.roster;
        let is_unused = |id: &MemberId| {
            *id != MemberId::NONE
                && !roster.removed.contains(id)
                && roster.wanted().all(|it| it.id != *id)
        };
        let mut rng = Rng::new(added_id(call).0);
        let mut ids = std::iter::repeat_with(|| MemberId(rng.next_u64()));
        ids.find(is_unused).expect("the numbers have no end")
    }
}
