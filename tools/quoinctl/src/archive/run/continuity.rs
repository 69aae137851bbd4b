//! Decides whether a server continues a chain.
//!
//! The id of its history does not show that: a new cluster has none yet, and a copy of a data directory keeps it.

use super::shared::while_alive;
use crate::archive::proof::{self, Proof};
use crate::archive::replay::Replay;
use crate::archive::segment::{Kind, file_error};
use crate::archive::span::Span;
use crate::archive::storage::Location;
use crate::commands::changes::History;
use crate::error::CommandError;
use crate::remote::watch::each_event;
use quoin_etcd::hash::Hasher;
use quoin_state::apply::hash_change;
use quoin_storage::mvcc::{Event, Revision};
use std::collections::BTreeMap;
use std::io::Write as _;

/// Up to this many uncompressed bytes are replayed to compare hashes, which then takes less than a second.
const REPLAY_BYTES: u64 = 8 << 20;
/// In a larger archive, only the newest revisions are compared. This is their maximum number.
const TAIL_MAX: i64 = 4_096;
/// The minimum number of revisions to compare; with fewer, the archive is replayed anyway.
const TAIL_MIN: usize = 256;

/// Whether a server's next change may be appended to an interval, or the reason why not.
pub enum Continuity {
    Continues,
    /// It cannot be shown.
    Gap(String),
    /// The server has another history.
    Differs(String),
}

/// How much of an interval is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    /// Of a large archive, only the newest revisions.
    Usual,
    /// The hash of the whole store, since a server has had another one.
    WholeStore,
}

/// Compares an interval with a server that has reached its revision.
pub fn judge(
    server: &History<'_>,
    span: &Span,
    strictness: Strictness,
) -> Result<Continuity, CommandError> {
    match while_alive(&server.connection, || compare(server, span, strictness)) {
        // A new chain depends neither on the old files nor on temporary ones. But a full disk must
        // not end a chain, which could continue later.
        Err(CommandError::Damaged(what) | CommandError::Failed(what)) => {
            check_space(&span.chain.dir).map(|()| Continuity::Gap(what))
        }
        compared => compared,
    }
}

/// Fails if the disk cannot take a segment of some size.
pub fn check_space(dir: &Location) -> Result<(), CommandError> {
    let dir = dir.draft_dir();
    let written =
        tempfile::tempfile_in(&dir).and_then(|mut file| file.write_all(&vec![0; 1 << 20]));
    written.map_err(|error| file_error(&dir, error))
}

fn compare(
    server: &History<'_>,
    span: &Span,
    strictness: Strictness,
) -> Result<Continuity, CommandError> {
    let replay = Replay::to_end(span, span.newest_base());
    if strictness == Strictness::Usual && is_long(&replay)? && has_same_tail(server, span)? {
        return Ok(Continuity::Continues);
    }
    Ok(
        match proof::compare(&server.connection, &replay, server.timeout)? {
            Proof::Same(_) => Continuity::Continues,
            Proof::Different(how) => Continuity::Differs(how),
            Proof::Compacted => Continuity::Gap(format!(
                "the server has compacted revision {}, the last one in the archive",
                replay.revision
            )),
        },
    )
}

fn is_long(replay: &Replay) -> Result<bool, CommandError> {
    let Some(left) = REPLAY_BYTES.checked_sub(replay.base.bytes) else {
        return Ok(true);
    };
    let segments = replay.base.number..=replay.last;
    Ok(replay.chain.uncompressed_bytes(segments, left)? > left)
}

/// Returns whether the server has enough of the newest revisions of an interval, with the same changes.
fn has_same_tail(history: &History<'_>, span: &Span) -> Result<bool, CommandError> {
    let add = |hashes: &mut BTreeMap<i64, u32>, event: &Event<'_>| {
        let hash = hashes.entry(event.revision.main).or_default();
        let mut hasher = Hasher::resume(*hash);
        hash_change(&mut hasher, event).expect("a watch sends values as they were put");
        *hash = hasher.hash();
    };
    let mut ours = BTreeMap::new();
    let mut theirs = BTreeMap::new();
    let last = span.end.revision;
    let mut bytes = 0;
    for number in (span.first..=span.end.number).rev() {
        let segment = match span.chain.segment(number) {
            // The newest state does not need this one.
            Err(_) if number < span.newest_base().number => break,
            segment => segment?,
        };
        let mut position = Revision::NONE;
        if segment.trailer.revision <= last - TAIL_MAX
            || bytes > REPLAY_BYTES && ours.len() > TAIL_MIN
        {
            break;
        }
        bytes += segment.uncompressed_bytes()?;
        segment.read(Kind::Changes, |response| {
            each_event(response, &mut position, |event| {
                if event.revision.main > last - TAIL_MAX {
                    add(&mut ours, event);
                }
                Ok(())
            })
        })?;
    }
    let first = ours.keys().next().copied().unwrap_or(last + 1);
    let begins = history.read(first..=last, false, &mut |event| {
        add(&mut theirs, event);
        true
    })?;
    // The compacted revision may have lost some of its changes.
    let [ours, theirs] = [ours, theirs].map(|mut hashes| hashes.split_off(&(begins + 1)));
    Ok(ours.len() >= TAIL_MIN && ours == theirs)
}
