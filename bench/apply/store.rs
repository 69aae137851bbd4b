//! Drives a real store as a busy replica does, but on one thread, so that every run does the same work.

use crate::times::{Times, timed};
use bytes::Bytes;
use quoin_state::apply::{
    BatchLimits, BatchStart, Command, Entry, Outcome, Purge, PurgeWork, StateMachine, keys_of_batch,
};
use quoin_state::limits;
use quoin_storage::disk::RealDisk;
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::{self, Finder, FlushPlan, Reader, TreeOptions, TrimPlan, Writer};
use std::sync::Arc;
use tempfile::TempDir;

/// The size of a slice of the flush or of the purge.
const SLICE: usize = limits::SLICE_UNITS_DUE * limits::SLICE_CHANGES;

/// A store in a temporary directory.
pub struct Store {
    machine: StateMachine<Writer, u64>,
    reader: Reader,
    finder: Finder,
    outcomes: Vec<(u64, Outcome)>,
    flush_debt: f64,
    purge_debt: usize,
    _directory: TempDir,
}

impl Store {
    pub fn create() -> Store {
        let directory = TempDir::new().expect("TMPDIR is writable");
        let disk = RealDisk::open(directory.path()).expect("the directory exists");
        let options = TreeOptions {
            dirty_bytes_max: limits::DIRTY_BYTES_MAX,
            write_buffer_bytes: limits::WRITE_BUFFER_BYTES,
            ..TreeOptions::default()
        };
        let (writer, tree) = tree::open(Arc::new(disk), "tree", options).expect("TMPDIR has space");
        Store {
            machine: StateMachine::open(writer, BatchLimits::default()).expect("the store is new"),
            reader: tree.reader().expect("it is the first reader"),
            finder: Finder::default(),
            outcomes: Vec::new(),
            flush_debt: 0.0,
            purge_debt: 0,
            _directory: directory,
        }
    }

    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    pub fn revision(&self) -> i64 {
        self.machine.meta().revision
    }

    /// Applies batches, and does the background work that they cause.
    pub fn turn(&mut self, batches: &[Bytes], times: &mut Times) {
        let changes_before = self.machine.store().key_changes();
        timed(&mut times.look_ups, || self.look_up(batches));
        // As in a server, writes arrive between the plan of a slice and its commit.
        let plan = self.plan_flush(times);
        timed(&mut times.apply, || self.apply(batches));
        // Each write leaves one event, and the purge is twice as fast, so that it catches up.
        self.purge_debt += 2 * self.outcomes.len();
        self.outcomes.clear();
        if let Some(plan) = plan {
            self.flush(plan, times);
        }
        if self.purge_debt >= SLICE {
            self.purge_debt -= SLICE;
            self.purge(times);
        }
        let writer = self.machine.store();
        self.flush_debt += writer.flush_rate() * (writer.key_changes() - changes_before) as f64;
        if writer.dirty_bytes() >= writer.checkpoint_bytes(limits::DIRTY_BYTES_CHECKPOINT) {
            self.checkpoint(times);
        }
    }

    fn look_up(&mut self, batches: &[Bytes]) {
        if !self.machine.store().needs_look_ups() {
            return;
        }
        for (index, batch) in (self.machine.meta().applied_index + 1..).zip(batches) {
            let found = self
                .finder
                .look_up(&self.reader.pin(), &keys_of_batch(batch));
            self.machine.offer(index, found);
        }
    }

    fn apply(&mut self, batches: &[Bytes]) {
        let indexes = self.machine.meta().applied_index + 1..;
        let entries = batches.iter().zip(indexes).map(|(batch, index)| Entry {
            index,
            term: 1,
            bytes: batch.len(),
            conf_state: None,
            roster: None,
            commands: Command::decode_batch(batch, |waiter| waiter).expect("the batch is valid"),
        });
        let mut budget = limits::RESPONSE_BYTES_IN_TRANSIT;
        let applied = self
            .machine
            .apply(&Vec::from_iter(entries), &mut budget, &mut self.outcomes);
        assert!(applied.expect("the store is intact"), "one turn suffices");
    }

    fn plan_flush(&self, times: &mut Times) -> Option<FlushPlan> {
        let plan = || FlushPlan::new(&self.reader.pin(), SLICE).expect("the store is intact");
        (self.flush_debt >= SLICE as f64).then(|| timed(&mut times.flush, plan))
    }

    fn flush(&mut self, plan: FlushPlan, times: &mut Times) {
        let writer = self.machine.store_mut();
        let flushed = timed(&mut times.results, || writer.flush(plan));
        self.flush_debt -= flushed.expect("TMPDIR has space") as f64;
        while writer.has_trim_work() {
            let plan = timed(&mut times.flush, || TrimPlan::new(&self.reader.pin()));
            timed(&mut times.results, || writer.trim(&plan?)).expect("TMPDIR has space");
        }
    }

    fn purge(&mut self, times: &mut Times) {
        if !self.machine.has_purge_work() {
            return;
        }
        let mut purge = self.machine.take_purge();
        timed(&mut times.purge, || {
            let work = PurgeWork {
                read: SLICE,
                removed: SLICE,
            };
            let snapshot = self.reader.pin();
            purge.read(&snapshot, snapshot.user_data(), work);
            purge.found = self
                .finder
                .look_up(&snapshot, &purge.purger().deleted_keys());
        });
        let commit = || {
            self.machine
                .commit_purge(purge, start_if_it_pays, &mut self.outcomes)
        };
        timed(&mut times.results, commit).expect("TMPDIR has space");
    }

    fn checkpoint(&mut self, times: &mut Times) {
        let writer = self.machine.store_mut();
        writer.set_expected_growth(limits::FREED_SPACE_BYTES_MAX);
        let job = timed(&mut times.results, || writer.checkpoint()).expect("pages have changed");
        times.checkpoint_bytes += job.bytes();
        let done = timed(&mut times.checkpoints, || job.run(&mut |_| {})).expect("the disk works");
        let is_durable = timed(&mut times.results, || writer.finish_checkpoint(done));
        assert!(is_durable, "TMPDIR has space");
    }
}

fn start_if_it_pays(purge: &Purge, meta: &Meta) -> BatchStart {
    if purge
        .purger()
        .pays(meta, limits::PURGE_BYTES_PER_CHECKPOINT)
    {
        BatchStart::Now
    } else {
        BatchStart::Later
    }
}
