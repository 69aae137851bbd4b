//! The pools that do what would block a worker, and send the results to its inbox. A front or the replica bounds
//! the jobs that it has begun.

use super::password_threads::PasswordThreads;
use crate::runtime::async_io::task;
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::Sender;
use crate::runtime::machine::cores::{ThreadCounts, ThreadRole};
use crate::runtime::machine::os;
use crate::runtime::machine::pool::Pool;
use crate::runtime::observability::metrics::Metrics;
use quoin_data::start_error::StartError;
use quoin_front::login::passwords::PasswordJob;
use quoin_front::{Front, SliceJob};
use quoin_node_base::messages::FrontInput;
use quoin_replica::messages::ReplicaInput;
use quoin_state::limits;
use quoin_storage::disk::PageFile;
use quoin_storage::page::PageRange;
use quoin_storage::tree::{Reader, TreeHandle};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// The pools that all workers share.
#[derive(Clone)]
pub struct HelperPools {
    /// Writes to the other members; `None` if no cores are free for that.
    pub senders: Option<Arc<Pool>>,
    passwords: Arc<PasswordThreads>,
    /// Converts long messages, and reads long ranges.
    helpers: Arc<Pool<Reader>>,
    /// Whether cores are free for long ranges. If not, the fronts read those themselves.
    takes_slices: bool,
    front_loads: Arc<Pool<PageLoader>>,
    /// The replica has a thread of its own, so that writes do not wait for the pages of reads.
    replica_loads: Arc<Pool<PageLoader>>,
}

impl HelperPools {
    /// Starts the threads.
    pub fn start(
        counts: ThreadCounts,
        tree: &TreeHandle,
        metrics: &Arc<Metrics>,
    ) -> Result<HelperPools, StartError> {
        let start_loaders = |threads| {
            let loader = PageLoader::new(tree, metrics);
            Pool::start("quoin-load", ThreadRole::Background, threads, move || {
                loader.clone()
            })
        };
        let shared = tree.clone();
        let new_reader = move || shared.reader().expect("the first readers have slots");
        let start_senders = || {
            let prepare = || os::prefer_short_slices(limits::SLICE_NS);
            Pool::start("quoin-send", ThreadRole::Helper, counts.senders, prepare)
        };
        Ok(HelperPools {
            senders: (counts.senders > 0).then(start_senders).transpose()?,
            helpers: Pool::start(
                "quoin-helper",
                ThreadRole::Helper,
                counts.helpers,
                new_reader,
            )?,
            takes_slices: counts.has_idle_cores,
            passwords: Arc::new(PasswordThreads::start(counts.helpers)?),
            front_loads: start_loaders(counts.loaders())?,
            replica_loads: start_loaders(1)?,
        })
    }

    /// Hashes or compares a password, behind which `waiting` others wait in its front.
    pub fn run_password(&self, job: PasswordJob, waiting: usize, front: Sender<WorkerInput>) {
        let made = Instant::now();
        self.passwords.run(waiting, move || {
            let result = job.run(|| made.elapsed().as_millis() as u64);
            front.send_waiting(WorkerInput::Front(FrontInput::Password(result)));
        });
    }

    /// Lets the tasks of the calling worker use the helper threads.
    pub fn offer_to_tasks(&self) {
        task::set_helpers(Arc::clone(&self.helpers));
    }

    /// Lets a new front use the helper threads for long ranges, if they have cores.
    pub fn offer_slices(&self, front: &mut Front) {
        if self.takes_slices {
            front.lend_slices_from(0);
        }
    }

    /// Begins a slice of a front. If it has to queue, the front reads its next ones itself.
    pub fn read_slice(
        &self,
        job: SliceJob,
        front: &mut Front,
        now_ns: u64,
        inbox: Sender<WorkerInput>,
    ) {
        if self.helpers.waiting() >= limits::SLICE_JOBS as usize {
            front.lend_slices_from(now_ns + limits::TICK_MS * 1_000_000);
        }
        self.helpers.run(move |reader| {
            inbox.send_waiting(WorkerInput::Slice(Box::new(job.run(reader, now_ns))));
        });
    }

    /// Reads pages into memory for a front.
    pub fn load_for_front(&self, pages: Vec<PageRange>, front: Sender<WorkerInput>) {
        self.front_loads.run(move |loader| {
            let ended = FrontInput::PagesLoaded(loader.load(&pages));
            front.send_waiting(WorkerInput::Front(ended));
        });
    }

    /// Reads pages into memory for the replica.
    pub fn load_for_replica(&self, pages: Vec<PageRange>, replica: Sender<WorkerInput>) {
        self.replica_loads.run(move |loader| {
            let ended = ReplicaInput::PagesLoaded(loader.load(&pages));
            replica.send_waiting(WorkerInput::Replica(ended));
        });
    }
}

/// Reads pages of the tree into memory, many at a time.
#[derive(Clone)]
pub struct PageLoader {
    file: Arc<dyn PageFile>,
    metrics: Arc<Metrics>,
}

impl PageLoader {
    /// Creates a loader that counts its pages in `metrics`.
    pub fn new(tree: &TreeHandle, metrics: &Arc<Metrics>) -> PageLoader {
        PageLoader {
            file: tree.page_file(),
            metrics: Arc::clone(metrics),
        }
    }

    /// Asks the device for all pages, and then waits for each. Returns whether all could be read.
    pub fn load(&self, pages: &[PageRange]) -> bool {
        for range in pages {
            self.file.will_need(range.start.offset(), range.bytes());
        }
        let count = pages.iter().map(|range| range.len()).sum();
        self.metrics
            .loaded_pages
            .fetch_add(count, Ordering::Relaxed);
        pages
            .iter()
            .all(|range| self.file.load(range.start.offset(), range.bytes()))
    }
}
