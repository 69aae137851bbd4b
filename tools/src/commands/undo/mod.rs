//! `undo`: reverses changes in a running store, by writing the old versions again.
//!
//! `past` finds the keys before and after the changes, `plan` decides about each of them, and `apply`
//! writes the steps, each on the condition that its key is still as the plan has seen it.

mod apply;
mod past;
mod plan;
mod step;

use self::past::{Past, Source};
use self::plan::Plan;
use super::changes::History;
use super::kv::Interval;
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
    /// The key; without it, all keys that --revision has changed
    #[arg(required_unless_present = "revision")]
    key: Option<OsString>,
    /// Undo the changes of all keys with this prefix
    #[arg(long, requires = "revision", requires = "key")]
    prefix: bool,
    /// The revision, or the first and the last one as in 4711..4720; without it, the key's last change
    #[arg(long, value_name = "REVISIONS", value_parser = parse_revisions)]
    revision: Option<RangeInclusive<i64>>,
    /// Take what the server has compacted from this backup or archive
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
    /// Accept a --from with another cluster's id, as a restore may cause
    #[arg(long, requires = "from")]
    ignore_cluster_id: bool,
    /// Show the whole plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
}

fn parse_revisions(text: &str) -> Result<RangeInclusive<i64>, &'static str> {
    let ends = text.split_once("..").or(text.split_once('-'));
    let (first, last) = ends.unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first @ 2..), Ok(last)) if first <= last => Ok(first..=last),
        (Ok(..2), Ok(_)) => Err("the first change of a store has revision 2"),
        _ => Err("name a revision, or a first and a later one as in 4711..4720"),
    }
}

/// Runs the command.
pub fn undo(context: &mut Context<'_>, arguments: &UndoArgs) -> Result<(), CommandError> {
    let key = arguments.key.as_deref();
    let is_prefix = arguments.prefix || key.is_none();
    let keys = Interval::from_arguments(key.unwrap_or(OsStr::new("")), None, is_prefix, false)?;
    let history = History::open(context, &keys)?;
    let newest =
        history.newest().map_err(
            |error| match key.is_none() && error.auth_error().is_some() {
                true => error.with_step(
                    "with KEY, or PREFIX --prefix, an undo needs only the rights for those keys",
                ),
                false => error,
            },
        )?;
    let open = |first| open_source(arguments, &history, first);
    let revisions = match &arguments.revision {
        Some(revisions) => revisions.clone(),
        None => past::last_change(&history, newest, open(None)?.as_ref())?,
    };
    let (first, last) = revisions.clone().into_inner();
    if last > newest {
        return Err(refusal(format_args!(
            "there is no revision {last} yet; the newest is {newest}"
        )));
    }
    let name = if first == last {
        first.to_string()
    } else {
        format!("{first}..{last}")
    };
    let past = match history.is_readable(first - 1)? {
        true => Past::in_server(&history, revisions)?,
        false => Past::in_source(&history, revisions, open(Some(first))?)?,
    };
    context.line(format_args!("To undo revision {name}:"))?;
    let shown = if arguments.dry_run {
        u64::MAX
    } else {
        SHOWN_STEPS
    };
    let plan = Plan::make(context, &history, past, shown)?;
    if plan.steps() == 0 {
        return context.line("There is nothing to write.");
    }
    context.line_now(match plan.is_atomic {
        true => "This is one transaction.",
        false => "This is not atomic: it takes several transactions, and clients see the states between them.",
    })?;
    if arguments.dry_run {
        return Ok(());
    }
    if !arguments.yes {
        confirm()?;
    }
    apply::apply(context, &keys, plan).map_err(|error| {
        let note = format!("to write what is left, run the undo again with --revision {name}");
        context.explain(error).with_note(note)
    })
}

fn open_source(
    arguments: &UndoArgs,
    history: &History<'_>,
    first: Option<i64>,
) -> Result<Option<Source>, CommandError> {
    let Some(path) = &arguments.from else {
        return Ok(None);
    };
    let source = Source::open(path, first)?;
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
            "nothing was changed, because nobody has answered; a script passes --yes",
        )),
    }
}
