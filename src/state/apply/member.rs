//! The records of members: those that they publish about themselves, and those that changes of the
//! membership write.

use super::envelope::Origin;
use super::failure::Failure;
use super::progress::CommandStatus;
use crate::auth::AuthState;
use quoin_etcd::ids::HistoryId;
use quoin_protocol::api::{PublishMemberRequest, Request};
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{self, Meta};
use quoin_storage::tree::{TreeRead, TreeWrite};
use std::collections::BTreeMap;

/// Stores the record of a member, and replaces the previous one.
pub(super) fn publish<T: TreeWrite>(
    tree: &mut T,
    request: &PublishMemberRequest<'_>,
) -> Result<CommandStatus, Failure> {
    let name = request.member_id.to_be_bytes();
    state::put(tree, StateKind::MEMBER, &name, request.record)?;
    Ok(CommandStatus::HeaderOnly)
}

/// Returns the record that a member has published last.
pub fn member_record(tree: &impl TreeRead, member_id: u64) -> Result<Option<&[u8]>, Failure> {
    let name = member_id.to_be_bytes();
    Ok(state::get(tree, StateKind::MEMBER, &name)?)
}

/// No member has this id, so its record holds the id of the history. Every release with clusters stores such
/// a record and copies it to new members, and no backup contains it.
const HISTORY: u64 = 0;

/// Returns the command that gives the store's history this id, in little-endian.
pub fn set_history_id(record: &[u8; 8]) -> Request<'_> {
    Request::PublishMember(PublishMemberRequest {
        member_id: HISTORY,
        record,
    })
}

/// Returns whether a command is the one of `--force-new-cluster`. Fronts name a history only when it has no id.
#[inline]
pub(super) fn renews_history(request: &Request<'_>, origin: &Origin<'_>) -> bool {
    matches!((request, origin), (Request::PublishMember(it), Origin::Replica) if it.member_id == HISTORY)
}

/// Returns the id of the store's history, if a command has set it.
pub fn history_id(tree: &impl TreeRead) -> Result<Option<HistoryId>, Failure> {
    Ok(member_record(tree, HISTORY)?.and_then(decode_history_id))
}

/// Returns the id in a command of [`set_history_id`].
pub fn history_in(request: &Request<'_>) -> Option<HistoryId> {
    match request {
        Request::PublishMember(it) if it.member_id == HISTORY => decode_history_id(it.record),
        _ => None,
    }
}

fn decode_history_id(record: &[u8]) -> Option<HistoryId> {
    HistoryId::decode(u64::from_le_bytes(*record.first_chunk()?))
}

/// No member has this id either. Its record says from where in an archive the store was restored. It
/// begins with the id of that history; only `quoinctl` interprets the rest.
const PARENT: u64 = u64::MAX;

/// Records from where a new store was restored.
pub fn set_parent(tree: &mut impl TreeWrite, record: &[u8; 24]) -> Result<(), mvcc::Error> {
    state::put(tree, StateKind::MEMBER, &PARENT.to_be_bytes(), record)
}

/// Returns the record of [`set_parent`].
pub fn parent(tree: &impl TreeRead) -> Result<Option<[u8; 24]>, Failure> {
    let record = member_record(tree, PARENT)?;
    Ok(record.and_then(<[u8]>::first_chunk).copied())
}

/// Nor has any member this id. Its record holds the ids of the last terms; only consensus interprets it.
const LINEAGE: u64 = u64::MAX - 1;

/// Returns the command that stores the lineage of the log.
pub fn set_lineage(record: &[u8]) -> Request<'_> {
    Request::PublishMember(PublishMemberRequest {
        member_id: LINEAGE,
        record,
    })
}

/// Returns the record in a command of [`set_lineage`].
pub fn lineage_in<'r>(request: &Request<'r>) -> Option<&'r [u8]> {
    match request {
        Request::PublishMember(it) if it.member_id == LINEAGE => Some(it.record),
        _ => None,
    }
}

/// Returns the record of the last [`set_lineage`].
pub fn lineage_record(tree: &impl TreeRead) -> Result<Option<&[u8]>, Failure> {
    member_record(tree, LINEAGE)
}

