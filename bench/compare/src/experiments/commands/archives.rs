//! The commands of an archive that consists of one snapshot. The rows `archive` measure its segments.

use std::path::PathBuf;
use std::time::Instant;

use super::fixture::Fixture;
use super::restores::start_copy_of;
use super::source::{Source, expect_output, timed};
use crate::experiments::archive;
use crate::figure::Sample;
use crate::load::Side;
use crate::servers::remove;
use quoin_bench::options::Target;

/// Runs an archiver until the archive's status reports the server's revision.
pub fn run(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let (_, seconds) = create(fixture.source(side)?)?;
    Ok(timed("'archive run' until it has the store", seconds))
}

pub fn restore(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let (directory, _) = create(source)?;
    let launch = source.launch(Target::Quoin, "new")?;
    let mut command = source.utility(Target::Quoin)?;
    command.args(["archive", "restore"]).arg(directory);
    command.arg("--data-dir").arg(launch.data_directory());
    let seconds = source.run(&mut command)?.seconds + start_copy_of(source, launch)?;
    Ok(timed("'archive restore' and the start", seconds))
}

pub fn check(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let (directory, _) = create(source)?;
    let finished = source.run(source.client()?.args(["archive", "check"]).arg(directory))?;
    let revision = source.server.revision()?;
    expect_output(&finished, &format!("the same hash at revision {revision}:"))?;
    Ok(timed("'archive check'", finished.seconds))
}

/// Archives the store anew; returns the archive, and the seconds.
fn create(source: &Source) -> Result<(PathBuf, f64), String> {
    let directory = archive::directory(&source.server);
    remove(&directory)?;
    source.sync()?;
    let began = Instant::now();
    source.record_memory(archive::catch_up_once(&source.setup, &source.server)?);
    Ok((directory, began.elapsed().as_secs_f64()))
}
