//! The memory of many live leases.

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::options::{Leases, Options, Stop, Target, Workload};
use quoin_bench::report::format_count;

pub const LEASES: Experiment = Experiment::alone("leases", round);

fn round(setup: &Setup) -> Result<Sample, String> {
    let server = setup.start(Target::Quoin, Mode::Usual)?;
    let grant = |count: u64| {
        ours::run(&Options {
            workload: Workload::KeepAlive,
            leases: Leases::new(count, 86_400),
            preload: true,
            stop: Stop::Total(1),
            ..server.puts(DataSet::SMALL, 50, 32)
        })
    };
    let many = setup.sizes.many;
    // Makes the server allocate the memory that grants need regardless of the number of leases.
    grant(many / 100)?;
    let before = server.settled_memory()?;
    grant(many)?;
    let after = server.settled_memory()?;
    let each = after.saturating_sub(before) as f64 / many as f64;
    let load = format!("RssAnon of {} live leases", format_count(many as f64));
    Ok(Sample::of(load).with(Figure::MemoryEach, each))
}
