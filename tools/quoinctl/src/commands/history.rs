//! `history`: the versions of a key, and what each has changed.

use super::kv::Interval;
use super::revisions;
use crate::archive::{ArchiveReader, Doubt, Period, Seen};
use crate::context::Context;
use crate::error::{CommandError, exit, exit_code, failed};
use crate::go_text::lease_id;
use crate::output::{Format, WatchReport, format_bytes};
use crate::printable::escaped;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use quoin_client::{BlockingClient, ClientError, WatchEnd, WatchMessage};
use quoin_protocol::api::{Error, EventKind, OwnedEvent, OwnedKeyValue, RangeRequest, WatchCreate};
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long to wait for the history before its progress is requested again.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The key
    key: OsString,
    /// Show the revisions that changed keys with this prefix, and who made them if they are audited
    #[arg(long)]
    prefix: bool,
    /// Show only what was deleted
    #[arg(long, requires = "prefix")]
    deletes: bool,
    /// Show only the newest versions [default: all; with --prefix or --from, 50]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Read this archive instead of the server, and show the time of each change
    #[arg(long, value_name = "ARCHIVE")]
    from: Option<PathBuf>,
    /// Read the history of this chain of the archive, instead of the current one
    #[arg(long, value_name = "NAME", requires = "from")]
    chain: Option<String>,
    /// Show only the changes in this time range: 14:05..14:07, or '10m ago..'
    #[arg(long, value_name = "TIME_RANGE", value_parser = Period::parse, requires = "from")]
    time: Option<Period>,
}

/// Returns all changes of a key that are not compacted, the oldest first. If the key existed at the
/// compacted revision, the result begins with its state at that revision. Also returns the revision
/// at which the history begins.
fn changes(
    client: &BlockingClient,
    key: &[u8],
    timeout: Duration,
) -> Result<(Vec<OwnedEvent>, i64), CommandError> {
    // Unlike a ping, a read includes all writes that were acknowledged, also on a follower.
    let current = client.get(key)?.header.revision;
    let mut until = Instant::now() + timeout;
    let mut stream = client.watch_stream();
    let mut create = WatchCreate {
        key,
        start_revision: 1,
        ..WatchCreate::default()
    };
    stream.watch(&create);
    let mut found = Vec::new();
    loop {
        // The server reports a revision as its progress after it has sent all changes up to that
        // revision. It ignores the request while it still reads the history, so each pass of the
        // loop repeats the request.
        stream.request_progress();
        match stream.next(PAUSE)? {
            Some(WatchMessage::Events { events, .. }) => {
                let is_last = events.last().is_some_and(|e| e.kv.mod_revision >= current);
                found.extend(events);
                until = Instant::now() + timeout;
                if is_last {
                    return Ok((found, create.start_revision));
                }
            }
            Some(WatchMessage::Progress { revision, .. }) if revision >= current => {
                return Ok((found, create.start_revision));
            }
            Some(WatchMessage::Ended { reason, .. }) => {
                let WatchEnd::Compacted { revision } = reason else {
                    let message = format!("the history cannot be read: {reason:?}");
                    return Err(exit(exit_code::ERROR, message));
                };
                found = version_before(client, key, revision)?.into_iter().collect();
                // A watch from the next revision would miss a deletion at this one, and would
                // report no progress while the next revision does not exist.
                create.start_revision = revision;
                stream.watch(&create);
            }
            Some(_) => {}
            None if Instant::now() < until => {}
            None => {
                let message =
                    "the server did not send the history in time; raise --command-timeout";
                return Err(exit(exit_code::ERROR, message));
            }
        }
    }
}

/// Returns the version that a key has at the compacted revision, if an earlier revision wrote it.
fn version_before(
    client: &BlockingClient,
    key: &[u8],
    revision: i64,
) -> Result<Option<OwnedEvent>, ClientError> {
    let read = client.range(RangeRequest {
        key,
        revision,
        ..RangeRequest::default()
    });
    let kvs = match read {
        // After another compaction, the next watch ends as well, and names the new revision.
        Err(ClientError::Refused(Error::Compacted)) => Vec::new(),
        read => read?.body.kvs,
    };
    let older = kvs.into_iter().find(|kv| kv.mod_revision < revision);
    Ok(older.map(|kv| OwnedEvent {
        kind: EventKind::Put,
        kv,
        prev_kv: None,
    }))
}

pub fn history(context: &mut Context<'_>, arguments: &HistoryArgs) -> Result<(), CommandError> {
    let open = |address| {
        let archive = ArchiveReader::open(address, arguments.chain.as_deref(), None, true)?;
        let revisions = arguments.time.map_or(Ok(1..=i64::MAX), |it| {
            archive.revisions_in(it, Doubt::Include)
        });
        revisions.map(|revisions| (archive, revisions))
    };
    let archive = arguments.from.as_deref().map(open).transpose()?;
    let limit = arguments.limit.unwrap_or(50);
    if arguments.prefix {
        let keys = Interval::prefix(arguments.key.as_bytes());
        return revisions::list(context, &keys, arguments.deletes, limit, archive);
    } else if let Some((archive, revisions)) = archive {
        return archived_versions(
            context,
            &archive,
            revisions,
            arguments.key.as_bytes(),
            limit,
        );
    }
    let client = context.client();
    let limit = arguments.limit.unwrap_or(usize::MAX);
    let timeout = context.flags.command_timeout();
    let (changes, begins) = changes(&client, arguments.key.as_bytes(), timeout)?;
    if begins > 1 && changes.len() < limit {
        eprintln!(
            "The history before revision {begins} is compacted, so older versions may be missing."
        );
    }
    let first = changes.len().saturating_sub(limit);
    if context.output.format != Format::Simple {
        return context.output.print(&WatchReport {
            header: client.ping()?,
            events: &changes[first..],
            ..WatchReport::default()
        });
    }
    write_versions(context, &changes, first, &BTreeMap::new())
}

