//! The context of a log entry that changes the membership: who has asked for the change, and what
//! it stores. `docs/reference/formats.md` describes the bytes.

use quoin_etcd::Member;
use quoin_etcd::cluster::check_urls;
use quoin_etcd::pb::{Fields, put_element, put_u64};
use quoin_state::apply::RosterChange;
use quoin_state::command::MemberRun;

/// The value of the first field.
const FORMAT_VERSION: u64 = 1;

/// In place of the version floor: the entry stores nothing but the roles, as members do whose release
/// knows no roster.
pub const ROLES_ONLY: u8 = 0;

/// Identifies a request to change the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallId {
    /// The run of the member that has received the request.
    pub run: MemberRun,
    /// The number of the request in that run, from 1 on.
    pub number: u64,
}

impl CallId {
    /// Stands for changes for which nobody waits.
    pub const NONE: CallId = CallId {
        run: MemberRun { member: 0, boot: 0 },
        number: 0,
    };
}

/// Returns the context of a change. `record` is `None` if the member is removed.
pub fn encode(call: CallId, version_floor: u8, member: u64, record: Option<&Member>) -> Vec<u8> {
    let (CallId { run, number }, floor) = (call, version_floor.into());
    let mut context = Vec::new();
    for (field, number) in (1..).zip([FORMAT_VERSION, run.member, run.boot, number, floor, member])
    {
        put_u64(&mut context, field, number);
    }
    if let Some(record) = record {
        // A member publishes its other fields itself.
        let record = Member {
            // URLs from a founder's flags may be too long. The published ones then stay in force.
            peer_urls: check_urls(&record.peer_urls).unwrap_or_default(),
            is_learner: record.is_learner,
            directory: record.directory,
            is_added: record.is_added,
            ..Member::default()
        };
        put_element(&mut context, 7, &record.encode());
    }
    context
}

/// Decodes a context; `None` if it has another form. The entry then changes only roles.
pub fn decode(context: &[u8]) -> Option<(CallId, RosterChange)> {
    let (mut numbers, mut record, mut fields) = ([0; 6], None, Fields::of(context));
    while let Some((field, value)) = fields.field().ok()? {
        match numbers.get_mut(field as usize - 1) {
            Some(number) => *number = value.number()?,
            None if field == 7 => record = Some(value.bytes()?),
            None => return None,
        }
    }
    let [FORMAT_VERSION, member, boot, number, floor, changed] = numbers else {
        return None;
    };
    record.map(Member::decode).transpose().ok()?;
    let run = MemberRun { member, boot };
    let change = RosterChange {
        member: changed,
        record: record.map(<[u8]>::to_vec),
        version_floor: u8::try_from(floor).ok()?,
    };
    Some((CallId { run, number }, change))
}
