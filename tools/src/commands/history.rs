//! `history`: the versions of a key, and what each has changed.

use super::kv::Interval;
use super::revisions;
use crate::context::Context;
use crate::error::{CommandError, exit, exit_code};
use crate::go_text::lease_id;
use crate::output::{Format, WatchReport, format_bytes};
use clap::Args;
use quoin_client::{BlockingClient, ClientError, WatchEnd, WatchMessage};
use quoin_protocol::api::{Error, EventKind, OwnedEvent, RangeRequest, WatchCreate};
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant};

/// How long to wait for the history before its progress is requested again.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The key
    key: OsString,
    /// Show the revisions that have changed keys with this prefix, and who made them if they are audited
    #[arg(long)]
    prefix: bool,
    /// Show only what was deleted
    #[arg(long, requires = "prefix")]
    deletes: bool,
    /// Show only the newest versions [default: all; with --prefix, 50 revisions]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

/// Returns all changes of a key that are not compacted, the oldest first. If the key existed at the
/// compacted revision, the result begins with its state at that revision. Also returns the revision
/// at which the history begins.
fn changes(
    client: &BlockingClient,
    key: &[u8],
    patience: Duration,
) -> Result<(Vec<OwnedEvent>, i64), CommandError> {
    // Unlike a ping, a read includes all writes that were acknowledged, also on a follower.
    let current = client.get(key)?.header.revision;
    let mut until = Instant::now() + patience;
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
                until = Instant::now() + patience;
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
    if arguments.prefix {
        let keys = Interval::prefix(arguments.key.as_bytes());
        return revisions::list(
            context,
            &keys,
            arguments.deletes,
            arguments.limit.unwrap_or(50),
        );
    }
    let (client, limit) = (context.client(), arguments.limit.unwrap_or(usize::MAX));
    let patience = context.flags.command_timeout();
    let (changes, begins) = changes(&client, arguments.key.as_bytes(), patience)?;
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
        match change.kind {
            EventKind::Delete => writeln!(out, "revision {revision}: deleted")?,
            EventKind::Put => {
                let version = change.kv.version;
                let size = format_bytes(change.kv.value.len() as u64);
                write!(out, "revision {revision}: version {version}, {size}")?;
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
    let (before, after) = (
        String::from_utf8_lossy(before),
        String::from_utf8_lossy(after),
    );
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
        writeln!(out, "  - {}", line.escape_debug())?;
    }
    for line in &after[..after.len() - same_end] {
        writeln!(out, "  + {}", line.escape_debug())?;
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
