//! `make-mirror`, `export` and `import`: copies pairs to another server, to a file, and back.

use super::batch::{Batch, Destination};
use super::json_lines::Objects;
use super::kv::Interval;
use super::pages::{compacted_too_early, read_pages};
use crate::context::Context;
use crate::credentials::UserFlags;
use crate::error::{CommandError, exit, exit_code, refused};
use crate::identity;
use crate::password::Secret;
use crate::protection::TlsFlags;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use clap::builder::BoolishValueParser;
use quoin_client::{WatchEnd, WatchMessage};
use quoin_protocol::api::{EventKind, OwnedEvent, WatchCreate};
use serde_json::{Value, json};
use std::ffi::{OsStr, OsString};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How often a mirror prints the number of copied changes.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// The most changes in one transaction: the default limit of quoin and etcd.
const CHANGES_MAX: usize = 128;

#[derive(Debug, Args)]
pub struct MirrorArgs {
    /// The address of the destination server
    destination: String,
    /// Copy only the keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Copy only the changes from this revision on, not the existing keys
    #[arg(long, value_name = "REVISION")]
    #[arg(default_value_t = 0, hide_default_value = true)]
    rev: i64,
    /// The maximum number of changes per transaction
    #[arg(long, value_name = "N")]
    #[arg(default_value_t = CHANGES_MAX)]
    max_txn_ops: usize,
    /// Replace the prefix with this one at the destination
    #[arg(long, value_name = "PREFIX", conflicts_with = "no_dest_prefix")]
    dest_prefix: Option<OsString>,
    /// Write the keys without the prefix at the destination
    #[arg(long)]
    no_dest_prefix: bool,
    /// The CA bundle that verifies the destination's certificates
    #[arg(long, value_name = "FILE")]
    dest_cacert: Option<OsString>,
    /// The client certificate for the destination
    #[arg(long, value_name = "FILE")]
    dest_cert: Option<OsString>,
    /// The private key for --dest-cert
    #[arg(long, value_name = "FILE")]
    dest_key: Option<OsString>,
    /// The user at the destination. Without a password, quoinctl prompts for one
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    dest_user: Option<Secret>,
    /// The password for --dest-user, whose name may then contain a colon
    #[arg(long, value_name = "PASSWORD")]
    dest_password: Option<Secret>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "true")]
    #[arg(action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    dest_insecure_transport: bool,
}

impl MirrorArgs {
    /// Returns the flags for the user at the destination.
    pub fn user(&self) -> UserFlags {
        UserFlags::new(self.dest_user.clone(), self.dest_password.clone())
    }

    /// Returns the key at the destination.
    fn destination_key(&self, key: &[u8]) -> Vec<u8> {
        let prefix = match (&self.dest_prefix, self.no_dest_prefix) {
            (_, true) => OsStr::new(""),
            (Some(prefix), false) if !prefix.is_empty() => prefix,
            _ => &self.prefix,
        };
        let rest = key.strip_prefix(self.prefix.as_bytes()).unwrap_or(key);
        [prefix.as_bytes(), rest].concat()
    }
}

/// What to do after a mirror has ended with an error. With `--rev`, the new mirror could skip
/// changes. A store that is not empty could keep keys that were deleted in the meantime.
const NEW_MIRROR: &str = "start the new mirror without --rev, and into an empty store";

/// Says which of the two servers has refused the user.
fn at_destination(error: CommandError) -> CommandError {
    match error.auth_error() {
        Some(_) => {
            error.with_step("the error is from the destination, whose flags begin with --dest-")
        }
        None => error,
    }
}

/// Copies the existing pairs, and adds their number to `copied`. Returns the revision at which they
/// were read.
fn copy_pairs(
    arguments: &MirrorArgs,
    context: &Context<'_>,
    interval: &Interval,
    batch: &mut Batch,
    copied: &mut usize,
) -> Result<i64, CommandError> {
    let read = read_pages(&context.client(), &interval.request(), |page| {
        let kvs = page.body.kvs;
        *copied += kvs.len();
        kvs.into_iter()
            .try_for_each(|kv| batch.add(arguments.destination_key(&kv.key), Some(kv.value), None))
            .map_err(at_destination)
    });
    let written = read.and_then(|read_at| batch.flush().map(|()| read_at).map_err(at_destination));
    written.map_err(|error| match *copied {
        0 => error,
        _ => context.explain(error).with_step(NEW_MIRROR),
    })
}

