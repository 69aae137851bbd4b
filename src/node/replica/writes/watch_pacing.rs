//! Finds the rate of writes with which the watches of this member keep up.
//!
//! The fronts report how many revisions their watches lack. While that lag is too large and hardly shrinks, the rate
//! falls; when it is small, the rate rises until the limit is lifted. Each front then paces its own heavy writers.

use crate::messages::{FrontId, FrontInput, ReplicaOutput};
use quoin_state::limits;

const SECOND_NS: u64 = 1_000_000_000;
const PERIOD_NS: u64 = limits::WATCH_LAG_PERIOD_MS * 1_000_000;

/// Watches keep up if they lack the revisions of no more than this many seconds.
const TARGET_SECONDS: f64 = 0.2;
/// Pacing begins after the lag has grown at this many reviews, without shrinking in between.
const GROWING_REVIEWS: u32 = 2;
/// Fewer writes in a second are never paced.
const RATE_MIN: f64 = 200.0;
/// Nor are the writes of a member that makes a smaller part of all revisions.
const OWN_PART_MIN: f64 = 0.125;

/// The least part of their rate that the writers get. It is above a quarter, because that rate is an estimate.
const SHARE_MIN: f64 = 0.3;
/// The part at which pacing ends.
const SHARE_MAX: f64 = 1.2;
/// What a review multiplies the share by.
const DECREASE: f64 = 0.8;
const INCREASE: f64 = 1.04;
/// A lag that falls to this part in one review needs no lower rate.
const SHRINKING: f64 = 0.9;

/// Pacing backs off after this many seconds in which even the lowest rate has not shrunk the lag.
const FUTILE_SECONDS: u32 = 3;
/// It then rests for so long that its attempts cost the writers less than a tenth.
const REST_NS: u64 = 30 * SECOND_NS;

/// What is known about one front.
#[derive(Debug, Clone, Copy, Default)]
struct FrontLoad {
    /// Its commands since the last review.
    commands: u64,
    /// Their moving average, per second.
    rate: f64,
    /// Its last report.
    lag: u64,
}

/// A time in which writes are paced.
#[derive(Debug)]
struct Episode {
    /// The commands per second before it began.
    full_rate: f64,
    /// The part of these that is allowed.
    share: f64,
    second_ends_ns: u64,
    /// The largest lag in this second, and in the last one that had any.
    peak_lag: u64,
    last_peak_lag: u64,
    futile_seconds: u32,
}

impl Episode {
    /// Records a lag that is too large; returns whether pacing has proven useless.
    fn is_futile(&mut self, lag: u64, now_ns: u64) -> bool {
        self.peak_lag = self.peak_lag.max(lag);
        if now_ns >= self.second_ends_ns {
            // A smaller decrease may be noise.
            if self.peak_lag < self.last_peak_lag - self.last_peak_lag / 16 {
                self.futile_seconds = 0;
            } else if self.share * DECREASE <= SHARE_MIN {
                self.futile_seconds += 1;
            }
            self.last_peak_lag = std::mem::take(&mut self.peak_lag);
            self.second_ends_ns = now_ns + SECOND_NS;
        }
        self.futile_seconds >= FUTILE_SECONDS
    }
}

/// See the module.
#[derive(Debug)]
pub struct WatchPacing {
    fronts: Vec<FrontLoad>,
    /// The time, the store's revision and the lag at the last review.
    reviewed_ns: u64,
    revision: i64,
    lag: u64,
    /// Whether a front has reported since then.
    has_report: bool,
    /// The moving average of the revisions per second, including those of other members.
    revision_rate: f64,
    growing_reviews: u32,
    episode: Option<Episode>,
    rests_until_ns: u64,
}

impl WatchPacing {
    pub fn new(fronts: u16, revision: i64, now_ns: u64) -> WatchPacing {
        WatchPacing {
            fronts: vec![FrontLoad::default(); fronts.into()],
            reviewed_ns: now_ns,
            revision,
            lag: 0,
            has_report: false,
            revision_rate: 0.0,
            growing_reviews: 0,
            episode: None,
            rests_until_ns: 0,
        }
    }

