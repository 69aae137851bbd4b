//! The members of the cluster, put together from the places that know something about them.
//!
//! The meta page has their ids and roles. For the rest, what a change of the membership has recorded
//! comes first, then what the member has published, and last what this member knew at its start.

use crate::cluster_version::{cluster_version, reached_version};
use crate::membership::Membership;
use quoin_etcd::Member;
use quoin_etcd::ids::MemberId;
use quoin_protocol::api::PublishMemberRequest;
use quoin_state::apply::{Failure, member_record, roster_record, vacancy_records};
use quoin_storage::mvcc::{self, Meta};
use quoin_storage::tree::{Reader, TreeId, TreeRead};

/// The members according to one state of a store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Roster {
    /// All members, in the order of their ids.
    pub members: Vec<Member>,
    /// The ids of those that vote. A member that was added as a voter is not among them before it
    /// has caught up, although [`Member::is_learner`] is false.
    pub voters: Vec<MemberId>,
    /// The ids of the last members that were removed.
    pub removed: Vec<MemberId>,
    /// The members that the operator wants, and that the cluster does not have yet.
    pub vacancies: Vec<Member>,
    /// The cluster version.
    pub version: u8,
}

impl Roster {
    /// Reads the members. `conf_state` is that of the meta page. `known` are the members at the
    /// start of the member `own`, whose entry there has its current settings.
    pub fn read(
        tree: &impl TreeRead,
        conf_state: &[u8],
        own: MemberId,
        known: &[Member],
    ) -> Result<Roster, Failure> {
        let membership = match conf_state {
            [] => Membership::initial(&known.iter().map(|member| member.id.0).collect::<Vec<_>>()),
            stored => Membership::decode(stored).map_err(|_| damaged())?,
        };
        let ids = membership.ids();
        let read = |id: MemberId| {
            let known = known.iter().find(|member| member.id == id);
            read_member(tree, id, known, id == own)
        };
        let mut roster = Roster {
            members: ids
                .iter()
                .copied()
                .map(MemberId)
                .map(read)
                .collect::<Result<_, _>>()?,
            voters: membership.roles.voters.into_iter().map(MemberId).collect(),
            removed: membership.removed.into_iter().map(MemberId).collect(),
            vacancies: read_vacancies(tree)?,
            version: 0,
        };
        roster.version = roster.version_after(tree, &[])?;
        Ok(roster)
    }

    /// Returns the cluster version that these members have once the `unapplied` commands are applied to their `tree`.
    pub fn version_after(
        &self,
        tree: &impl TreeRead,
        unapplied: &[PublishMemberRequest<'_>],
    ) -> Result<u8, Failure> {
        // The server that takes a vacancy may be the last one that is not upgraded yet.
        if self.vacancies.is_empty() || self.members.len() == 1 {
            let ids = self.members.iter().map(|member| member.id.0);
            cluster_version(tree, ids, unapplied)
        } else {
            reached_version(tree)
        }
    }

    /// Like [`Roster::read`], from the newest published root.
    pub fn read_newest(
        reader: &Reader,
        own: MemberId,
        known: &[Member],
    ) -> Result<Roster, Failure> {
        let tree = reader.pin();
        Roster::read(
            &tree,
            &Meta::decode(tree.user_data())?.conf_state,
            own,
            known,
        )
    }

    /// Returns the member with this id.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns the vacancy with this id.
    pub fn vacancy(&self, id: MemberId) -> Option<&Member> {
        self.vacancies.iter().find(|vacancy| vacancy.id == id)
    }

    /// Returns the members and the vacancies.
    pub fn wanted(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().chain(&self.vacancies)
    }

    /// Returns the member or the vacancy that has one of a server's peer URLs.
    pub fn place_of(&self, server: &Member) -> Option<&Member> {
        self.wanted().find(|place| place.shares_url(server))
    }

    /// Returns whether a member was added as a voter, and has yet to catch up.
    pub fn is_joining(&self, member: &Member) -> bool {
        !member.is_learner && !self.voters.contains(&member.id)
    }

    /// Returns the members and vacancies without which a restored cluster does not serve.
    pub fn awaited(&self) -> impl Iterator<Item = &Member> {
        self.wanted().filter(|place| place.is_awaited)
    }

    /// Returns the member or vacancy that must get its vote before the member `own` is ready.
    pub fn lacking(&self, own: MemberId) -> Option<&Member> {
        let joining = self.member(own).filter(|own| self.is_joining(own));
        joining.or_else(|| self.awaited().next())
    }

    /// Returns whether every voter has published its name and addresses.
    pub fn is_published(&self) -> bool {
        let mut voters = self.voters.iter().filter_map(|id| self.member(*id));
        voters.all(has_started)
    }

    /// Returns the record with the name and addresses that the member `own` has yet to publish. Returns
    /// `None` if `tree` has this record, if `own` is not a member, or if it is the only one.
    pub fn unpublished_record(
        &self,
        tree: &impl TreeRead,
        own: MemberId,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let Some(member) = self.member(own).filter(|_| self.members.len() > 1) else {
            return Ok(None);
        };
        // Only changes of the membership decide these fields.
        let record = Member {
            is_learner: false,
            is_added: false,
            is_awaited: false,
            ..member.clone()
        }
        .encode();
        Ok((member_record(tree, own.0)? != Some(&record)).then_some(record))
    }
}

/// Returns whether a member has ever served.
pub fn has_started(member: &Member) -> bool {
    !member.client_urls.is_empty() || member.supported_version > 0
}

fn read_member(
    tree: &impl TreeRead,
    id: MemberId,
    known: Option<&Member>,
    is_own: bool,
) -> Result<Member, Failure> {
    let decode = |record| Member::decode(record).map_err(|_| damaged());
    let published = member_record(tree, id.0)?.map(decode).transpose()?;
    let recorded = roster_record(tree, id.0)?.map(decode).transpose()?;
    let sources = || recorded.iter().chain(&published).chain(known);
    let describes = known.filter(|_| is_own).or(published.as_ref()).or(known);
    let mut urls = sources().map(|source| &source.peer_urls);
    Ok(Member {
        id,
        peer_urls: urls
            .find(|urls| !urls.is_empty())
            .cloned()
            .unwrap_or_default(),
        directory: sources().find_map(|source| source.directory),
        is_learner: recorded.as_ref().is_some_and(|record| record.is_learner),
        is_added: recorded.as_ref().is_some_and(|record| record.is_added),
        is_awaited: recorded.as_ref().is_some_and(|record| record.is_awaited),
        ..describes.cloned().unwrap_or_default()
    })
}

fn read_vacancies(tree: &impl TreeRead) -> Result<Vec<Member>, Failure> {
    let read = |(id, record): (u64, Vec<u8>)| {
        let record = Member::decode(&record).map_err(|_| damaged())?;
        Ok(Member {
            id: MemberId(id),
            ..record
        })
    };
    vacancy_records(tree)?.into_iter().map(read).collect()
}

fn damaged() -> Failure {
    mvcc::Error::corrupt(TreeId::State, b"", "an invalid member record").into()
}
