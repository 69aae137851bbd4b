//! Makes a member the only one of its cluster, after quorum loss.

use super::context::{self, CallId};
use crate::consensus::confchange::{KIND_CHANGE, encode_change};
use crate::consensus::{LogEntry, MemberChange, RecoveredLog};
use crate::internal_commands::InternalCommands;
use bytes::Bytes;
use quoin_etcd::Member;
use quoin_etcd::ids::{HistoryId, MemberId};
use quoin_node_base::cluster_version::MINIMUM;
use quoin_state::apply::{BumpCommand, RosterChange, set_history_id};
use quoin_state::command::Incarnation;
use quoin_storage::log::{HardState, LogError, LogWriter};

/// The history that a forced recovery begins.
#[derive(Debug, Clone, Copy)]
pub struct NewHistory {
    /// Its id.
    pub id: HistoryId,
    /// Whether it begins with a revision bump.
    pub bumps: bool,
}

/// Appends entries that make `own` a voter and remove all others, and commits them with one durable
/// write. That commits the whole log: acknowledged writes may lie beyond the known commit index.
/// `members` are the ids as of the last applied entry. The others may go on, so the history gets a new id.
pub fn remove_others(
    log: &mut LogWriter,
    recovered: &mut RecoveredLog,
    own: &Member,
    mut members: Vec<MemberId>,
    history: NewHistory,
) -> Result<(), LogError> {
    members.extend(&recovered.unapplied.changed_members);
    members.sort_unstable();
    members.dedup();
    let own = Member {
        is_learner: false,
        is_awaited: false,
        ..own.clone()
    };
    let others = members.into_iter().filter(|id| *id != own.id);
    let removals = others.map(|id| (context::removed(id), MemberChange::Remove));
    let changes = [(context::recorded(&own), MemberChange::Voter)].into_iter();
    let changes = changes.chain(removals).map(|(member, role)| {
        let id = member.id;
        let change = RosterChange {
            member: Some(member),
            vacancy: None,
            version_floor: MINIMUM,
        };
        let context = context::encode(CallId::NONE, &change);
        (KIND_CHANGE, encode_change(&context, id, role).into())
    });
    renew_history(log, recovered, own.id, history, changes)
}

/// Gives the history a new id, appends further entries with their kinds, and commits the whole log.
pub fn renew_history(
    log: &mut LogWriter,
    recovered: &mut RecoveredLog,
    own: MemberId,
    history: NewHistory,
    changes: impl IntoIterator<Item = (u8, Bytes)>,
) -> Result<(), LogError> {
    let term = recovered.hard_state.term + 1;
    let mut commands = InternalCommands::new(Incarnation {
        member: own.0,
        boot: history.id.get(),
    });
    commands.add(&set_history_id(&history.id.get().to_le_bytes()));
    if history.bumps {
        commands.add_bump(BumpCommand::MarkDue);
    }
    let renewal = commands.take().expect("it has a command");
    let contents = [(0, renewal)].into_iter().chain(changes);
    let entries: Vec<LogEntry> = (recovered.last_index + 1..)
        .zip(contents)
        .map(|(index, (kind, data))| LogEntry {
            index,
            term,
            kind,
            data,
            context: Bytes::new(),
        })
        .collect();
    let last = recovered.last_index + entries.len() as u64;
    let hard_state = HardState {
        term,
        vote: own.0,
        commit: last,
    };
    recovered.append(log, hard_state, entries)
}