    /// Counts the commands of a front's batch. The replica's own batches are not paced.
    pub fn count(&mut self, front: FrontId, commands: u32) {
        if let Some(load) = self.fronts.get_mut(usize::from(front.0)) {
            load.commands += u64::from(commands);
        }
    }

    /// Records how many revisions the watches of a front lack.
    pub fn report(&mut self, front: FrontId, lag: u64) {
        self.fronts[usize::from(front.0)].lag = lag;
        self.has_report = true;
    }

    /// Adjusts the rate once in a period, and tells the fronts.
    pub fn review(&mut self, revision: i64, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        if now_ns < self.reviewed_ns + PERIOD_NS {
            return;
        }
        self.measure(revision, now_ns);
        let gap_before_ns = self.gap_ns();
        self.adjust(now_ns);
        let gap_ns = self.gap_ns();
        if gap_ns.or(gap_before_ns).is_some() {
            let fronts = (0..).map(FrontId).take(self.fronts.len());
            out.extend(fronts.map(|to| ReplicaOutput::Front(to, FrontInput::WritePace { gap_ns })));
        }
    }

    fn measure(&mut self, revision: i64, now_ns: u64) {
        let elapsed_ns = now_ns - std::mem::replace(&mut self.reviewed_ns, now_ns);
        let average = |rate: f64, count: u64| rate.midpoint(count as f64 * 1e9 / elapsed_ns as f64);
        for front in &mut self.fronts {
            front.rate = average(front.rate, std::mem::take(&mut front.commands));
        }
        let revisions = revision.abs_diff(std::mem::replace(&mut self.revision, revision));
        self.revision_rate = average(self.revision_rate, revisions);
    }

    fn adjust(&mut self, now_ns: u64) {
        let lag = self.fronts.iter().map(|front| front.lag).max().unwrap_or(0);
        let lag_before = std::mem::replace(&mut self.lag, lag);
        let has_report = std::mem::take(&mut self.has_report);
        let keeps_up = lag as f64 <= self.revision_rate * TARGET_SECONDS;
        let Some(episode) = &mut self.episode else {
            if lag < lag_before {
                self.growing_reviews = 0;
            } else if lag > lag_before {
                self.growing_reviews += 1;
            }
            if !keeps_up && self.growing_reviews >= GROWING_REVIEWS {
                self.begin_episode(now_ns);
            }
            return;
        };
        if keeps_up {
            episode.share *= INCREASE;
        } else if has_report && lag as f64 > lag_before as f64 * SHRINKING {
            episode.share = (episode.share * DECREASE).max(SHARE_MIN);
        }
        if !keeps_up && episode.is_futile(lag, now_ns) {
            self.rests_until_ns = now_ns + REST_NS;
            self.episode = None;
        } else if episode.share > SHARE_MAX {
            self.episode = None;
        }
    }

    /// Begins to pace, if that can help.
    fn begin_episode(&mut self, now_ns: u64) {
        let full_rate = self.own_rate();
        let is_heavy = full_rate >= RATE_MIN.max(self.revision_rate * OWN_PART_MIN);
        if is_heavy && now_ns >= self.rests_until_ns {
            self.growing_reviews = 0;
            self.episode = Some(Episode {
                full_rate,
                share: DECREASE,
                second_ends_ns: now_ns + SECOND_NS,
                peak_lag: 0,
                last_peak_lag: 0,
                futile_seconds: 0,
            });
        }
    }

    fn own_rate(&self) -> f64 {
        self.fronts.iter().map(|front| front.rate).sum()
    }

    /// Returns the time between two writes of a front. All fronts get the limit of the busiest one, so those that write
    /// less are not slowed.
    fn gap_ns(&self) -> Option<u64> {
        let episode = self.episode.as_ref()?;
        let busiest = self
            .fronts
            .iter()
            .map(|front| front.rate)
            .fold(1.0, f64::max);
        let busy_fronts = (self.own_rate() / busiest).max(1.0);
        Some((1e9 * busy_fronts / (episode.full_rate * episode.share)) as u64)
    }
}
