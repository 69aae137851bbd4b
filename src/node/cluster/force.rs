//! Makes a member the only one of its cluster, after the majority is lost.

use super::context::{self, CallId};
use crate::consensus::confchange::{KIND_CHANGE, changed_members, encode_change};
use crate::consensus::{EntryId, LogEntry, MemberChange, RecoveredLog};
use crate::peer::cluster_version::MEMBER_CHANGES;
use bytes::Bytes;
use quoin_etcd::Member;
use quoin_storage::log::{HardState, LogError, LogWriter};

/// Appends entries that make `own` a voter and remove all others, and commits them with one durable
/// write. That commits the whole log: acknowledged writes may lie beyond the known commit index.
/// `members` are the ids as of the last applied entry.
pub fn remove_others(
    log: &mut LogWriter,
    recovered: &mut RecoveredLog,
    own: &Member,
    mut members: Vec<u64>,
) -> Result<(), LogError> {
    for entry in &recovered.entries {
        members.extend(changed_members(entry.kind, &entry.data));
    }
    members.sort_unstable();
    members.dedup();
    let own = Member {
        is_learner: false,
        ..own.clone()
    };
    let others = members.into_iter().filter(|id| *id != own.id);
    let removals = others.map(|id| (id, MemberChange::Remove, None));
    let changes = [(own.id, MemberChange::Voter, Some(&own))].into_iter();
    let term = recovered.hard_state.term + 1;
    let entries = (recovered.last_index + 1..).zip(changes.chain(removals));
    let entries: Vec<LogEntry> = entries
        .map(|(index, (id, role, record))| {
            let context = context::encode(CallId::NONE, MEMBER_CHANGES, id, record);
            LogEntry {
                index,
                term,
                kind: KIND_CHANGE,
                data: encode_change(&context, id, role).into(),
                context: Bytes::new(),
            }
        })
        .collect();
    let last = recovered.last_index + entries.len() as u64;
    let hard_state = HardState {
        term,
        vote: own.id,
        commit: last,
    };
    log.append(Some(&hard_state), entries.iter().map(LogEntry::as_ref))?;
    for entry in entries {
        let index = entry.index;
        recovered.terms.push(EntryId { index, term });
        recovered.entries.push(entry);
    }
    (recovered.hard_state, recovered.last_index) = (hard_state, last);
    Ok(())
}
