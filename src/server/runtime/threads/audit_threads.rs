//! The threads that write and search the audit log, and the workers' side of both.

use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::audit::writer::AuditWriter;
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::{self, QueueBounds, Receiver, Sender};
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::spawn::start_thread;
use quoin_data::audit_files;
use quoin_data::start_error::StartError;
use quoin_node_base::messages::{FrontId, FrontInput};
use quoin_replica::Replica;
use quoin_state::audit::{Batch, Page, Query};
use quoin_state::limits;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The queues of the two threads.
#[derive(Clone)]
pub struct AuditThreads {
    pub records: Arc<AuditQueue>,
    searches: Sender<(FrontId, Query)>,
}

impl AuditThreads {
    /// Starts the threads; `fronts` are the inboxes of the fronts.
    pub fn start(
        writer: AuditWriter,
        fronts: &[Sender<WorkerInput>],
    ) -> Result<AuditThreads, StartError> {
        // Each front begins one search at a time.
        let (searches, jobs) = queue::bounded(QueueBounds::items(0, limits::FRONTS_MAX as usize));
        let threads = AuditThreads {
            records: Arc::clone(&writer.queue),
            searches,
        };
        let path = writer.path.clone();
        let records = Arc::clone(&writer.queue);
        let fronts = fronts.to_vec();
        start_thread("quoin-audit", ThreadRole::Background, move || writer.run())?;
        start_thread("quoin-search", ThreadRole::Background, move || {
            search(&path, &records, &jobs, &fronts)
        })?;
        Ok(threads)
    }

    /// Passes on the changes that the replica has applied. Call this before its outputs are sent, so that a
    /// checkpoint or a search that follows from them finds the records in the queue.
    pub fn send_changes(&self, replica: &mut Replica) {
        if let Some(batch) = replica.take_audit_records() {
            self.records.push(batch);
        }
        self.records
            .set_applied(replica.state_machine().meta().applied_index);
    }

    /// Passes on the records of a front, and counts those that it has suppressed.
    pub fn append(&self, batch: Batch, suppressed: u64) {
        let metrics = &self.records.metrics;
        metrics.suppressed.fetch_add(suppressed, Ordering::Relaxed);
        self.records.push(batch);
    }

    /// Begins a search for a front.
    pub fn search(&self, front: FrontId, query: Query) {
        self.searches.send((front, query));
    }
}

fn search(
    path: &Path,
    records: &AuditQueue,
    jobs: &Receiver<(FrontId, Query)>,
    fronts: &[Sender<WorkerInput>],
) {
    let mut taken = Vec::new();
    loop {
        jobs.wait_take(&mut taken, None);
        for (front, query) in taken.drain(..) {
            let is_behind = query.from.is_none() && !records.flush();
            let mut found = audit_files::search(path, &query);
            if let (Ok(page), true) = (&mut found, is_behind) {
                page.lines.insert_str(0, Page::BEHIND);
            }
            let found =
                found.map_err(|error| format!("quoin: the audit log cannot be read: {error}"));
            let result = WorkerInput::Front(FrontInput::AuditPage(Box::new(found)));
            fronts[usize::from(front.0)].send_waiting(result);
        }
    }
}
