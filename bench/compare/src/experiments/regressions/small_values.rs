//! Light and saturated loads of small values, over both protocols.

use super::usage;
use crate::disk::space_of;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::options::{Options, Stop, Target, Workload};

/// The requests of one measurement.
pub struct Load {
    pub name: &'static str,
    /// Whether one request is in flight, instead of 32 on each of 50 connections.
    pub is_light: bool,
    /// Selects the protocol.
    target: Target,
    workload: Workload,
    /// The number of requests to a single member; a cluster of three gets a third. A saturated load needs this many, or
    /// its CPU time depends on whether a checkpoint falls into it, and on how its connections begin.
    requests: u64,
}

/// The loads in their order. Saturated puts come last, because background work follows them.
pub const LOADS: [Load; 6] = [
    Load::light("light-put", Target::Quoin, Workload::Put, 900),
    Load::light("light-grpc-get", Target::Etcd, Workload::Get, 2_400),
    Load::saturated("get", Target::Quoin, Workload::Get, 240_000),
    Load::saturated("grpc-get", Target::Etcd, Workload::Get, 240_000),
    Load::saturated("grpc-put", Target::Etcd, Workload::Put, 240_000),
    Load::saturated("put", Target::Quoin, Workload::Put, 240_000),
];

impl Load {
    const fn light(name: &'static str, target: Target, workload: Workload, requests: u64) -> Load {
        Load {
            is_light: true,
            ..Load::saturated(name, target, workload, requests)
        }
    }

    const fn saturated(
        name: &'static str,
        target: Target,
        workload: Workload,
        requests: u64,
    ) -> Load {
        Load {
            name,
            is_light: false,
            target,
            workload,
            requests,
        }
    }
}

/// Runs all loads on the leader of a new cluster.
pub fn measure(setup: &Setup, members: usize) -> Result<Sample, String> {
    let data = DataSet {
        members,
        ..DataSet::new(20_000, 256)
    };
    usage::take_peak_memory(setup);
    let leader = setup.start_with(Target::Quoin, Mode::Usual, data)?;
    // New members create the segments of their WALs, which would delay the syncs of the first load.
    leader.settle()?;
    let mut sample = Sample::of("20 000 keys of 256 bytes; light loads are 1x1, the others 50x32");
    for load in &LOADS {
        let (connections, in_flight) = if load.is_light { (1, 1) } else { (50, 32) };
        let options = Options {
            workload: load.workload,
            stop: Stop::Total(load.requests / members as u64),
            ..ours::puts(load.target, leader.address(), data, connections, in_flight)
        };
        let (found, threads) = leader.time_threads(|| ours::run(&options))?;
        sample = sample
            .with(Figure::CpuTimeOf(load.name), threads.values().sum())
            .with(Figure::RateOf(load.name), found.rate())
            .with(Figure::P50Of(load.name), found.figures[&Figure::P50])
            .with(Figure::P99Of(load.name), found.figures[&Figure::P99]);
    }
    sample = sample
        .with(Figure::Memory, usage::take_peak_memory(setup))
        .with(Figure::LogSpace, usage::log_space(&leader)?);
    // Only a single member writes all its changes to the file when it stops.
    if members == 1 {
        let file = usage::tree_file(&leader)?;
        leader.stop()?;
        sample = sample.with(Figure::DiskSpace, space_of(&file)?);
    }
    Ok(sample)
}
