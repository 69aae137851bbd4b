//! The steps of a run: connects, fills the queue, measures, and checks what is left.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::task::{JoinSet, LocalSet};

use super::client::{Claim, QueueClient};
use super::consumers;
use super::items::Items;
use super::options::{BATCH_MAX, QueuePlan};
use crate::driver::tasks::within;
use crate::options::Options;
use crate::record::Failure;
use crate::report::{Outcome, format_count};
use crate::run::limits;

/// The most items, and about the most bytes, in one request that fills the queue. The servers' default limits
/// are 128 operations and 1.5 MiB.
const FILL_ITEMS: usize = 100;
const FILL_BYTES: usize = 128 << 10;

/// The seconds by which a lease outlasts the measurement, so that it needs no renewal.
const TTL_MARGIN: u64 = 600;

/// Runs a plan with clients of the type `C`; calls `after_fill` between the first puts and the measurement.
///
/// An error means that nothing could be measured; lost and repeated items are part of the outcome, like failed
/// requests.
pub fn run_with<C: QueueClient>(
    plan: &QueuePlan,
    after_fill: impl FnOnce() -> Result<(), String>,
) -> Result<Outcome, String> {
    crate::os::raise_open_file_limit();
    let (options, limit) = (&plan.options, plan.options.silence_max());
    let runtime = crate::grpc::runtime()?;
    let local = LocalSet::new();
    // This one has the open claims, and counts the items at the end.
    let mut inspector: C = connect(&runtime, options, 0)?;
    let others = 1..=options.connections + plan.producers;
    let others = others.map(|number| connect::<C>(&runtime, options, number));
    let mut consumers = others.collect::<Result<Vec<C>, String>>()?;
    let producers = consumers.split_off(options.connections);

    let items = Rc::new(RefCell::new(Items::new(options)));
    let producers = local.block_on(&runtime, fill(plan, producers, &items));
    let producers = producers.map_err(|why| format!("the queue cannot be filled: {why}"))?;
    after_fill()?;
    let begun = begin_consuming(plan, &mut inspector, &mut consumers);
    let open = runtime.block_on(begun);
    let open = open.map_err(|why| format!("the consumers cannot begin: {why}"))?;

    let mut outcome = consumers::measure(&runtime, plan, &items, producers, consumers)?;
    // After a failure, the outcomes of some requests are unknown.
    if outcome.failed() == 0 {
        let checked = runtime.block_on(check_left(&mut inspector, &open, &items, limit));
        outcome
            .errors
            .extend(checked.err().map(|why| (why.into_owned(), 1)));
    }
    let completed = format_count(items.borrow().completed() as f64);
    outcome.extra_figures.push(("completed", completed));
    Ok(outcome)
}

/// Connects, and makes a call; only that shows that the server accepts the client.
fn connect<C: QueueClient>(
    runtime: &Runtime,
    options: &Options,
    number: usize,
) -> Result<C, String> {
    let server = options.endpoints[number % options.endpoints.len()];
    let mut client = C::open(runtime, options, server, number).map_err(Failure::into_owned)?;
    match runtime.block_on(within(options.silence_max(), client.count_items())) {
        Ok(_) => Ok(client),
        Err(why) => Err(format!("{} at {server}: {why}", options.target.name())),
    }
}

/// Puts the items that exist before the measurement; returns the producers.
async fn fill<C: QueueClient>(
    plan: &QueuePlan,
    producers: Vec<C>,
    items: &Rc<RefCell<Items>>,
) -> Result<Vec<C>, Failure> {
    let total = plan.open_claims + plan.items + plan.backlog;
    let most = (FILL_BYTES / plan.options.value_size.max(1)).clamp(1, FILL_ITEMS) as u64;
    let limit = plan.options.silence_max();
    let mut tasks = JoinSet::new();
    for mut producer in producers {
        let items = items.clone();
        tasks.spawn_local(async move {
            loop {
                let count = most.min(total - items.borrow().created());
                if count == 0 {
                    return Ok::<C, Failure>(producer);
                }
                let values = Vec::from_iter((0..count).map(|_| items.borrow_mut().create(0)));
                within(limit, producer.put(&values)).await?;
            }
        });
    }
    tasks.join_all().await.into_iter().collect()
}

/// Prepares all consumers; returns the claims that stay open.
async fn begin_consuming<C: QueueClient>(
    plan: &QueuePlan,
    inspector: &mut C,
    consumers: &mut [C],
) -> Result<Vec<Claim>, Failure> {
    let limit = plan.options.silence_max();
    let length = Duration::from_nanos(limits(&plan.options).end.unwrap_or(0)) + limit;
    let ttl = (length.as_secs() + TTL_MARGIN).cast_signed();
    within(limit, inspector.begin_consuming(ttl)).await?;
    for consumer in consumers {
        within(limit, consumer.begin_consuming(ttl)).await?;
    }
    let (mut open, wanted) = (Vec::new(), plan.open_claims as usize);
    while open.len() < wanted {
        let count = BATCH_MAX.min(wanted - open.len());
        let claims = within(limit, inspector.complete_and_claim(&[], count)).await?;
        if claims.is_empty() {
            return Err("the queue has fewer items than were put".into());
        }
        open.extend(claims);
    }
    Ok(open)
}

/// Completes the open claims, and checks that the queue has as many items as were never completed.
async fn check_left<C: QueueClient>(
    inspector: &mut C,
    open: &[Claim],
    items: &RefCell<Items>,
    limit: Duration,
) -> Result<(), Failure> {
    for done in open.chunks(BATCH_MAX) {
        within(limit, inspector.complete_and_claim(done, 0)).await?;
        for claim in done {
            items.borrow_mut().complete(&claim.value)?;
        }
    }
    within(limit, inspector.end_consuming()).await?;
    let stored = within(limit, inspector.count_items()).await?;
    items.borrow().check_left(stored)
}