/// Returns the server that the flags `--dest-…` describe.
fn destination(context: &Context<'_>, arguments: &MirrorArgs) -> Result<Destination, CommandError> {
    let tls = TlsFlags {
        cacert: arguments.dest_cacert.clone(),
        cert: arguments.dest_cert.clone(),
        private_key: arguments.dest_key.clone(),
        insecure_skip_tls_verify: false,
        insecure_transport: arguments.dest_insecure_transport,
    };
    let server = std::slice::from_ref(&arguments.destination);
    let ask = || {
        context
            .flags
            .ask_password("Destination Password: ", server, &tls)
    };
    let login = arguments.user().login(ask)?;
    Ok(Destination {
        client: context.client_of(&arguments.destination, &tls, login.as_deref())?,
        servers: vec![context.flags.remote(&arguments.destination, &tls)?],
        user: identity::describe(login.as_deref(), &tls, server),
    })
}

/// Copies the existing pairs, and then each change as it happens, until an error occurs.
pub fn make_mirror(context: &mut Context<'_>, arguments: &MirrorArgs) -> Result<(), CommandError> {
    let mut batch = Batch::new(destination(context, arguments)?, arguments.max_txn_ops);
    let interval = Interval::prefix(arguments.prefix.as_bytes());
    let mut copied = 0;
    let start_revision = match arguments.rev {
        ..=1 => copy_pairs(arguments, context, &interval, &mut batch, &mut copied)? + 1,
        revision => revision,
    };
    // Readers at the destination should see a revision whole, unless --max-txn-ops says otherwise.
    batch.may_split = false;
    let mut stream = context.client().watch_stream();
    stream.watch(&WatchCreate {
        key: &interval.key,
        range_end: &interval.end,
        start_revision,
        ..WatchCreate::default()
    });
    let mut next_report = Instant::now() + REPORT_INTERVAL;
    loop {
        let timeout = next_report.saturating_duration_since(Instant::now());
        match stream.next(timeout)? {
            Some(WatchMessage::Events { events, .. }) => {
                copied += events.len();
                copy_events(arguments, &mut batch, events).map_err(at_destination)?;
            }
            Some(WatchMessage::Ended { reason, .. }) => {
                return Err(match reason {
                    WatchEnd::Compacted { .. } => compacted_too_early().with_step(NEW_MIRROR),
                    WatchEnd::Refused { reason } => refused(reason),
                    other => exit(exit_code::ERROR, format_args!("the watch ended: {other:?}")),
                });
            }
            _ => {}
        }
        if Instant::now() >= next_report {
            next_report += REPORT_INTERVAL;
            context.line_now(copied)?;
        }
    }
}

/// Copies events, with a separate transaction for each revision.
fn copy_events(
    arguments: &MirrorArgs,
    batch: &mut Batch,
    events: Vec<OwnedEvent>,
) -> Result<(), CommandError> {
    let mut revision = 0;
    for event in events {
        if event.kv.mod_revision > revision {
            batch.flush()?;
            revision = event.kv.mod_revision;
        }
        let value = (event.kind == EventKind::Put).then_some(event.kv.value);
        batch.add(arguments.destination_key(&event.kv.key), value, None)?;
    }
    batch.flush()
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Export only the keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Include keys with a lease, which 'import' would write without one
    #[arg(long)]
    leased: bool,
}

