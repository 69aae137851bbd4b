//! The ways to a new server that has the store. Each ends with that server's first get.

use std::process::Stdio;
use std::time::Instant;

use super::fixture::Fixture;
use super::source::{Source, serve, timed};
use crate::figure::Sample;
use crate::launch::Launch;
use crate::load::Side;
use crate::quoinctl;
use crate::tools::load_tool::output;
use quoin_bench::options::Target;

/// Restores the side's own backup with its own utility.
pub fn own(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let (restore, start) = restore_and_start(source, source)?;
    Ok(timed("'snapshot restore' and the start", restore + start))
}

/// Like [`own`], but the start does not count. etcd has no other way to verify the SHA-256 of a backup.
pub fn without_start(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let (restore, _) = restore_and_start(source, source)?;
    Ok(timed("'snapshot restore'", restore))
}

/// Restores a backup that etcd has written.
pub fn from_etcd(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let (source, etcd) = (fixture.source(side)?, fixture.source(Side::Etcd)?);
    let (restore, start) = restore_and_start(source, etcd)?;
    let load = "'snapshot restore' of etcd's file, and the start";
    Ok(timed(load, restore + start))
}

/// Returns the seconds that one side takes to restore the backup of `origin`, and then to start.
fn restore_and_start(source: &Source, origin: &Source) -> Result<(f64, f64), String> {
    let launch = source.launch(source.target(), "new")?;
    let restored = source.run(&mut source.restore(source.target(), &origin.backup, &launch)?)?;
    Ok((restored.seconds, start_copy_of(origin, launch)?))
}

/// Starts quoin on a data directory of etcd, which it converts.
pub fn swap(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let (source, etcd) = (fixture.source(side)?, fixture.source(Side::Etcd)?);
    let launch = source.launch(Target::Quoin, "new")?;
    output(&mut source.restore(Target::Etcd, &etcd.backup, &launch)?)?;
    source.sync()?;
    let seconds = start_copy_of(etcd, launch)?;
    Ok(timed("a start on etcd's data directory", seconds))
}

/// Migrates a running etcd, which is killed as soon as the command asks for that.
pub fn migrate(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let (source, etcd) = (fixture.source(side)?, fixture.source(Side::Etcd)?);
    let mut migrated = etcd.restored_server()?;
    let launch = source.launch(Target::Quoin, "new")?;
    let mut command = quoinctl::command(&source.setup, &migrated)?;
    command.args(["migrate", "--data-dir"]);
    command.arg(launch.data_directory());
    let mut process = source.spawn(command.stdout(Stdio::piped()))?;
    process.read_until("stop etcd now")?;
    migrated.kill();
    let seconds = source.finish(process)?.seconds + start_copy_of(etcd, launch)?;
    Ok(timed("'migrate' and the start", seconds))
}

/// Starts a server, which must have the store of `origin`; returns the seconds until its first get.
pub fn start_copy_of(origin: &Source, launch: Launch) -> Result<f64, String> {
    let began = Instant::now();
    let server = serve(launch)?;
    let seconds = began.elapsed().as_secs_f64();
    origin.expect_copy(&server)?;
    Ok(seconds)
}
