//! Lets work wait for pages that are not in memory, so that its worker need not.
//!
//! Before it reads the store, the work runs a *probe*: the same look-ups, which fail at a page that is
//! not in memory. If there are such pages, the work is set aside, another thread reads them, and the
//! work is probed again. Asking the kernel costs more than reading a page in memory, so only samples
//! are probed until one finds a missing page, and again once the misses have ended. See
//! docs/internals/decisions/tree.md.
//!
//! A probe changes when work is done, and never its result.
//!
//! Reads still block in these cases:
//!
//! - No probe has found a missing page recently.
//! - The work is not probed: the comparison of members' data, the checks of a transaction on an interval, the
//!   trial of a command on a full disk, the later slices of a read-only transaction, the list of a lease's
//!   keys, the lock services, and the waits for claims.
//! - The work has already waited 64 times (fewer for a watch). This limit lets it finish even if pages are
//!   evicted as fast as they are read. It also proceeds, and reports the failure, if a page cannot be read.
//! - The kernel does not say which pages are in memory, as in gVisor.

pub mod probes;

use quoin_state::limits;
use quoin_storage::mvcc::{Horizon, View};
use quoin_storage::page::PageRange;
use quoin_storage::tree::{Probe, Reader, SeenPages};

/// Samples that make no system call follow each other up to this number. Otherwise the first work of
/// each turn would hide what follows it.
const SAMPLES_IN_A_ROW: u8 = 4;
/// The pause after a sample for each system call that it has made: some hundred times its cost.
const SAMPLE_PAUSE_US_PER_QUESTION: u64 = 200;
/// After a probe has found a missing page, all work is probed for at most this long.
const PROBE_ALL_MS: u64 = 5_000;
/// While all work is probed, a probe looks at this many pages at most: enough for a look-up of thousands of keys
/// that a command deletes.
const PROBE_VISITS: u64 = 32_768;
/// For how long a page that was in memory is assumed to stay there.
const SEEN_PAGES_MS: u64 = 50;
/// A load takes no further work once it has this many pages.
const PAGES_PER_LOAD: u64 = 4_096;

const MS: u64 = 1_000_000;

/// What one piece of work waits for. The default is the state before its first probe.
#[derive(Debug, Clone, Copy, Default)]
pub struct PageWait {
    /// The number of the load that contains its pages.
    load: u64,
    /// The number of loads that it has waited for.
    loads: u8,
}

/// The result of [`Loading::request_missing_pages`]. The default is that of work that was not probed.
#[derive(Debug, Clone, Copy, Default)]
#[must_use]
pub struct ProbeOutcome {
    /// Whether the work has to wait until [`Loading::has_ended`].
    pub must_wait: bool,
    /// The number of pages that the probe has visited.
    pub visits: usize,
}

/// The pages that the work of a front, or of the replica, waits for. They are read in *loads*, one at a
/// time.
#[derive(Debug, Default)]
pub struct Loading {
    seen: SeenPages,
    /// When `seen` is cleared.
    forget_ns: u64,
    /// Until then all work is probed.
    probe_all_until_ns: u64,
    /// The pages that probes have found in memory since the last missing one was loaded.
    visits_without_miss: u64,
    next_sample_ns: u64,
    /// The samples since the last pause.
    samples: u8,
    /// The pages for the next load.
    wanted: Vec<PageRange>,
    wanted_pages: u64,
    /// The numbers of the loads that have begun and ended last.
    begun: u64,
    ended: u64,
}

impl Loading {
    /// Returns whether the next work is probed.
    #[inline]
    pub fn is_probe_due(&self, now_ns: u64) -> bool {
        now_ns >= self.next_sample_ns || now_ns < self.probe_all_until_ns
    }

    /// Runs `probe`, the look-ups of some work, if a probe is due, and adds the missing pages to the next
    /// load. Records that load in `wait`, or resets `wait` if the work can proceed.
    #[inline]
    pub fn request_missing_pages(
        &mut self,
        wait: &mut PageWait,
        reader: &Reader,
        now_ns: u64,
        mut probe: impl FnMut(&View<'_, Probe<'_>>),
    ) -> ProbeOutcome {
        let outcome = if self.is_probe_due(now_ns) {
            self.probe(wait, reader, now_ns, &mut probe)
        } else {
            ProbeOutcome::default()
        };
        if !outcome.must_wait {
            *wait = PageWait::default();
        }
        outcome
    }

