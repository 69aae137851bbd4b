//! Begins a session: decides whether the server continues the history of the newest chain.
//!
//! Neither the cluster's id nor its revision shows that, because a restored cluster may repeat both.

use super::observer::Observer;
use super::recorder::Recorder;
use super::retention;
use super::shared::{Flag, RunArgs, Shared, say, while_alive};
use crate::archive::catalog::{Catalog, Problems, Span};
use crate::archive::chain::{Chain, SEGMENT, SNAPSHOT};
use crate::archive::proof::{self, Proof};
use crate::archive::replay::Replay;
use crate::archive::segment::{Kind, Trailer, file_error};
use crate::commands::changes::History;
use crate::commands::kv::Interval;
use crate::context::Context;
use crate::error::CommandError;
use crate::remote::watch::each_event;
use quoin_etcd::hash::Hasher;
use quoin_protocol::api::Header;
use quoin_state::apply::hashed_change;
use quoin_storage::mvcc::{Event, Revision};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

/// Up to this many bytes are replayed to compare hashes, which then takes less than a second.
const REPLAY_BYTES: u64 = 8 << 20;
/// Of a larger archive, the newest revisions are compared: at most these many,
const TAIL_MAX: i64 = 4_096;
/// and at least these many, or else it is replayed nevertheless.
const TAIL_MIN: usize = 256;
/// How long a member may be silent if there are others to ask.
const PATIENCE: Duration = Duration::from_millis(1_500);

/// Connects, and chooses the chain. With the reason of a `gap`, that is a new one.
pub fn begin<'a>(
    context: &Context<'_>,
    endpoint: &str,
    arguments: &'a RunArgs,
    gap: &mut Option<String>,
) -> Result<(Shared<'a>, Observer), CommandError> {
    let mut newest = newest_chain(&arguments.dir)?;
    check_space(&arguments.dir)?;
    let keys = Interval::prefix(b"");
    let history = History::on(context, context.remote(endpoint)?.connect()?, &keys);
    let server = &history.connection;
    let header = proof::read_at(server, 0, server.remote.timeout)?;
    let (observer, mark) = Observer::begin(server)?;
    let span = newest.spans.pop().filter(|span| !span.is_cut);
    if gap.is_none() {
        *gap = match &span {
            None => newest.problems.into_values().next_back(),
            Some(span) => match while_alive(server, || objection(&history, &header, span)) {
                // A new chain depends neither on the old files nor on temporary ones. But a full disk
                // must not end a chain, which could go on later.
                Err(CommandError::Damaged(what) | CommandError::Failed(what)) => {
                    check_space(&arguments.dir).map(|()| Some(what))?
                }
                objection => objection?,
            },
        };
    }
    let span = span.filter(|_| gap.is_none());
    let snapshot = span.as_ref().map_or(0, |span| span.newest_base().number);
    let (chain, end) = match span {
        Some(span) => (span.chain, span.end),
        None => (
            Chain::create(&arguments.dir)?,
            Trailer {
                cluster_id: header.cluster_id,
                revision: mark.revision,
                ..Trailer::default()
            },
        ),
    };
    if let Some(why) = gap.take() {
        say(format_args!(
            "the archive has a gap, and a new chain begins: {why}"
        ));
    }
    say(format_args!(
        "archiving {endpoint} into {}, after revision {}",
        chain.dir.display(),
        end.revision
    ));
    let mut recorder = Recorder::new(chain.clone(), end);
    // The last archiver may have ended before it could record its snapshot.
    recorder.add_snapshot(snapshot.max(end.snapshot));
    recorder.add_mark(mark);
    let has_others = context.endpoints.len() > 1 && context.flags.command_timeout.is_none();
    let shared = Shared {
        arguments,
        patience: if has_others {
            PATIENCE
        } else {
            server.remote.timeout
        },
        server: history.connection,
        chain,
        recorder: recorder.into(),
        is_downloading: false.into(),
        ended: Flag::default(),
    };
    Ok((shared, observer))
}

/// Fails if the disk cannot take a segment of some size.
fn check_space(dir: &Path) -> Result<(), CommandError> {
    let written = tempfile::tempfile_in(dir).and_then(|mut file| file.write_all(&vec![0; 1 << 20]));
    written.map_err(|error| file_error(dir, error))
}

/// Returns the catalog of the newest chain. Deletes what an archiver has left unfinished: parts of
/// files, and chains that never got a snapshot.
fn newest_chain(dir: &Path) -> Result<Catalog, CommandError> {
    for chain in Chain::all(dir)?.into_iter().rev() {
        chain
            .list()?
            .parts
            .iter()
            .try_for_each(|part| retention::remove(part))?;
        let catalog = Catalog::of(std::slice::from_ref(&chain), Problems::new())?;
        if !catalog.spans.is_empty() || !catalog.problems.is_empty() {
            return Ok(catalog);
        }
        retention::delete(&chain, None)?;
    }
    Ok(Catalog::default())
}

/// Returns why the server's next change must not be appended to an interval, if there is a reason.
fn objection(
    history: &History<'_>,
    header: &Header,
    span: &Span,
) -> Result<Option<String>, CommandError> {
    let revision = span.end.revision;
    if let Some(how) = proof::contradiction(header, span.end.cluster_id, revision) {
        return Ok(Some(how));
    }
    let replay = Replay::to_end(span, span.newest_base());
    let mut bytes = span.chain.size(replay.base.number, SNAPSHOT);
    let is_large = (replay.base.number..=span.end.number).any(|number| {
        bytes += span.chain.size(number, SEGMENT);
        bytes > REPLAY_BYTES
    });
    if is_large && has_same_tail(history, span)? {
        return Ok(None);
    }
    Ok(
        match proof::compare(&history.connection, &replay, history.patience)? {
            Proof::Same(_) => None,
            Proof::Different(how) => Some(how),
            Proof::Compacted => Some(format!(
                "the server has compacted revision {revision}, with which the archive ends"
            )),
        },
    )
}

/// Returns whether the server has enough of the newest revisions of an interval, with the same changes.
fn has_same_tail(history: &History<'_>, span: &Span) -> Result<bool, CommandError> {
    let add = |hashes: &mut BTreeMap<i64, u32>, event: &Event<'_>| {
        let hash = hashes.entry(event.revision.main).or_default();
        let mut hasher = Hasher::resume(*hash);
        hasher.add(&hashed_change(event));
        *hash = hasher.hash();
    };
    let (mut ours, mut theirs, last) = (BTreeMap::new(), BTreeMap::new(), span.end.revision);
    let mut bytes = 0;
    for number in (span.bases[0].number..=span.end.number).rev() {
        let (segment, mut position) = (span.chain.segment(number)?, Revision::NONE);
        if segment.trailer.revision <= last - TAIL_MAX
            || bytes > REPLAY_BYTES && ours.len() > TAIL_MIN
        {
            break;
        }
        bytes += segment.bytes;
        segment.verify(None)?;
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
