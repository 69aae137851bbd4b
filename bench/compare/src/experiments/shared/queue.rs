//! 50 consumers of one queue, each on a connection of its own.

use std::sync::Arc;

use super::GROUP;
use super::old_queue::OldQueue;
use crate::disk;
use crate::experiments::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::options::{Options, Stop, Target};
use quoin_bench::queue::{self, QueuePlan};
use quoin_bench::report::micros;

/// The consumers drain a queue that was filled before.
pub const FULL: Experiment = Experiment::on_sides("shared-queue", full).in_group(GROUP);

/// The same with more items behind theirs, or with open claims in front.
pub const BACKLOG: Experiment = Experiment::alone("shared-backlog", backlog).in_group(GROUP);

/// The consumers wait for items that arrive at a fixed rate.
pub const WAITING: Experiment = Experiment::on_servers("shared-waiting", waiting).in_group(GROUP);

/// The items per second, if each claim has one.
pub const SINGLE: Figure = Figure::RateOf("single items");
/// The same if each has 32.
pub const BATCHES: Figure = Figure::RateOf("batches");
/// The same two through the Rust client, which has sessions, as the recipe of 0.10.0 has.
pub const CLIENT_SINGLE: Figure = Figure::RateOf("single items by client");
/// See [`CLIENT_SINGLE`].
pub const CLIENT_BATCHES: Figure = Figure::RateOf("batches by client");
/// Single items, while a million more wait.
pub const MILLION: Figure = Figure::RateOf("a million items");
/// Single items, while 1000 claims are open.
pub const OPEN_CLAIMS: Figure = Figure::RateOf("1000 claims");
/// The same as [`Figure::P50`], but compared with the puts of the same load instead of puts alone.
pub const CLAIM_P50: Figure = Figure::P50Of("claim");

const CONSUMERS: usize = 50;

/// The length of an item, such as the description of a job.
const ITEM_BYTES: usize = 100;

/// The items of a load; it ends early if they do not last for its time.
const SINGLE_ITEMS: u64 = 100_000;
const BATCHED_ITEMS: u64 = 400_000;
const OLD_ITEMS: u64 = 10_000;
/// Each attempt of etcd's recipe sorts the whole queue, so a longer one would make it slower.
const ETCD_ITEMS: u64 = 300;

const PUTS_PER_SECOND: f64 = 5000.0;

/// Returns a load with a connection for each consumer.
fn load(setup: &Setup, server: &Server) -> Options {
    Options {
        stop: Stop::After(setup.span * 2 / 5),
        ..server.puts(DataSet::new(DataSet::SMALL.keys, ITEM_BYTES), CONSUMERS, 1)
    }
}

/// Returns the items per second on a new server; `change` adapts a plan with single items.
fn drain(
    setup: &Setup,
    target: Target,
    change: impl FnOnce(&mut QueuePlan),
) -> Result<f64, String> {
    let server = setup.start(target, Mode::Usual)?;
    let mut plan = QueuePlan::new(load(setup, &server));
    plan.items = SINGLE_ITEMS;
    change(&mut plan);
    // The work that the first puts leave behind is no cost of the consumers.
    let after_fill = || match target {
        Target::Quoin => server.defragment(),
        Target::Redis => disk::wait_briefly(server.directory()),
        Target::Etcd => Ok(()),
    };
    Ok(ours::result(&queue::run(&plan, after_fill)?)?.rate())
}

fn full(setup: &Setup, side: Side) -> Result<Sample, String> {
    let target = side.target().ok_or("this side has no server")?;
    let sample = Sample::of("50 consumers claim and complete items of 100 B");
    let rates = |uses_library: bool| {
        let rate = |batch: usize, items: u64| {
            drain(setup, target, |plan| {
                (plan.batch, plan.items) = (batch, items);
                plan.options.uses_library = uses_library;
            })
        };
        Ok::<_, String>((rate(1, SINGLE_ITEMS)?, rate(32, BATCHED_ITEMS)?))
    };
    Ok(match side {
        Side::OldRecipes => {
            let rate = drain_old(setup)?;
            sample.with(CLIENT_SINGLE, rate).with(CLIENT_BATCHES, rate)
        }
        Side::Etcd => {
            let rate = drain(setup, target, |plan| plan.items = ETCD_ITEMS)?;
            sample.with(SINGLE, rate).with(BATCHES, rate)
        }
        Side::Redis => {
            let (single, batches) = rates(false)?;
            sample.with(SINGLE, single).with(BATCHES, batches)
        }
        _ => {
            let (single, batches) = rates(false)?;
            let (client_single, client_batches) = rates(true)?;
            sample
                .compared(SINGLE, single, client_single)
                .compared(BATCHES, batches, client_batches)
                .with(CLIENT_SINGLE, client_single)
                .with(CLIENT_BATCHES, client_batches)
        }
    })
}

/// Returns the items per second of release 0.10.0.
fn drain_old(setup: &Setup) -> Result<f64, String> {
    let program = setup.programs.quoin_0_10.as_ref();
    let program = program.ok_or("quoin-0.10.0 is missing; tools/compare builds it")?;
    let setup = Setup {
        programs: setup.programs.with_quoin(program),
        // Its memory does not count as ours.
        peak_memory: Arc::default(),
        ..setup.clone()
    };
    let server = setup.start(Target::Quoin, Mode::Usual)?;
    let mut plan = QueuePlan::new(load(&setup, &server));
    plan.items = OLD_ITEMS;
    let outcome = queue::run_with::<OldQueue>(&plan, || server.defragment())?;
    Ok(ours::result(&outcome)?.rate())
}

fn backlog(setup: &Setup) -> Result<Sample, String> {
    let with_claims = drain(setup, Target::Quoin, |plan| plan.open_claims = 1000)?;
    let without = drain(setup, Target::Quoin, |_| {})?;
    let with_items = drain(setup, Target::Quoin, |plan| plan.backlog = 1_000_000)?;
    Ok(
        Sample::of("50 consumers claim and complete up to 100 000 single items")
            .compared(MILLION, with_items, without)
            .compared(OPEN_CLAIMS, with_claims, without),
    )
}

fn waiting(setup: &Setup, target: Target) -> Result<Sample, String> {
    let server = setup.start(target, Mode::Usual)?;
    let puts = Options {
        rate: Some(PUTS_PER_SECOND),
        warmup: setup.span / 10,
        ..load(setup, &server)
    };
    let outcome = queue::run(&QueuePlan::new(puts.clone()), || Ok(()))?;
    let claim = ours::result(&outcome)?.figures[&Figure::P50];
    let own_puts = outcome.kinds.iter().find(|kind| kind.name == "put");
    let own_put = own_puts
        .ok_or("the load has no puts")?
        .histogram
        .value_at_quantile(0.5);
    let sample = Sample::of("50 consumers wait for 5000 items a second");
    let sample = sample.compared(CLAIM_P50, claim, micros(own_put));
    if target != Target::Quoin {
        return Ok(sample.with(Figure::P50, claim));
    }
    let plain_put = ours::run(&puts)?.figures[&Figure::P50];
    Ok(sample.compared(Figure::P50, claim, plain_put))
}
