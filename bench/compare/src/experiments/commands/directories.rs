//! The commands on the data directory of a stopped server.

use std::process::Command;

use super::backups::write_backup;
use super::fixture::Fixture;
use super::source::{Source, expect_output, timed};
use crate::figure::Sample;
use crate::load::Side;
use quoin_bench::options::Target;
use quoin_bench::sustained::store_file;

pub fn check(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let finished = source.run(&mut on_stopped_copy(source, "check")?)?;
    expect_output(&finished, "store: sound")?;
    Ok(timed("'data check'", finished.seconds))
}

pub fn save(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let command = on_stopped_copy(source, "save")?;
    write_backup(source, command, Target::Quoin, "'data save'")
}

pub fn rebuild(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let finished = source.run(&mut on_stopped_copy(source, "rebuild")?)?;
    expect_output(&finished, &format!("with {} keys", source.store.data.keys))?;
    Ok(timed("'data rebuild'", finished.seconds))
}

/// Returns a command on the directory of a server that had a copy of the store.
fn on_stopped_copy(source: &Source, verb: &str) -> Result<Command, String> {
    let server = source.restored_server()?;
    source.expect_copy(&server)?;
    let (directory, tree) = (server.data_directory(), server.mapped_files()?);
    server.stop()?;
    tree.read()?;
    let mut command = source.utility(Target::Quoin)?;
    command.args(["data", verb]).arg(directory);
    Ok(command)
}

/// The floor of these commands.
pub fn copy_tree_file(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let tree = store_file(&source.server.data_directory())?;
    let copy = source.scratch.join("tree");
    let mut command = Command::new("sh");
    command.args(["-c", r#"cp --reflink=never "$1" "$2" && sync "$2""#, "sh"]);
    let finished = source.run(command.arg(tree).arg(copy))?;
    Ok(timed("'cp' and 'sync' of the tree file", finished.seconds))
}
