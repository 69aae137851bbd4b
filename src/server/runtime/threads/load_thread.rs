//! The threads that read pages of the tree for a front or the replica, many at a time.

use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::{self, Full, QueueBounds, Receiver, Sender};
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::observability::metrics::Metrics;
use quoin_data::start_error::StartError;
use quoin_storage::disk::PageFile;
use quoin_storage::page::PageRange;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// A thread that loads pages, and its data.
pub struct LoadThread {
    pub file: Arc<dyn PageFile>,
    /// The inbox of the worker that waits.
    pub worker: Sender<WorkerInput>,
    /// Makes the message for the end of a load from whether all its pages could be read.
    pub ended: fn(bool) -> WorkerInput,
    pub metrics: Arc<Metrics>,
}

impl LoadThread {
    /// Starts the thread. Returns its queue, which takes one load at a time.
    pub fn start(self, cores: &[usize]) -> Result<Sender<Vec<PageRange>>, StartError> {
        let (sender, loads) = queue::bounded(QueueBounds::items(0, 1));
        start_thread("quoin-load", cores, move || self.run(&loads))?;
        Ok(sender)
    }

    fn run(&self, loads: &Receiver<Vec<PageRange>>) {
        let mut taken = Vec::new();
        loop {
            loads.wait_take(&mut taken, None);
            for pages in taken.drain(..) {
                let mut ended = (self.ended)(load(&*self.file, &pages, &self.metrics));
                while let Err(Full(refused)) = self.worker.try_send(ended) {
                    ended = refused;
                    thread::sleep(Duration::from_millis(1));
                }
            }
        }
    }
}

/// Asks the device for all pages, and then waits for each. Returns whether all could be read.
pub fn load(file: &dyn PageFile, pages: &[PageRange], metrics: &Metrics) -> bool {
    for range in pages {
        file.will_need(range.start.offset(), range.bytes());
    }
    let count = pages.iter().map(|range| range.len()).sum();
    (metrics.loaded_pages).fetch_add(count, std::sync::atomic::Ordering::Relaxed);
    (pages.iter()).all(|range| file.load(range.start.offset(), range.bytes()))
}
