//! The commands that write or read a backup.

use std::process::Command;
use std::time::Instant;

use super::fixture::Fixture;
use super::source::{Source, expect_output, timed};
use crate::disk;
use crate::experiments::latency::probe::Probe;
use crate::figure::{Figure, Sample};
use crate::load::Side;
use crate::quoinctl;
use quoin_bench::options::Target;

/// Saves a backup with the side's own client, in its own format.
pub fn save(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let mut command = source.client()?;
    command.args(["snapshot", "save"]);
    write_backup(source, command, source.target(), "'snapshot save'")
}

/// Saves a backup of etcd, whichever side is measured.
pub fn save_from_etcd(fixture: &Fixture, _: Side) -> Result<Sample, String> {
    let load = "'etcdctl snapshot save' from etcd".into();
    let sample = save(fixture, Side::Etcd)?;
    Ok(Sample { load, ..sample })
}

pub fn save_with_etcdctl(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let mut command = quoinctl::client(&source.setup, Target::Etcd, &source.server)?;
    command.args(["snapshot", "save"]);
    write_backup(source, command, Target::Etcd, "'etcdctl snapshot save'")
}

pub fn export(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let mut command = source.client()?;
    command.args(["snapshot", "export"]);
    write_backup(source, command, Target::Etcd, "'snapshot export'")
}

/// Converts a backup to etcd's format.
pub fn convert(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let mut command = source.utility(Target::Quoin)?;
    command.args(["snapshot", "export", "--from"]);
    command.arg(&source.backup);
    write_backup(source, command, Target::Etcd, "'snapshot export --from'")
}

/// Measures a command that still lacks its last argument, the file. It must write the format of that target.
pub fn write_backup(
    source: &Source,
    mut command: Command,
    format: Target,
    load: &str,
) -> Result<Sample, String> {
    let file = source.scratch.join("backup");
    let finished = source.run(command.arg(&file))?;
    source.expect_backup(format, &file)?;
    Ok(timed(load, finished.seconds).with(Figure::DiskSpace, disk::space_of(&file)?))
}

/// Measures the latency of a light client. One backup is too short for a p99, so they follow each other.
pub fn save_beside_probe(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    // The probe writes.
    let server = source.restored_server()?;
    server.mapped_files()?.read()?;
    server.settle()?;
    let cpu = quoin_bench::os::cores().pop().ok_or("there is no CPU")?;
    let probe = Probe::new(&server, source.store.data, cpu)?;
    let file = source.scratch.join("backup");
    let mut command = quoinctl::command(&source.setup, &server)?;
    command.args(["snapshot", "save"]).arg(&file);
    let ((), latencies) = probe.during(|| {
        let began = Instant::now();
        while began.elapsed() < source.setup.span {
            source.record_memory(quoinctl::measure(&mut command)?.memory);
        }
        Ok(())
    })?;
    source.expect_backup(Target::Quoin, &file)?;
    let load = format!("{} beside repeated 'snapshot save'", probe.describe());
    Ok(Sample::of(load).with_all(latencies))
}

pub fn status(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let finished = source.run(&mut source.status(source.target(), &source.backup)?)?;
    source.expect_status(&finished.stdout)?;
    Ok(timed("'snapshot status -w json'", finished.seconds))
}

pub fn check(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let mut command = source.utility(Target::Quoin)?;
    let finished = source.run(command.args(["snapshot", "check"]).arg(&source.backup))?;
    expect_output(&finished, &format!(" {}\n", source.store.data.keys))?;
    expect_output(&finished, "\nsound")?;
    Ok(timed("'snapshot check'", finished.seconds))
}
