//! `undo`: reverses changes in a running store, by writing the old versions again.
//!
//! `past` finds the keys before and after the changes, perhaps in a `source`. `plan` decides about each of
//! them, and `apply` writes the steps, each on the condition that its key is still as the plan has seen it.

mod apply;
mod past;
mod plan;
mod report;
mod source;
mod step;

use self::past::Past;
use self::plan::Plan;
use self::report::Report;
use self::source::Source;
use super::changes::History;
use super::kv::Interval;
use crate::archive::{ArchiveReader, Doubt, Location, Period, position_as_reader_of};
use crate::context::Context;
use crate::error::{CommandError, refusal};
use crate::input::stdin_line;
use clap::Args;
use std::ffi::{OsStr, OsString};
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// The number of steps that a plan shows before it asks.
const SHOWN_STEPS: u64 = 20;

/// The arguments of `undo`.
#[derive(Debug, Args)]
pub struct UndoArgs {
    /// The key [default: all keys changed in --revision or --time]
    #[arg(required_unless_present = "changes")]
    key: Option<OsString>,
    /// Undo the changes of all keys with this prefix
    #[arg(long, requires = "changes", requires = "key")]
    prefix: bool,
    /// The revision, or a range such as 4711..4720 [default: the key's last change]
    #[arg(long, value_name = "REVISIONS", value_parser = parse_revisions, group = "changes")]
    revision: Option<RangeInclusive<i64>>,
    /// Undo the changes archived in this time range: 14:05..14:07, or '10m ago..'
    #[arg(long, value_name = "TIME_RANGE", value_parser = Period::parse, group = "changes", requires = "from")]
    time: Option<Period>,
    /// Read compacted revisions from this backup or archive
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
    /// Read the history of this chain of the archive, instead of the server's
    #[arg(long, value_name = "NAME", requires = "from")]
    chain: Option<String>,
    /// Accept a --from with a different cluster id, for example after a restore
    #[arg(long, requires = "from")]
    ignore_cluster_id: bool,
    /// With --yes, write the plan although the history has a gap, so that keys may get outdated
    /// values, or come back after a deliberate delete
    #[arg(long, requires = "yes")]
    allow_inexact: bool,
    /// Show the whole plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

fn parse_revisions(text: &str) -> Result<RangeInclusive<i64>, &'static str> {
    let ends = text.split_once("..").or(text.split_once('-'));
    let (first, last) = ends.unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first @ 2..), Ok(last)) if first <= last => Ok(first..=last),
        (Ok(..2), Ok(_)) => Err("the first change of a store has revision 2"),
        _ => Err("specify a revision, or an ascending range such as 4711..4720"),
    }
}

/// Runs the command.
pub fn undo(context: &mut Context<'_>, arguments: &UndoArgs) -> Result<(), CommandError> {
    let mut report = Report::new(context)?;
    let undone = undo_with(&mut report, arguments);
    // After a failure, a script still has to learn what was written.
    let has_plan = report.fields["atomic"].is_boolean();
    undone.and(if has_plan { report.finish() } else { Ok(()) })
}

