//! `archive check`: reads every file, compares new snapshots with the files before them, and compares the
//! newest state with a server.

use super::catalog::Catalog;
use super::chain::Chain;
use super::histories::History;
use super::listing::Marker;
use super::problems::Problems;
use super::proof::{self, Proof};
use super::replay::Replay;
use super::snapshot_pairs;
use super::span::Reach;
use super::storage::Location;
use crate::context::Context;
use crate::error::{CommandError, refusal};
use crate::remote::Remote;

/// Reads all files, and returns those that are damaged or unreadable. The others lose their markers of damage.
pub fn find_damage(dir: &Location) -> Result<Problems, CommandError> {
    let mut problems = Problems::default();
    for chain in Chain::all(dir)? {
        let files = match chain.list() {
            // An archiver has deleted the chain.
            Err(_) if !dir.names()?.contains(&chain.name) => continue,
            listed => listed?,
        };
        for number in files.snapshots.keys() {
            problems.sound(chain.read_snapshot(*number, "checking", &mut |_| Ok(())))?;
        }
        for consecutive in files
            .segments
            .chunk_by(|one, next| next.first <= one.last + 1)
        {
            let (mut next, last) = (
                consecutive[0].first,
                consecutive[consecutive.len() - 1].last,
            );
            while let Err(error) =
                chain.each_segment(next..=last, "checking", |it| it.verify().map(|()| true))
            {
                next = (error.0.number + 1).max(*chain.files().expected().start());
                problems.sound::<()>(Err(error))?;
            }
        }
        let is_outdated = |marker: &&Marker| matches!(**marker, Marker::Damaged(number, kind) if !problems.0.contains_key(&chain.id(number, kind)));
        let outdated = Vec::from_iter(files.markers.iter().filter(is_outdated).map(|it| it.name()));
        if let Err(error) = chain.dir.remove(&outdated) {
            eprintln!("Warning: intact files remain marked as damaged: {error}");
        }
    }
    Ok(problems)
}

/// Runs the command.
pub fn check(
    context: &mut Context<'_>,
    dir: &Location,
    chain: Option<&str>,
) -> Result<(), CommandError> {
    let catalog = Catalog::without(dir, &find_damage(dir)?, Reach::Whole)?;
    context.line_now(&catalog)?;
    catalog.problems.refuse()?;
    let history = catalog.histories.chosen(chain)?;
    let span = history
        .open_span()
        .ok_or_else(|| refusal("the archive has no snapshot for its newest state"))?;
    context.line_now("all files are sound")?;
    refuse_differing_snapshots(history)?;
    let replay = Replay::to_end(span, span.newest_base());
    let why = match compare(context, history, &replay) {
        Ok(Proof::Same(hash)) => {
            return context.line(format_args!(
                "the server has the same hash at revision {}: {hash}",
                replay.revision
            ));
        }
        Ok(Proof::Different(how)) => {
            return Err(refusal(format_args!(
                "the archive does not match this server's history, or one of them has a wrong \
                 value: {how}\nname the archived cluster with --endpoints, or archive this one \
                 and accept its history"
            )));
        }
        Ok(Proof::Compacted) => "the server has compacted the archive's newest revision",
        Err(CommandError::NoResponse { .. }) if context.flags.servers.is_default() => {
            "no server in --endpoints responds"
        }
        Err(error) => return Err(error),
    };
    replay.verify()?;
    context.line(format_args!("no hashes were compared, because {why}"))
}

fn refuse_differing_snapshots(history: &History) -> Result<(), CommandError> {
    for pair in snapshot_pairs::unchecked(snapshot_pairs::snapshots(history)) {
        let is_settled = pair.was_disputed() && !history.is_disputed;
        if !is_settled && let Some(difference) = pair.find_difference()? {
            return Err(refusal(format_args!(
                "{difference}\none of the two has a wrong value; restore that revision and an earlier one, and compare them"
            )));
        }
    }
    Ok(())
}

/// Compares with the first server that may have the history.
fn compare(
    context: &Context<'_>,
    history: &History,
    replay: &Replay,
) -> Result<Proof, CommandError> {
    let mut server = context.first_remote(Remote::connect)?;
    if let Some(how) = proof::position(&server)?.contradiction(&history.position()) {
        let fits = |server: &_| {
            proof::position(server).is_ok_and(|it| it.contradiction(&history.position()).is_none())
        };
        let Some(other) = context
            .remotes()
            .iter()
            .flat_map(Remote::connect)
            .find(fits)
        else {
            return Ok(Proof::Different(how));
        };
        eprintln!(
            "Warning: {} has another history: {how}",
            server.remote.endpoint
        );
        server = other;
    }
    proof::compare(&server, replay, context.flags.long_command_timeout())
}