/// Prints the newest `limit` versions of a key among some revisions of an archive.
fn archived_versions(
    context: &mut Context<'_>,
    archive: &ArchiveReader,
    revisions: RangeInclusive<i64>,
    key: &[u8],
    limit: usize,
) -> Result<(), CommandError> {
    let is_json = context.output.format.is_json()?;
    let mut changes = VecDeque::new();
    archive.changes(revisions, &mut |event| {
        if event.key == key {
            // One more stays, for the first difference.
            changes.drain(..changes.len().saturating_sub(limit));
            let kv = OwnedKeyValue {
                key: key.to_vec(),
                create_revision: event.create_revision,
                mod_revision: event.revision.main,
                version: event.version,
                value: event.value.decompress(key).map_err(failed)?.into_owned(),
                lease: event.lease,
            };
            let kind = if event.tombstone {
                EventKind::Delete
            } else {
                EventKind::Put
            };
            changes.push_back(OwnedEvent {
                kind,
                kv,
                prev_kv: None,
            });
        }
        Ok(())
    })?;
    let first = changes.len().saturating_sub(limit);
    let changes = Vec::from(changes);
    if first > 0 {
        eprintln!("These are the newest {limit} versions; see --limit and --time.");
    }
    let times = archive.times(changes[first..].iter().map(|it| it.kv.mod_revision))?;
    if changes.is_empty() && !is_json {
        return Err(exit(
            exit_code::ERROR,
            "the archive has no such change of the key",
        ));
    } else if !is_json {
        return write_versions(context, &changes, first, &times);
    }
    changes[first..].iter().try_for_each(|OwnedEvent { kind, kv, .. }| {
        let value = (*kind == EventKind::Put).then(|| BASE64_STANDARD.encode(&kv.value));
        let mut version = json!({"revision": kv.mod_revision, "version": kv.version, "lease": kv.lease, "value": value});
        times.get(&kv.mod_revision).iter().for_each(|seen| seen.add_to(&mut version));
        context.line(version)
    })
}

/// Prints the changes from the one at `first` on.
fn write_versions(
    context: &mut Context<'_>,
    changes: &[OwnedEvent],
    first: usize,
    times: &BTreeMap<i64, Seen>,
) -> Result<(), CommandError> {
    if changes.is_empty() {
        return Err(exit(
            exit_code::ERROR,
            "the key was never written, or its versions were compacted",
        ));
    }
    let out = &mut *context.output.printer.to;
    for (at, change) in changes.iter().enumerate().skip(first) {
        let before = at
            .checked_sub(1)
            .map_or(&b""[..], |before| &changes[before].kv.value);
        let revision = change.kv.mod_revision;
        let time = times
            .get(&revision)
            .map(|seen| format!(" {seen}"))
            .unwrap_or_default();
        match change.kind {
            EventKind::Delete => writeln!(out, "revision {revision}: deleted{time}")?,
            EventKind::Put => {
                let version = change.kv.version;
                let size = format_bytes(change.kv.value.len() as u64);
                write!(out, "revision {revision}: version {version}{time}, {size}")?;
                match change.kv.lease {
                    0 => writeln!(out)?,
                    lease => writeln!(out, ", lease {}", lease_id(lease))?,
                }
                write_difference(before, &change.kv.value, out)?;
            }
        }
    }
    Ok(())
}

/// Writes the old lines and the new lines, without the equal lines at the beginning and at the end.
fn write_difference(before: &[u8], after: &[u8], out: &mut dyn Write) -> io::Result<()> {
    let before = String::from_utf8_lossy(before);
    let after = String::from_utf8_lossy(after);
    let (before, after): (Vec<&str>, Vec<&str>) =
        (before.lines().collect(), after.lines().collect());
    let equal = |(a, b): &(&&str, &&str)| a == b;
    let same_start = before.iter().zip(&after).take_while(equal).count();
    let (before, after) = (&before[same_start..], &after[same_start..]);
    let same_end = before
        .iter()
        .rev()
        .zip(after.iter().rev())
        .take_while(equal)
        .count();
    for line in &before[..before.len() - same_end] {
        writeln!(out, "  - {}", escaped(line))?;
    }
    for line in &after[..after.len() - same_end] {
        writeln!(out, "  + {}", escaped(line))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::write_difference;

    #[test]
    fn only_lines_that_differ_are_shown() {
        for (before, after, expected) in [
            ("a\nb\nc", "a\nx\ny\nc", "  - b\n  + x\n  + y\n"),
            ("a\na", "a\na\na", "  + a\n"),
            ("", "a", "  + a\n"),
            ("a", "a", ""),
        ] {
            let mut out = Vec::new();
            write_difference(before.as_bytes(), after.as_bytes(), &mut out).expect("memory");
            assert_eq!(String::from_utf8(out).expect("text"), expected);
        }
    }
}