fn undo_with(report: &mut Report<'_, '_>, arguments: &UndoArgs) -> Result<(), CommandError> {
    let key = arguments.key.as_deref();
    let is_prefix = arguments.prefix || key.is_none();
    let keys = Interval::from_arguments(key.unwrap_or(OsStr::new("")), None, is_prefix, false)?;
    let history = History::open(report.context, &keys)?;
    let newest = history.newest().map_err(|error| {
        if key.is_none() && error.auth_error().is_some() {
            error.with_step(
                "with KEY, or PREFIX --prefix, an undo needs permissions only for those keys",
            )
        } else {
            error
        }
    })?;
    let past = find_past(arguments, &history, newest)?;
    let (first, last) = past.revisions.clone().into_inner();
    report.fields["first_revision"] = first.into();
    report.fields["last_revision"] = last.into();
    let name = if first == last {
        first.to_string()
    } else {
        format!("{first}..{last}")
    };
    report.line(format_args!("To undo revision {name}:"))?;
    let shown = if arguments.dry_run {
        u64::MAX
    } else {
        SHOWN_STEPS
    };
    // The last change of a key is a single revision, unless the history has a gap there.
    let is_guessed = arguments.revision.is_none() && arguments.time.is_none() && first < last;
    let has_earlier_gap = is_guessed || past.before < first - 1;
    let plan = Plan::make(report, &history, past, shown)?;
    if plan.steps() == 0 {
        return report.line("There is nothing to write.");
    }
    report.line(if plan.is_atomic {
        "This is one transaction."
    } else {
        "This is not atomic: it takes several transactions, and clients see the states between them."
    })?;
    if arguments.dry_run {
        return Ok(());
    }
    if !arguments.yes {
        confirm()?;
    } else if (has_earlier_gap || plan.deletes.has_gap) && !arguments.allow_inexact {
        return Err(refusal(
            "nothing was changed, because the history has a gap, so the plan may be wrong; check \
             it, and pass --allow-inexact",
        ));
    }
    apply::apply(report, &keys, plan).map_err(|error| {
        let note = format!("to write what is left, run the undo again with --revision {name}");
        report.context.explain(error).with_note(note)
    })
}

fn find_past(
    arguments: &UndoArgs,
    history: &History<'_>,
    newest: i64,
) -> Result<Past, CommandError> {
    let mut source = None;
    let revisions = match &arguments.revision {
        Some(revisions) => revisions.clone(),
        None => {
            source = open_source(arguments, history)?;
            match (&source, arguments.time) {
                (Some(Source::Archive(archive)), Some(period)) => {
                    archive.revisions_in(period, Doubt::Refuse)?
                }
                _ => past::last_change(history, newest, source.as_ref())?,
            }
        }
    };
    let (first, last) = revisions.clone().into_inner();
    // The revisions of another history mean other changes, which only a comparison with the source shows.
    let may_be_foreign =
        arguments.chain.is_some() || arguments.time.is_some() && arguments.ignore_cluster_id;
    if first > last {
        return Err(refusal("the archive has no change in this time range"));
    } else if last > newest {
        return Err(refusal(format_args!(
            "there is no revision {last} yet; the newest is {newest}"
        )));
    } else if history.is_readable(first - 1)? && !may_be_foreign {
        return Past::in_server(history, revisions);
    } else if source.is_none() {
        source = open_source(arguments, history)?;
    }
    Past::in_source(history, revisions, source.as_ref())
}

fn open_source<'a>(
    arguments: &'a UndoArgs,
    history: &History<'_>,
) -> Result<Option<Source<'a>>, CommandError> {
    let Some(path) = &arguments.from else {
        return Ok(None);
    };
    let chain = arguments.chain.as_deref();
    let source = if Location::is_archive(path) || chain.is_some() || arguments.time.is_some() {
        let server = position_as_reader_of(&history.connection, &history.keys.key)?;
        let reader = ArchiveReader::open(path, chain, Some(&server), arguments.ignore_cluster_id)?;
        Source::Archive(reader.into())
    } else {
        Source::Backup(path)
    };
    if !arguments.ignore_cluster_id {
        source.check_cluster(history)?;
    }
    Ok(Some(source))
}

fn confirm() -> Result<(), CommandError> {
    eprint!("Undo? [y/N] ");
    let answer = stdin_line()?.map(|line| line.bytes.trim_ascii().to_ascii_lowercase());
    match answer.as_deref() {
        Some(b"y" | b"yes") => Ok(()),
        Some(_) => Err(refusal("nothing was changed")),
        None => Err(refusal(
            "nothing was changed, because the undo was not confirmed; in a script, pass --yes",
        )),
    }
}
