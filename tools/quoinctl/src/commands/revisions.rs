//! `history --prefix`: the revisions that have changed some keys, and who has made them.

use super::audit::author;
use super::changes::History;
use super::kv::Interval;
use crate::archive::{ArchiveReader, Seen};
use crate::context::Context;
use crate::error::CommandError;
use crate::go_text::quote;
use crate::printable::escaped;
use crate::remote::Remote;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quoin_storage::mvcc::Event;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Instant;

/// The number of keys that are shown for a revision.
const SHOWN_KEYS: usize = 5;

/// What a revision has changed.
#[derive(Default)]
struct Summary {
    revision: i64,
    written: usize,
    deleted: usize,
    /// The first changes: what happened, and to which key.
    shown: Vec<(&'static str, Vec<u8>)>,
    /// The record of the first change in the audit log.
    audit: Option<Value>,
    /// Its time in an archive.
    seen: Option<Seen>,
}

/// Prints the newest `limit` revisions, the oldest of them first: of an archive, or else of the server.
pub fn list(
    context: &mut Context<'_>,
    keys: &Interval,
    only_deletes: bool,
    limit: usize,
    archive: Option<(ArchiveReader, RangeInclusive<i64>)>,
) -> Result<(), CommandError> {
    let is_json = context.output.format.is_json()?;
    let mut found = VecDeque::new();
    let mut count = 0;
    let mut last = 0;
    let mut add = |event: &Event<'_>| {
        if last != event.revision.main {
            (last, count) = (event.revision.main, count + 1);
            found.push_back(Summary {
                revision: last,
                ..Summary::default()
            });
            if count > limit {
                found.pop_front();
            }
        }
        if let Some(summary) = found.back_mut() {
            summary.add(event.tombstone, event.key);
        }
        true
    };
    let mut begins = 1;
    if let Some((archive, revisions)) = archive {
        archive.changes(revisions, &mut |event| {
            if keys.contains(event.key) && (event.tombstone || !only_deletes) {
                add(event);
            }
            Ok(())
        })?;
        let mut times = archive.times(found.iter().map(|it| it.revision))?;
        found
            .iter_mut()
            .for_each(|it| it.seen = times.remove(&it.revision));
    } else {
        let history = History::open(context, keys)?;
        begins = history.read(1..=history.newest()?, only_deletes, &mut add)?;
        add_authors(&history.connection.remote, &mut found);
    }
    if count > limit {
        eprintln!("These are the newest {limit} of {count} revisions; see --limit and --deletes.");
    } else if begins > 1 {
        eprintln!(
            "The history before revision {begins} is compacted, so older changes are missing."
        );
    } else if count == 0 {
        eprintln!("No such change of a key with this prefix was found.");
    }
    found.iter().try_for_each(|summary| {
        if is_json {
            context.line(summary.json())
        } else {
            context.line(summary.text())
        }
    })
}

/// Searches the audit log for the revisions, the newest first, within the time limit of one request.
fn add_authors(remote: &Remote, found: &mut VecDeque<Summary>) {
    let began = Instant::now();
    for summary in found.iter_mut().rev() {
        let mut from = None;
        let revision = summary.revision;
        loop {
            if began.elapsed() > remote.timeout {
                return eprintln!(
                    "The search of the audit log has stopped at revision {revision}; raise --command-timeout."
                );
            }
            // The history does not depend on an audit log, nor on the right to read it.
            let Ok(page) = remote.audit_page(&summary.shown[0].1, from) else {
                return;
            };
            let mut records = page.lines.lines().flat_map(serde_json::from_str::<Value>);
            let record =
                records.find(|it| it["revision"].as_i64().is_some_and(|at| at <= revision));
            from = page.next;
            if record.is_some() || from.is_none() {
                summary.audit = record.filter(|record| record["revision"] == revision);
                break;
            }
        }
    }
}

impl Summary {
    fn add(&mut self, is_delete: bool, key: &[u8]) {
        let (count, action) = if is_delete {
            (&mut self.deleted, "deleted")
        } else {
            (&mut self.written, "written")
        };
        *count += 1;
        if self.shown.len() < SHOWN_KEYS {
            self.shown.push((action, key.to_vec()));
        }
    }

    fn text(&self) -> String {
        let counts = [(self.deleted, "deleted"), (self.written, "written")];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let counts: Vec<_> = counts
            .map(|(count, action)| format!("{count} {action}"))
            .collect();
        let mut text = format!("revision {}: {}", self.revision, counts.join(", "));
        text.extend(self.seen.map(|seen| format!(" {seen}")));
        if let Some(record) = &self.audit {
            let time = record["time"].as_str().unwrap_or_default();
            text += &format!(" at {} {}", escaped(time), author(record));
        }
        for (action, key) in &self.shown {
            text += &format!("\n  {action} {}", quote(key));
        }
        match self.written + self.deleted - self.shown.len() {
            0 => text,
            more => format!("{text}\n  and {more} more"),
        }
    }

    fn json(&self) -> Value {
        let shown = self
            .shown
            .iter()
            .map(|(action, key)| json!({"action": action, "key": BASE64_STANDARD.encode(key)}));
        let mut summary = json!({
            "revision": self.revision,
            "written": self.written,
            "deleted": self.deleted,
            "first": Value::from_iter(shown),
            "audit": self.audit,
        });
        self.seen.iter().for_each(|seen| seen.add_to(&mut summary));
        summary
    }
}
