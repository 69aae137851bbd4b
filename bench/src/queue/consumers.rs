//! The measured part of a run: a task for each consumer and each producer, all on one thread.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use tokio::runtime::Runtime;
use tokio::sync::Mutex;
use tokio::task::{JoinSet, LocalSet};

use super::client::{Claim, QueueClient};
use super::items::Items;
use super::options::QueuePlan;
use crate::driver::schedule;
use crate::driver::tasks::{next_start, within};
use crate::driver::timer::Timer;
use crate::pacer::Pacer;
use crate::record::{Failure, Recorder, StatsCollector};
use crate::report::{KindOutcome, Outcome};
use crate::run::{Progress, interval, limits, nanos};
use crate::workload::{Phase, timestamp};

/// The longest wait for an item, after which a consumer checks whether the run has ended.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The interval at which the records and the progress line are brought up to date.
const TICK: Duration = Duration::from_millis(20);

/// What the tasks share. Times are in nanoseconds since `origin`.
struct Run {
    origin: Instant,
    /// The end of the measured time.
    end: u64,
    batch: usize,
    /// The time limit of a call, and the longest wait for an item within one.
    limit: Duration,
    wait: Duration,
    items: Rc<RefCell<Items>>,
    /// The items that consumers have yet to claim. While they drain the queue, this excludes those that a
    /// request in flight may claim, so that the backlog stays.
    unclaimed: Cell<u64>,
    /// The producers that have not ended.
    producers: Cell<usize>,
    /// When the last consumer ended.
    consumed_at: Cell<u64>,
    claims: RefCell<Recorder>,
    puts: RefCell<Recorder>,
    pacer: RefCell<Pacer>,
    send_lock: Mutex<Timer>,
}

/// Runs the consumers, and with a rate also the producers, until all have ended.
pub fn measure<C: QueueClient>(
    runtime: &Runtime,
    plan: &QueuePlan,
    items: &Rc<RefCell<Items>>,
    producers: Vec<C>,
    consumers: Vec<C>,
) -> Result<Outcome, String> {
    let (options, limits) = (&plan.options, limits(&plan.options));
    let end = limits.end.ok_or("a queue needs a duration")?;
    let [claims, puts] = [(); 2].map(|()| StatsCollector::new(interval(options.stop)));
    let (pacer, put_recorder) = schedule(options, 0, Phase::Load, &puts, limits);
    let began = SystemTime::now();
    let run = Rc::new(Run {
        origin: Instant::now(),
        end,
        batch: plan.batch,
        limit: options.silence_max(),
        // Redis takes a wait of 0 ms for one without an end.
        wait: (options.timeout / 2).clamp(Duration::from_millis(1), WAIT_MAX),
        items: items.clone(),
        unclaimed: Cell::new(plan.items),
        producers: Cell::new(producers.len()),
        consumed_at: Cell::new(0),
        claims: RefCell::new(Recorder::new(claims.clone(), limits.warmup_end, end)),
        puts: RefCell::new(put_recorder),
        pacer: RefCell::new(pacer),
        send_lock: Mutex::default(),
    });
    let has_rate = options.rate.is_some();
    let (local, mut tasks) = (LocalSet::new(), JoinSet::new());
    for consumer in consumers {
        tasks.spawn_local_on(consume(consumer, run.clone(), has_rate), &local);
    }
    if has_rate {
        for producer in producers {
            tasks.spawn_local_on(produce(producer, run.clone()), &local);
        }
    }
    let progress = Progress::new(options, Phase::Load, limits, run.origin);
    let all_ended = run.supervise(tasks, progress, &claims);
    claims.time_thread(|| local.block_on(runtime, all_ended))?;

    let until = if has_rate {
        end
    } else {
        end.min(run.consumed_at.get())
    };
    let measured = until.saturating_sub(limits.warmup_end);
    let (mut claims, mut puts) = (claims.totals(), puts.totals());
    let mut kinds = vec![KindOutcome::new("claim", &mut claims, measured)];
    if has_rate {
        kinds.push(KindOutcome::new("put", &mut puts, measured));
        claims.add_errors(&puts);
        claims.add_unsent(&puts, 1);
        if claims.failed() == 0 && run.unclaimed.get() > 0 {
            let late = "not claimed within --timeout after the last put";
            claims.errors.insert(late.into(), run.unclaimed.get());
        }
    }
    Ok(Outcome {
        settings: plan.settings(),
        item_name: "items",
        kinds,
        ..Outcome::new(options, &mut claims, measured, began)
    })
}

