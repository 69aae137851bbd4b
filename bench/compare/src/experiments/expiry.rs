//! Many leases, each with a key, that expire within a second while puts continue.

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::setup::Setup;
use quoin_bench::expiry::{self, ExpiryPlan};
use quoin_bench::options::{Options, Target};
use quoin_bench::report::{format_count, micros};

pub const EXPIRY: Experiment = Experiment::alone("expiry", round);

fn round(setup: &Setup) -> Result<Sample, String> {
    let server = setup.start(Target::Quoin, Mode::Usual)?;
    let plain = Options::plain(Target::Quoin, server.address());
    let (outcome, puts) = expiry::run(&ExpiryPlan::new(plain, setup.sizes.expiring))?;
    if outcome.failed() > 0 {
        return Err(format!("{:?}", outcome.errors));
    }
    let load = format!(
        "from when the first of {} leases is due until all of their keys are gone; beside it \
         puts 64x1",
        format_count(setup.sizes.expiring as f64)
    );
    Ok(Sample::of(load)
        .with(Figure::Seconds, outcome.percentile(100.0) as f64 / 1e9)
        .compared(Figure::P99, micros(puts.during), micros(puts.before)))
}