/// Nor has any member this id. Its record says that authentication has been enabled at some time.
const AUTH_SETUP: u64 = u64::MAX - 2;

/// Returns the command that records that authentication has been enabled.
pub fn record_auth_setup() -> Request<'static> {
    Request::PublishMember(PublishMemberRequest {
        member_id: AUTH_SETUP,
        record: &[1],
    })
}

/// Returns whether a store is new in the sense of `--require-auth-setup`: it holds no key, no history and no
/// lease, and has neither authentication nor the record of [`record_auth_setup`].
pub fn awaits_auth_setup(tree: &impl TreeRead, meta: &Meta) -> Result<bool, mvcc::Error> {
    // The revision would not show that, because an empty store can be bumped, too.
    Ok(meta.live_bytes == 0
        && !AuthState::decode(&meta.extra)?.is_enabled
        && state::get(tree, StateKind::MEMBER, &AUTH_SETUP.to_be_bytes())?.is_none())
}

/// What a change of the membership stores besides the roles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RosterChange {
    /// The member that is changed, if any.
    pub member: Option<RecordChange>,
    /// The vacancy that is opened or closed, if any.
    pub vacancy: Option<RecordChange>,
    /// The cluster version never falls below this again.
    pub version_floor: u8,
}

/// The change of a member or of a vacancy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordChange {
    /// Its id.
    pub id: u64,
    /// Its new record; `None` if it is removed.
    pub record: Option<Vec<u8>>,
}

/// The name of a vacancy's record is this byte and the id, and so longer than that of a member's.
const VACANCY: u8 = 0xff;

fn vacancy_name(id: u64) -> [u8; 9] {
    let mut name = [VACANCY; 9];
    name[1..].copy_from_slice(&id.to_be_bytes());
    name
}

/// Stores a change of the membership.
pub fn change_roster<T: TreeWrite>(tree: &mut T, change: &RosterChange) -> Result<(), Failure> {
    if let Some(member) = &change.member {
        let name = member.id.to_be_bytes();
        if let Some(record) = &member.record {
            state::put(tree, StateKind::ROSTER, &name, record)?;
        } else {
            state::remove(tree, StateKind::ROSTER, &name)?;
            state::remove(tree, StateKind::MEMBER, &name)?;
        }
    }
    if let Some(vacancy) = &change.vacancy {
        let name = vacancy_name(vacancy.id);
        if let Some(record) = &vacancy.record {
            state::put(tree, StateKind::ROSTER, &name, record)?;
        } else {
            state::remove(tree, StateKind::ROSTER, &name)?;
        }
    }
    let floor = version_floor(tree)?.max(change.version_floor);
    Ok(state::put(tree, StateKind::ROSTER, b"", &[floor])?)
}

/// Returns the records of the vacancies by their ids. A *vacancy* is the place of a member that the
/// operator wants, and that the cluster does not have yet.
pub fn vacancy_records(tree: &impl TreeRead) -> Result<BTreeMap<u64, Vec<u8>>, Failure> {
    let mut records = BTreeMap::new();
    state::scan(tree, StateKind::ROSTER, &[VACANCY], &mut |name, record| {
        if let Ok([_, id @ ..]) = <[u8; 9]>::try_from(name) {
            records.insert(u64::from_be_bytes(id), record.to_vec());
        }
        true
    })?;
    Ok(records)
}

/// Closes all vacancies.
pub(super) fn close_vacancies(tree: &mut impl TreeWrite) -> Result<(), Failure> {
    for id in vacancy_records(&*tree)?.into_keys() {
        state::remove(tree, StateKind::ROSTER, &vacancy_name(id))?;
    }
    Ok(())
}

/// Returns the record that the last change of a member has written.
pub fn roster_record(tree: &impl TreeRead, member_id: u64) -> Result<Option<&[u8]>, Failure> {
    let name = member_id.to_be_bytes();
    Ok(state::get(tree, StateKind::ROSTER, &name)?)
}

/// Returns the lowest version that the cluster may have; 0 if its members have never changed.
pub fn version_floor(tree: &impl TreeRead) -> Result<u8, Failure> {
    let stored = state::get(tree, StateKind::ROSTER, b"")?;
    Ok(stored.and_then(<[u8]>::first).copied().unwrap_or(0))
}