/// Puts items on schedule, until that ends or a put fails.
async fn produce<C: QueueClient>(mut client: C, run: Rc<Run>) {
    let (clock, pacer) = (|| run.now(), || run.pacer.borrow_mut());
    while let Some(start) = next_start(&run.send_lock, clock, pacer).await {
        let values = [run.items.borrow_mut().create(start)];
        // A consumer may claim the item before the response to its put arrives.
        run.unclaimed.update(|count| count + 1);
        let outcome = within(run.limit, client.put(&values)).await;
        let has_failed = outcome.is_err();
        run.puts.borrow_mut().record(start, run.now(), outcome);
        if has_failed {
            break;
        }
    }
    run.producers.update(|count| count - 1);
}

/// Claims and completes items, until there are no more or a call fails.
async fn consume<C: QueueClient>(mut client: C, run: Rc<Run>, waits: bool) {
    let mut outcome = if waits {
        run.wait_for_items(&mut client).await
    } else {
        run.drain(&mut client).await
    };
    run.consumed_at.set(run.now());
    if outcome.is_ok() {
        outcome = within(run.limit, client.end_consuming()).await;
    }
    if let Err(failure) = outcome {
        run.claims.borrow_mut().record_failure(run.now(), failure);
    }
}

impl Run {
    fn now(&self) -> u64 {
        nanos(self.origin.elapsed())
    }

    /// Shows the progress until all tasks have ended, and completes the records.
    async fn supervise(
        &self,
        mut tasks: JoinSet<()>,
        mut progress: Progress<'_>,
        claims: &StatsCollector,
    ) -> Result<(), String> {
        while !tasks.is_empty() {
            tokio::time::sleep(TICK).await;
            while let Some(ended) = tasks.try_join_next() {
                ended.map_err(|error| error.to_string())?;
            }
            self.claims.borrow_mut().advance(self.now());
            progress.update(claims);
        }
        let (now, mut puts) = (self.now(), self.puts.borrow_mut());
        // The wait for the last items is not part of the time for which a put was due.
        let until = now.min(self.end);
        for due in self.pacer.borrow_mut().unsent(until) {
            puts.unsent(due, until);
        }
        puts.flush(now);
        self.claims.borrow_mut().flush(now);
        progress.end(claims);
        Ok(())
    }

    /// Consumes the items that were put before. A latency counts from the first attempt to claim the item.
    async fn drain<C: QueueClient>(&self, client: &mut C) -> Result<(), Failure> {
        let mut held = Vec::new();
        let (mut asked_at, mut now) = (self.now(), self.now());
        loop {
            let available = if now < self.end {
                self.unclaimed.get()
            } else {
                0
            };
            let count = available.min(self.batch as u64);
            if count == 0 && held.is_empty() {
                return Ok(());
            }
            self.unclaimed.update(|left| left - count);
            held = self
                .complete_and_claim(client, &held, count as usize)
                .await?;
            let claimed = held.len() as u64;
            self.unclaimed
                .update(|left| left + count.saturating_sub(claimed));
            now = self.now();
            if claimed > 0 {
                self.claims
                    .borrow_mut()
                    .record_successes(asked_at, now, claimed);
                asked_at = now;
            }
        }
    }

    /// Consumes the items that the producers put. A latency counts from the start of the put.
    async fn wait_for_items<C: QueueClient>(&self, client: &mut C) -> Result<(), Failure> {
        let give_up_at = self.end.saturating_add(nanos(self.limit));
        let mut held: Vec<Claim> = Vec::new();
        loop {
            let expects_more = self.producers.get() > 0 || self.unclaimed.get() > 0;
            let count = if expects_more && self.now() < give_up_at {
                self.batch
            } else {
                0
            };
            held = match (held.len(), count) {
                (0, 0) => return Ok(()),
                (0, _) => within(self.limit, client.wait_and_claim(count, self.wait)).await?,
                _ => self.complete_and_claim(client, &held, count).await?,
            };
            let now = self.now();
            for claim in &held {
                self.unclaimed.update(|left| left.saturating_sub(1));
                let start = timestamp(&claim.value).unwrap_or(now);
                self.claims.borrow_mut().record_success(start, now);
            }
        }
    }

    async fn complete_and_claim<C: QueueClient>(
        &self,
        client: &mut C,
        done: &[Claim],
        count: usize,
    ) -> Result<Vec<Claim>, Failure> {
        let claims = within(self.limit, client.complete_and_claim(done, count)).await?;
        for claim in done {
            self.items.borrow_mut().complete(&claim.value)?;
        }
        Ok(claims)
    }
}