/// Writes bytes as a member of a JSON object: as text if they are valid UTF-8, otherwise as base64 under
/// another name.
fn write_member(line: &mut Vec<u8>, name: &str, bytes: &[u8]) -> io::Result<()> {
    match std::str::from_utf8(bytes) {
        Ok(text) => {
            write!(line, r#""{name}":"#)?;
            Ok(serde_json::to_writer(line, text)?)
        }
        Err(_) => write!(line, r#""{name}_base64":"{}""#, STANDARD.encode(bytes)),
    }
}

/// Replaces `line` with the line of a pair.
fn write_line(line: &mut Vec<u8>, key: &[u8], value: &[u8]) -> io::Result<()> {
    line.clear();
    line.push(b'{');
    write_member(line, "key", key)?;
    line.push(b',');
    write_member(line, "value", value)?;
    line.write_all(b"}\n")
}

/// Returns the bytes that [`write_member`] has written.
fn extract(object: &Value, name: &str) -> Option<Vec<u8>> {
    if let Some(text) = object[name].as_str() {
        return Some(text.as_bytes().to_vec());
    }
    let text = object[format!("{name}_base64")].as_str()?;
    STANDARD.decode(text).ok()
}

/// Prints each pair as a line of JSON, and at the end a line with their number, for example
/// `{"keys":2}`. Without that line, `import` could not notice that an export has failed.
pub fn export(context: &mut Context<'_>, arguments: &ExportArgs) -> Result<(), CommandError> {
    let interval = Interval::prefix(arguments.prefix.as_bytes());
    let mut exported = 0u64;
    let mut left_out = 0;
    let mut line = Vec::new();
    let client = context.client();
    read_pages(&client, &interval.request(), |page| {
        for kv in page.body.kvs {
            if kv.lease != 0 && !arguments.leased {
                left_out += 1;
                continue;
            }
            write_line(&mut line, &kv.key, &kv.value)?;
            context.output.printer.to.write_all(&line)?;
            exported += 1;
        }
        Ok(())
    })?;
    context.line(json!({"keys": exported}))?;
    let prefix = &arguments.prefix;
    // Users take the argument for the name of the output.
    if prefix == "-" || exported + left_out == 0 && !prefix.is_empty() {
        eprintln!(
            "{exported} keys with the prefix {prefix:?} were exported. The argument is a prefix, not \
             a file; for all keys, run 'quoinctl export > FILE'"
        );
    }
    if left_out > 0 {
        eprintln!("{left_out} keys with a lease were left out; --leased includes them");
    }
    Ok(())
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// A file that 'export' wrote; standard input if it is '-' or not given
    file: Option<PathBuf>,
}

/// Writes the pairs of one or more exports, up to 128 in each transaction.
pub fn import(context: &mut Context<'_>, arguments: &ImportArgs) -> Result<(), CommandError> {
    let objects = Objects::open(arguments.file.as_deref());
    let objects = objects.map_err(|message| exit(exit_code::INVALID_INPUT, message))?;
    let destination = Destination {
        client: context.client(),
        servers: context.remotes(),
        user: context.user(),
    };
    let mut batch = Batch::new(destination, CHANGES_MAX);
    let imported = import_objects(objects, &mut batch);
    // An invalid line may leave a transaction under way. Its error is at an earlier line, so it comes first.
    batch.settle()?;
    context.line(format_args!("imported {} keys", imported?))
}

/// Writes the pairs of the input, and returns their number.
fn import_objects(mut objects: Objects, batch: &mut Batch) -> Result<u64, CommandError> {
    let mut count = 0;
    // The pairs of the current export; `None` after its last line.
    let mut pairs = Some(0);
    while let Some(object) = objects.next().transpose() {
        let invalid = |what: String| {
            let line = objects.line;
            let message =
                format!("line {line}: {what}; the pairs before it may have been imported");
            exit(exit_code::INVALID_INPUT, message)
        };
        let object = object.map_err(invalid)?;
        if let Some(expected) = object.get("keys").filter(|_| object.get("key").is_none()) {
            let expected = expected.as_u64().ok_or_else(|| {
                invalid(format!(
                    "the number of keys must be an integer, not {expected}"
                ))
            })?;
            let found = pairs.take().unwrap_or(0);
            if found != expected {
                return Err(invalid(format!(
                    "the export has {expected} keys, not {found}"
                )));
            }
            continue;
        }
        let (Some(key), Some(value)) = (extract(&object, "key"), extract(&object, "value")) else {
            return Err(invalid(
                "a key and a value are expected, both as strings".to_owned(),
            ));
        };
        batch.add(key, Some(value), Some(objects.line))?;
        pairs = Some(pairs.unwrap_or(0) + 1);
        count += 1;
    }
    batch.flush()?;
    if let Some(found) = pairs {
        return Err(exit(
            exit_code::INVALID_INPUT,
            format_args!(
                "imported {count} keys, but the export is not complete: its last line is \
                 missing\nexport again; if the lines are from another tool or an earlier \
                 version, append the line {{\"keys\":{found}}}"
            ),
        ));
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        mirror: MirrorArgs,
    }

    #[test]
    fn a_mirror_may_have_another_prefix() {
        for (flags, expected) in [
            (&["--prefix", "a/"][..], "a/k/a/"),
            (&["--prefix", "a/", "--dest-prefix", "b/"], "b/k/a/"),
            (&["--prefix", "a/", "--no-dest-prefix"], "k/a/"),
            (&["--dest-prefix", "b/"], "b/a/k/a/"),
            (&[], "a/k/a/"),
        ] {
            let line = ["make-mirror", "x:1"].iter().chain(flags);
            let line = Line::try_parse_from(line).unwrap_or_else(|e| panic!("{e}"));
            let key = line.mirror.destination_key(b"a/k/a/");
            assert_eq!(key, expected.as_bytes(), "{flags:?}");
        }
    }

    #[test]
    fn any_bytes_survive_an_export() {
        for bytes in [&b""[..], b"a\n\"b", b"\xff\0", "\u{fc}".as_bytes()] {
            let mut line = Vec::new();
            write_line(&mut line, bytes, bytes).expect("memory");
            let read: Value = serde_json::from_slice(&line).expect("valid JSON");
            assert_eq!(format!("{read}\n").as_bytes(), line);
            for name in ["key", "value"] {
                assert_eq!(extract(&read, name).as_deref(), Some(bytes), "{read}");
            }
        }
        assert_eq!(extract(&Value::Null, "key"), None);
    }
}
