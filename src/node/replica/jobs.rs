//! The part of the replica's work that needs no order, so that other threads can do it.
//!
//! A job only reads a published root. The replica checks whether the result still holds, and commits it.
//! A job waits for pages that are not in memory, and so also loads what that commit reads.

use bytes::Bytes;
use quoin_node_base::loading::{Loading, PageWait};
use quoin_state::apply::{Purge, PurgeWork, keys_of_batch};
use quoin_storage::mvcc::{Meta, View};
use quoin_storage::page::PageRange;
use quoin_storage::tree::{Finder, FlushPlan, FoundKeys, Probe, Reader, TreeError, TrimPlan};

/// Work for a [`JobRunner`].
#[derive(Debug)]
pub enum Job {
    /// Look up the keys that a batch may change.
    LookUp {
        /// The index of the batch in the log.
        index: u64,
        /// The encoded batch.
        batch: Bytes,
    },
    /// Plan the next slice of the write buffer's flush.
    Flush {
        /// The most changes in the slice.
        changes: usize,
    },
    /// Plan the removal of flushed entries from the journal.
    Trim,
    /// Read the next slice of the purge.
    Purge {
        /// The state of the purge, which the result returns.
        purge: Box<Purge>,
        /// What the slice has to do.
        work: PurgeWork,
    },
}

/// The result of the [`Job`] with the same name.
#[derive(Debug)]
pub enum JobResult {
    /// The keys of a batch were looked up.
    LookUp {
        /// The index of the batch in the log.
        index: u64,
        /// The key tree's entries for these keys.
        found: FoundKeys,
    },
    /// The next slice of the flush.
    Flush(Result<FlushPlan, TreeError>),
    /// The next entries to remove from the journal.
    Trim(Result<TrimPlan, TreeError>),
    /// The purge, with the slice.
    Purge(Box<Purge>),
}

/// Reads pages into memory; returns whether all could be read.
type Load = Box<dyn FnMut(&[PageRange]) -> bool + Send>;

/// The kinds of reads. The pages of one may be in memory while those of another are not.
enum Reads {
    Keys,
    Flush,
    History,
    Journal,
}

impl Reads {
    const COUNT: usize = Reads::Journal as usize + 1;
}

/// Runs jobs, on a thread that may block.
pub struct JobRunner {
    reader: Reader,
    finder: Finder,
    /// For each of [`Reads`].
    loading: [Loading; Reads::COUNT],
    load: Load,
}

impl JobRunner {
    /// Creates a runner. `load` reads pages into memory, and returns whether all could be read.
    pub fn new(
        reader: Reader,
        load: impl FnMut(&[PageRange]) -> bool + Send + 'static,
    ) -> JobRunner {
        JobRunner {
            reader,
            finder: Finder::default(),
            loading: Default::default(),
            load: Box::new(load),
        }
    }

    /// Runs a job.
    pub fn run(&mut self, job: Job, now_ns: u64) -> JobResult {
        // A job that needs this record reads it again, and reports its damage.
        let meta = Meta::decode(self.reader.pin().user_data()).unwrap_or_default();
        match job {
            Job::LookUp { index, batch } => {
                let is_applied = index <= meta.applied_index;
                let found = if is_applied {
                    FoundKeys::default()
                } else {
                    self.look_up(&keys_of_batch(&batch), now_ns)
                };
                JobResult::LookUp { index, found }
            }
            Job::Flush { changes } => {
                self.load_pages(Reads::Flush, now_ns, |view| {
                    FlushPlan::probe(view.tree(), changes)
                });
                JobResult::Flush(FlushPlan::new(&self.reader.pin(), changes))
            }
            Job::Trim => {
                self.load_pages(Reads::Journal, now_ns, |view| TrimPlan::probe(view.tree()));
                JobResult::Trim(TrimPlan::new(&self.reader.pin()))
            }
            Job::Purge { mut purge, work } => {
                self.load_pages(Reads::History, now_ns, |view| {
                    purge.probe(view, &meta, work)
                });
                let snapshot = self.reader.pin();
                purge.read(&snapshot, snapshot.user_data(), work);
                drop(snapshot);
                purge.found = self.look_up(&purge.purger().deleted_keys(), now_ns);
                JobResult::Purge(purge)
            }
        }
    }

    fn look_up(&mut self, keys: &[&[u8]], now_ns: u64) -> FoundKeys {
        if keys.is_empty() {
            return FoundKeys::default();
        }
        self.load_pages(Reads::Keys, now_ns, |view| {
            for key in keys {
                if view.tree().visits_left() == 0 {
                    break;
                }
                // Only the pages that the read touches matter.
                let _ = view.latest(key);
            }
        });
        self.finder.look_up(&self.reader.pin(), keys)
    }

    /// Loads the pages that a probe finds missing, together. No root is pinned meanwhile, because that would
    /// keep everything in memory that the replica replaces.
    fn load_pages(&mut self, reads: Reads, now_ns: u64, probe: impl Fn(&View<'_, Probe<'_>>)) {
        let loading = &mut self.loading[reads as usize];
        let mut wait = PageWait::default();
        while loading
            .request_missing_pages(&mut wait, &self.reader, now_ns, &probe)
            .must_wait
            && let Some(pages) = loading.begin_load()
        {
            loading.end_load((self.load)(&pages), now_ns);
        }
    }
}
