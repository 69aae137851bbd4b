//! `archive check`: reads every file, and compares the newest state with a server.

use super::catalog::{Catalog, Problems, Span};
use super::chain::{Chain, SEGMENT, SNAPSHOT};
use super::proof::{self, Proof};
use super::replay::Replay;
use super::segment::Trailer;
use crate::context::Context;
use crate::data::backup_file::read_changes;
use crate::data::scratch::Scratch;
use crate::error::{CommandError, refusal};
use crate::remote::Remote;
use std::path::{Path, PathBuf};

/// Reads the files of a chain, and adds those that are damaged.
fn find_damage(chain: &Chain, problems: &mut Problems) -> Result<(), CommandError> {
    let mut report = |path: PathBuf, error: CommandError| {
        // An archiver may have deleted it meanwhile. The catalog knows whether that was right.
        if path.exists() {
            problems.insert(path, error.to_string());
        }
    };
    let (files, mut before) = (chain.list()?, None::<Trailer>);
    for number in files.snapshots {
        let path = chain.path(number, SNAPSHOT);
        read_changes(&path, &mut |_| Ok(())).unwrap_or_else(|error| report(path, error));
    }
    for number in files.segments {
        let previous = before.filter(|before| before.number + 1 == number);
        let read = chain
            .segment(number)
            .and_then(|it| it.verify(previous.as_ref()).map(|()| it.trailer));
        before = read
            .map_err(|error| report(chain.path(number, SEGMENT), error))
            .ok();
    }
    Ok(())
}

/// Runs the command.
pub fn check(context: &mut Context<'_>, dir: &Path) -> Result<(), CommandError> {
    let mut damaged = Problems::new();
    for chain in Chain::all(dir)? {
        find_damage(&chain, &mut damaged)?;
    }
    let catalog = Catalog::without(dir, &damaged)?;
    context.line_now(&catalog)?;
    if !catalog.problems.is_empty() {
        return Err(refusal(
            "files are damaged or missing; copy them back from a copy of the archive",
        ));
    }
    let span = catalog
        .spans
        .last()
        .ok_or_else(|| refusal("the archive is empty; 'quoinctl archive run' fills it"))?;
    context.line_now("all files are sound")?;
    let replay = Replay::to_end(span, span.newest_base());
    let why = match compare(context, span, &replay) {
        Ok(Proof::Same(hash)) => {
            return context.line(format_args!(
                "the server has the same hash at revision {}: {hash}",
                replay.revision
            ));
        }
        Ok(Proof::Different(how)) => {
            return Err(refusal(format_args!(
                "the archive is not of this server's history: {how}\nname the archived cluster with --endpoints, or archive this one into a new folder"
            )));
        }
        Ok(Proof::Compacted) => "the server has compacted the archive's newest revision",
        Err(CommandError::Unanswered { .. }) if context.flags.servers.is_default() => {
            "--endpoints names no server that answers"
        }
        Err(error) => return Err(error),
    };
    replay.fill(&mut Scratch::new(replay.base.compacted)?.store)?;
    context.line(format_args!("no hashes were compared, because {why}"))
}

fn compare(context: &Context<'_>, span: &Span, replay: &Replay) -> Result<Proof, CommandError> {
    let server = context.first_remote(Remote::connect)?;
    let header = proof::read_at(&server, 0, server.remote.timeout)?;
    match proof::contradiction(&header, span.end.cluster_id, replay.revision) {
        Some(how) => Ok(Proof::Different(how)),
        None => proof::compare(&server, replay, context.flags.long_command_timeout()),
    }
}
