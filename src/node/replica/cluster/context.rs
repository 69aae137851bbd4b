//! The context of a log entry that changes the membership: who has asked for the change, and what
//! it stores. `docs/reference/formats.md` describes the bytes.

use quoin_etcd::Member;
use quoin_etcd::cluster::{URL_BYTES_MAX, check_urls};
use quoin_etcd::ids::MemberId;
use quoin_etcd::pb::{Value, put_element, put_u64, read_fields};
use quoin_state::apply::{RecordChange, RosterChange};
use quoin_state::command::Incarnation;

/// The value of the first field.
const FORMAT_VERSION: u64 = 1;

/// The fields with the ids of the member and of the vacancy. The record of each follows its id.
const MEMBER: u32 = 6;
const MEMBER_RECORD: u32 = MEMBER + 1;
const VACANCY: u32 = 8;
const VACANCY_RECORD: u32 = VACANCY + 1;

/// In place of the version floor: the entry stores nothing but the roles. This release only reads such entries. Earlier
/// ones write them while a member may know no roster.
pub const ROLES_ONLY: u8 = 0;

/// Identifies a request to change the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallId {
    /// The incarnation of the member that has received the request.
    pub incarnation: Incarnation,
    /// The number of the request in that incarnation, from 1 on.
    pub number: u64,
}

impl CallId {
    /// Stands for changes for which nobody waits.
    pub const NONE: CallId = CallId {
        incarnation: Incarnation { member: 0, boot: 0 },
        number: 0,
    };
}

/// Returns the change of a member that gets this record. The member publishes its other fields itself.
pub fn recorded(member: &Member) -> RecordChange {
    RecordChange {
        id: member.id.0,
        record: Some(record_of(member).encode()),
    }
}

/// Returns the change that opens a vacancy.
pub fn opened(vacancy: &Member) -> RecordChange {
    let mut record = record_of(vacancy);
    // The name only serves messages, and must not take the space of the URLs.
    let texts = record.peer_urls.iter().chain([&vacancy.name]);
    if texts.map(|text| text.len() + 3).sum::<usize>() <= URL_BYTES_MAX {
        record.name.clone_from(&vacancy.name);
    }
    RecordChange {
        id: vacancy.id.0,
        record: Some(record.encode()),
    }
}

/// Returns the change that removes a member, or closes a vacancy.
pub fn removed(id: MemberId) -> RecordChange {
    RecordChange {
        id: id.0,
        record: None,
    }
}

fn record_of(member: &Member) -> Member {
    Member {
        // URLs from an initial member's flags may be too long. The published ones then stay in force.
        peer_urls: check_urls(&member.peer_urls).unwrap_or_default(),
        is_learner: member.is_learner,
        directory: member.directory,
        is_added: member.is_added,
        is_awaited: member.is_awaited,
        ..Member::default()
    }
}

/// Returns the context of a change.
pub fn encode(call: CallId, change: &RosterChange) -> Vec<u8> {
    let CallId {
        incarnation,
        number,
    } = call;
    let floor = change.version_floor.into();
    let mut context = Vec::new();
    for (field, number) in (1..).zip([
        FORMAT_VERSION,
        incarnation.member,
        incarnation.boot,
        number,
        floor,
    ]) {
        put_u64(&mut context, field, number);
    }
    for (field, change) in [(MEMBER, &change.member), (VACANCY, &change.vacancy)] {
        let Some(change) = change else { continue };
        put_u64(&mut context, field, change.id);
        if let Some(record) = &change.record {
            put_element(&mut context, field + 1, record);
        }
    }
    context
}

/// Decodes a context; `None` if it has another form. The entry then changes only roles.
pub fn decode(context: &[u8]) -> Option<(CallId, RosterChange)> {
    let mut numbers = [0; 5];
    let mut member = removed(MemberId::NONE);
    let mut vacancy = removed(MemberId::NONE);
    let record = |value: Value<'_>| {
        let record = value.bytes()?;
        Member::decode(record).is_ok().then(|| record.to_vec())
    };
    read_fields(context, |field, value| {
        match field {
            MEMBER => member.id = value.number()?,
            MEMBER_RECORD => member.record = Some(record(value)?),
            VACANCY => vacancy.id = value.number()?,
            VACANCY_RECORD => vacancy.record = Some(record(value)?),
            _ => *numbers.get_mut(field as usize - 1)? = value.number()?,
        }
        Some(())
    })?;
    let [FORMAT_VERSION, caller, boot, number, floor] = numbers else {
        return None;
    };
    let incarnation = Incarnation {
        member: caller,
        boot,
    };
    let change = RosterChange {
        member: Some(member).filter(|member| member.id != 0),
        vacancy: Some(vacancy).filter(|vacancy| vacancy.id != 0),
        version_floor: u8::try_from(floor).ok()?,
    };
    Some((
        CallId {
            incarnation,
            number,
        },
        change,
    ))
}