    /// Like [`Loading::request_missing_pages`], for work that does not wait for its pages. Returns the
    /// number of pages visited.
    #[inline]
    pub fn prefetch(
        &mut self,
        reader: &Reader,
        now_ns: u64,
        probe: impl FnMut(&View<'_, Probe<'_>>),
    ) -> usize {
        self.request_missing_pages(&mut PageWait::default(), reader, now_ns, probe)
            .visits
    }

    /// Runs the look-ups of work, and adds its missing pages to the next load.
    fn probe(
        &mut self,
        wait: &mut PageWait,
        reader: &Reader,
        now_ns: u64,
        look_up: &mut dyn FnMut(&View<'_, Probe<'_>>),
    ) -> ProbeOutcome {
        let mut outcome = ProbeOutcome::default();
        // If pages are evicted as fast as they are read, blocking is the only way to make progress.
        if wait.loads == limits::LOADS_PER_WAIT {
            return outcome;
        }
        if now_ns >= self.forget_ns {
            self.seen.clear();
            self.forget_ns = now_ns + SEEN_PAGES_MS * MS;
        }
        let snapshot = reader.pin_in_place(now_ns);
        // The work itself reports damage.
        let Ok(horizon) = Horizon::decode(snapshot.user_data()) else {
            return outcome;
        };
        let mut run = |visits_max| {
            let probe = Probe::new(&snapshot, &self.seen, visits_max);
            look_up(&View::new(&probe, horizon));
            outcome.visits += (visits_max - probe.visits_left()) as usize;
            (probe.questions(), probe.into_missing())
        };
        if now_ns >= self.probe_all_until_ns {
            let (questions, missing) = run(limits::SAMPLE_VISITS);
            let pause_ns = questions * SAMPLE_PAUSE_US_PER_QUESTION * 1_000;
            self.samples += 1;
            if questions > 0 || self.samples == SAMPLES_IN_A_ROW {
                self.samples = 0;
                self.next_sample_ns = now_ns + pause_ns.max(limits::SAMPLE_MS * MS);
            }
            if missing.is_empty() {
                return outcome;
            }
        }
        let (_, mut missing) = run(PROBE_VISITS);
        if missing.is_empty() {
            self.count_visits_without_miss(outcome.visits as u64);
            return outcome;
        }
        self.probe_all_until_ns = now_ns + PROBE_ALL_MS * MS;
        self.visits_without_miss = 0;
        // A load that is too full for these pages does not count as one of the work's loads.
        if self.wanted_pages < PAGES_PER_LOAD {
            if self.has_ended(*wait) {
                wait.loads += 1;
            }
            self.wanted_pages += missing.iter().map(|range| range.len()).sum::<u64>();
            self.wanted.append(&mut missing);
        }
        wait.load = self.begun + 1;
        outcome.must_wait = true;
        outcome
    }

    /// Returns to samples once enough pages were in memory.
    fn count_visits_without_miss(&mut self, visits: u64) {
        // Work that waits for a slow disk may need further pages, and would then block the worker.
        if !self.wanted.is_empty() || self.begun > self.ended {
            return;
        }
        self.visits_without_miss += visits;
        if self.visits_without_miss >= limits::PROBE_ALL_VISITS {
            self.probe_all_until_ns = 0;
        }
    }

    /// Returns whether the pages that work has waited for were read. It may need others, too.
    pub fn has_ended(&self, wait: PageWait) -> bool {
        self.ended >= wait.load
    }

    /// Returns the number of loads that have ended.
    pub fn ended(&self) -> u64 {
        self.ended
    }

    /// Returns the pages to read next, in ascending order and without overlaps; `None` if there are
    /// none, or if the last load has not ended.
    pub fn begin_load(&mut self) -> Option<Vec<PageRange>> {
        if self.wanted.is_empty() || self.begun > self.ended {
            return None;
        }
        self.begun += 1;
        self.wanted_pages = 0;
        let mut pages = std::mem::take(&mut self.wanted);
        pages.sort_unstable_by_key(|range| range.start);
        pages.dedup_by(|next, joined| {
            let touches = next.start <= joined.end;
            if touches {
                joined.end = joined.end.max(next.end);
            }
            touches
        });
        Some(pages)
    }

    /// Records the end of the load. If a page could not be read, nothing is probed for a while, so
    /// that the work reads it itself and reports the failure.
    pub fn end_load(&mut self, is_read: bool, now_ns: u64) {
        assert_eq!(self.begun, self.ended + 1, "one load runs at a time");
        self.ended = self.begun;
        if !is_read {
            self.probe_all_until_ns = 0;
            self.next_sample_ns = now_ns + PROBE_ALL_MS * MS;
        }
    }
}
