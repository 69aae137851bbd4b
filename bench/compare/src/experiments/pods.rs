//! A store of 100 000 pods of ten kilobytes, the size of the one in Kubernetes' own benchmarks.
//!
//! A *read* in the `pods` rows is a GET of Kubernetes 1.38: it asks for the store's revision, and waits until
//! its watch has reached that. The pods are generated text. Zstandard at level 1 shrinks each 3.1 times, like
//! the pod in Kubernetes' own benchmarks. They are less alike than real ones, so a backup shrinks less.
//! `pods-paced` sends 2000 updates a second.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tempfile::NamedTempFile;

use super::api_servers::{ApiServers, Pods};
use super::{Experiment, Round};
use crate::disk::space_of;
use crate::figure::Figure;
use crate::load::Side;
use crate::setup::Setup;
use quoin_bench::content::Content;
use quoin_bench::sustained::store_file;

/// As many updates as three members take.
pub const SATURATED: Experiment = Experiment::prepared("pods-max", |setup, side| {
    updates(setup, side, Content::Objects, None)
})
.in_group("pods");

/// The same with values that do not compress.
pub const RANDOM: Experiment = Experiment::prepared("pods-random", |setup, side| {
    updates(setup, side, Content::Random, None)
})
.in_group("pods");

/// 2000 updates a second on all sides, which so have histories of the same length.
pub const PACED: Experiment = Experiment::prepared("pods-paced", |setup, side| {
    updates(setup, side, Content::Objects, Some(2000.0))
})
.in_group("pods");

/// A list of all pods from one member.
pub const LIST: Experiment = Experiment::prepared("pods-list", list).in_group("pods");

/// The least time of a round, in which the load compacts three times.
const SPAN_MIN: Duration = Duration::from_secs(30);

/// The length of the bytes from which the pods are cut. It exceeds the usual windows of compressors, so that
/// a backup does not shrink merely because pods overlap.
const POOL_BYTES: usize = 64 << 20;

/// Starts a cluster, and writes the pods.
pub fn start(
    setup: &Setup,
    side: Side,
    members: usize,
    content: Content,
) -> Result<ApiServers, String> {
    let pods = generate(setup, content, POOL_BYTES, 100_000)?;
    ApiServers::start(setup, side, members, Some(pods))
}

/// Writes the bytes from which `count` pods are cut.
pub fn generate(
    setup: &Setup,
    content: Content,
    pool_bytes: usize,
    count: usize,
) -> Result<Pods, String> {
    let failed = |error| describe(&setup.data, &error);
    let pool = NamedTempFile::new_in(&setup.data).map_err(failed)?;
    fs::write(&pool, content.bytes(pool_bytes, 1)).map_err(failed)?;
    Ok(Pods { pool, count })
}

fn describe(path: &Path, error: &std::io::Error) -> String {
    format!("{}: {error}", path.display())
}

fn updates(
    setup: &Setup,
    side: Side,
    content: Content,
    rate: Option<f64>,
) -> Result<Round<'_>, String> {
    const MEMBERS: usize = 3;
    let disk = setup.disk.as_ref()?;
    let servers = start(setup, side, MEMBERS, content)?;
    Ok(Box::new(move || {
        servers.warm_up()?;
        let before = disk.read()?;
        let measured = servers.update(rate, setup.span.max(SPAN_MIN))?;
        // The last updates have yet to reach the tree.
        servers.cluster.wait_for_checkpoints()?;
        let bytes_of_each = disk.read()?.since(before).bytes as f64 / MEMBERS as f64;
        let file = store_file(&servers.cluster.data_directory())?;
        Ok(measured
            .sample
            .with(Figure::BytesPerWrite, bytes_of_each / measured.requests)
            .with(Figure::DiskSpace, space_of(&file)?))
    }))
}

fn list(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let servers = start(setup, side, 1, Content::Objects)?;
    Ok(Box::new(move || {
        servers.warm_up()?;
        Ok(servers.list()?.sample)
    }))
}
