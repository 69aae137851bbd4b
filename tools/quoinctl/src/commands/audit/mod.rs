//! `audit`: who has changed or deleted a key, according to the audit log of a member.

mod files;

use self::files::{FileSearch, Found};
use super::cluster::status;
use crate::context::Context;
use crate::error::CommandError;
use crate::output::Format;
use crate::printable::escaped;
use clap::Args;
use quoin_state::audit::Page;
use serde_json::Value;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// The key
    key: OsString,
    /// Show only the newest changes
    #[arg(long, value_name = "N", default_value_t = usize::MAX, hide_default_value = true)]
    limit: usize,
    /// Search this audit log and its rotated files, instead of asking a server
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

pub fn audit(context: &mut Context<'_>, arguments: &AuditArgs) -> Result<(), CommandError> {
    context.output.format.is_json()?;
    let key = arguments.key.as_bytes();
    if let Some(path) = &arguments.file {
        return print(context, arguments, FileSearch::open(path, key)?);
    }
    // A cursor is valid only on the member that has returned it.
    let (remote, first) =
        context.first_remote(|remote| Ok((remote.clone(), remote.audit_page(key, None)?)))?;
    // Such a member searches its files without asking the others how far they are.
    let has_no_leader = status(&remote)?.leader == 0;
    let mut warnings = Vec::from_iter(has_no_leader.then(|| {
        let endpoint = &remote.endpoint;
        format!("{endpoint} has no leader, so it may lack the newest changes; ask another member")
    }));
    let mut first = Some(first);
    let mut next = None;
    let pages = std::iter::from_fn(|| {
        let page = match first.take() {
            Some(page) => Ok(page),
            None => remote.audit_page(key, Some(next.take()?)),
        };
        Some(page.map(|Page { lines, next: older }| {
            next = older;
            let warnings = std::mem::take(&mut warnings);
            Found { lines, warnings }
        }))
    });
    print(context, arguments, pages)
}

/// Prints the changes that each step finds, and warns where the audit log may lack some.
fn print(
    context: &mut Context<'_>,
    arguments: &AuditArgs,
    steps: impl Iterator<Item = Result<Found, CommandError>>,
) -> Result<(), CommandError> {
    let mut shown = 0;
    let mut coverage = Coverage::default();
    let mut is_complete = true;
    for found in steps {
        let found = found?;
        for warning in &found.warnings {
            is_complete = false;
            note(context, &format!("Warning: {warning}"))?;
        }
        for line in found.lines.lines() {
            if shown == arguments.limit {
                return Ok(());
            }
            // The server writes only printable ASCII, so the line is safe for a terminal.
            let is_plain = line.bytes().all(|byte| (b' '..=b'~').contains(&byte));
            let record = serde_json::from_str(line).ok().filter(|_| is_plain);
            let record: Value = record.unwrap_or_default();
            if matches!(record["event"].as_str(), Some("put" | "delete")) {
                shown += 1;
                match context.output.format {
                    Format::Json => context.line(line)?,
                    _ => context.line(describe(&record))?,
                }
            } else if let Some(warning) = coverage.warning(&record, arguments.key.as_bytes()) {
                is_complete = false;
                note(context, &format!("Warning: {warning}"))?;
            }
        }
        if shown == arguments.limit {
            return Ok(());
        }
    }
    match shown {
        0 => note(context, &coverage.nothing_found(is_complete)),
        _ => Ok(()),
    }
}

/// Writes a line to standard error, after the output so far.
fn note(context: &mut Context<'_>, text: &str) -> Result<(), CommandError> {
    context.output.printer.to.flush()?;
    eprintln!("{text}");
    Ok(())
}

/// Returns a field as text in which nothing can control a terminal.
fn field(record: &Value, name: &str) -> Option<String> {
    match &record[name] {
        Value::String(text) => Some(escaped(text)),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

fn describe(record: &Value) -> String {
    let [time, revision] = ["time", "revision"].map(|name| field(record, name).unwrap_or_default());
    let is_delete = record["event"] == "delete";
    let action = if is_delete { "deleted" } else { "written" };
    format!("{time}  revision {revision}  {action} {}", author(record))
}

/// Says by whom or why the change of a record was made.
pub fn author(record: &Value) -> String {
    let [call, user, address, lease] =
        ["call", "user", "address", "lease"].map(|name| field(record, name));
    let call = call.unwrap_or_default();
    if call == "LeaseExpire" {
        return format!("because lease {} expired", lease.unwrap_or_default());
    }
    let user = user.map_or("a client without a user".to_owned(), |user| {
        format!("user \"{user}\"")
    });
    let by = if record["automatic"] == true {
        "by the server for"
    } else {
        "by"
    };
    let address = address.map_or(String::new(), |address| format!(" at {address}"));
    let lease = lease.map_or(String::new(), |lease| format!(", lease {lease}"));
    format!("{by} {user}{address} ({call}{lease})")
}

/// What the lines so far, from the newest on, say about the completeness of the audit log.
#[derive(Default)]
struct Coverage {
    /// The time of the oldest event `open`.
    begins: Option<String>,
    /// Whether the prefixes of that event exclude the key.
    is_excluded: bool,
}

impl Coverage {
    fn warning(&mut self, record: &Value, key: &[u8]) -> Option<String> {
        let time = field(record, "time").unwrap_or_default();
        match record["event"].as_str() {
            Some("open") => {
                let prefixes = record["prefixes"].as_array().map_or(&[][..], Vec::as_slice);
                let has_key = |prefix: &Value| {
                    prefix
                        .as_str()
                        .is_some_and(|it| key.starts_with(it.as_bytes()))
                };
                let is_excluded = !prefixes.is_empty() && !prefixes.iter().any(has_key);
                let was_excluded = std::mem::replace(&mut self.is_excluded, is_excluded);
                self.begins = Some(time.clone());
                if is_excluded && !was_excluded {
                    return Some(format!(
                        "--audit-prefix excluded this key at {time}, so changes may be missing"
                    ));
                }
                (record["reason"] == "replaced")
                    .then(|| format!("another process moved or removed the records before {time}"))
            }
            // A gap without indexes concerns only logins and refusals.
            Some("gap") => {
                let first = field(record, "from_index")?;
                let last = field(record, "to_index")?;
                let reason = field(record, "reason").unwrap_or_default();
                Some(format!(
                    "changes of the log entries {first} to {last}, before {time}, may be missing ({reason}); ask another member"
                ))
            }
            Some("behind") => Some(
                "the newest records have not yet reached the member's disk; ask another member"
                    .to_owned(),
            ),
            _ => {
                Some("a part of the audit log is damaged or missing; ask another member".to_owned())
            }
        }
    }

    fn nothing_found(&self, is_complete: bool) -> String {
        let since = self
            .begins
            .as_ref()
            .map_or(String::new(), |time| format!(", which begins at {time},"));
        let end = if is_complete {
            ""
        } else {
            " in the parts that were searched; see the warnings"
        };
        format!("The audit log{since} has no change of this key{end}.")
    }
}
