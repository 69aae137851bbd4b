//! quoin's revisions on its tree, with a checkpoint thread as in the server.

use super::store::{BoxError, Store, VALUE_LEN, key, value};
use quoin_storage::disk::RealDisk;
use quoin_storage::mvcc::{Horizon, Meta, View, WriteTxn, compact_step};
use quoin_storage::tree::{
    self, CheckpointDone, CheckpointJob, LOOKUP_BATCH_KEYS, Reader, TreeError, TreeHandle, TreeId,
    TreeOptions, TreeWrite, Writer,
};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::JoinHandle;

/// The approximate size of a put in a log.
const PUT_BYTES: u64 = 24 + VALUE_LEN as u64 + 48;
/// The size of a page of the tree.
const PAGE: usize = 4096;

/// The storage engine and its checkpoint thread.
pub struct Engine {
    writer: Writer,
    shared: TreeHandle,
    reader: Reader,
    pub meta: Meta,
    /// The number of dirty bytes, or bytes of the log, after which a checkpoint is due.
    checkpoint_bytes: u64,
    /// The bytes that a log would have received since the last checkpoint began.
    logged: u64,
    thread: Checkpointer,
    /// The number of checkpoints finished since the measurement began.
    checkpoints: u64,
    opened: std::time::Instant,
}

/// The thread that writes checkpoints.
struct Checkpointer {
    jobs: Option<Sender<CheckpointJob>>,
    done: Receiver<Result<CheckpointDone, TreeError>>,
    thread: Option<JoinHandle<()>>,
}

impl Checkpointer {
    fn start() -> Checkpointer {
        let (jobs, inbox) = channel::<CheckpointJob>();
        let (outbox, done) = channel();
        let thread = std::thread::spawn(move || {
            for job in inbox {
                let result = job.run(&mut |_| {});
                if outbox.send(result).is_err() {
                    return;
                }
            }
        });
        Checkpointer {
            jobs: Some(jobs),
            done,
            thread: Some(thread),
        }
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // The thread ends when its channel closes. If it panicked, it has already printed why.
            let _ = thread.join();
        }
    }
}

impl Engine {
    /// Opens an empty engine.
    pub fn open(dir: &Path, checkpoint_bytes: u64) -> Result<Engine, BoxError> {
        let disk = Arc::new(RealDisk::open(dir)?);
        let (writer, shared) = tree::open(
            disk,
            "tree",
            TreeOptions {
                dirty_bytes_max: 3 * checkpoint_bytes,
                write_buffer_bytes: checkpoint_bytes,
                ..TreeOptions::default()
            },
        )?;
        let reader = shared.reader().ok_or("no slot for a reader")?;
        let thread = Checkpointer::start();
        let meta = Meta::decode(writer.user_data())?;
        Ok(Engine {
            writer,
            shared,
            reader,
            meta,
            checkpoint_bytes,
            logged: 0,
            thread,
            checkpoints: 0,
            opened: std::time::Instant::now(),
        })
    }

    /// Commits one revision for each key, as if each were a command of its own.
    pub fn commit(&mut self, keys: &[u64], stamp: u64, purge: usize) -> Result<(), BoxError> {
        let mut txn = self.writer.begin();
        // Fetch some pages ahead, as the server does for the commands of an entry.
        for ahead in keys.chunks(LOOKUP_BATCH_KEYS) {
            let names: Vec<_> = ahead.iter().map(|&n| key(n)).collect();
            let keys: Vec<&[u8]> = names.iter().map(|name| &name[..]).collect();
            txn.prepare(&keys);
            for (&n, key) in ahead.iter().zip(&keys) {
                let mut command = WriteTxn::begin(&mut txn, &mut self.meta);
                command.put(key, &value(n, stamp), 0)?;
                command.finish();
            }
        }
        if purge > 0 {
            compact_step(&mut txn, &mut self.meta, purge)?;
        }
        self.logged += keys.len() as u64 * PUT_BYTES;
        self.meta.applied_index += 1;
        txn.commit(&self.meta.encode());
        let mut debt = (self.writer.flush_rate() * keys.len() as f64) as usize;
        while debt > 0 && self.writer.has_flush_work() {
            debt -= self.writer.flush_now(debt)?;
        }
        self.checkpoint()
    }

    fn checkpoint(&mut self) -> Result<(), BoxError> {
        // A checkpoint is due at this number of dirty bytes. As in the server, commits wait for
        // a running checkpoint once there are twice as many.
        let due_bytes = self.writer.checkpoint_bytes(self.checkpoint_bytes);
        let wait = self.writer.dirty_bytes() >= 2 * due_bytes;
        let done = if wait && self.writer.is_checkpointing() {
            self.thread
                .done
                .recv()
                .map_err(|_| TryRecvError::Disconnected)
        } else {
            self.thread.done.try_recv()
        };
        match done {
            Ok(done) => {
                self.writer.finish_checkpoint(done?);
                self.checkpoints += 1;
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return Err("the checkpoint thread is gone".into()),
        }
        let most = self.checkpoint_bytes;
        let due =
            self.logged >= most || self.writer.dirty_bytes() >= self.writer.checkpoint_bytes(most);
        if due
            && let Some(job) = self.writer.checkpoint()
            && let Some(jobs) = &self.thread.jobs
        {
            self.logged = 0;
            jobs.send(job)?;
        }
        Ok(())
    }

    /// Describes the use of the tree file's pages.
    pub fn pages(&self) -> Result<String, BoxError> {
        let stats = self.writer.stats();
        let report = self.writer.check()?;
        let mib = |bytes: u64| bytes as f64 / (1 << 20) as f64;
        let leaves = |tree: TreeId| {
            let pages = report.leaves[tree as usize];
            let bytes = report.leaf_bytes[tree as usize];
            let of = (pages * PAGE as u64).max(1);
            format!("{:.1} ({} % full)", mib(of), 100 * bytes / of)
        };
        Ok(format!(
            "live {:.1}: key leaves {}, revision leaves {}, branches {:.1}; \
             waiting {:.1}, free {:.1}; in memory {:.1}; end {:.1}; {} checkpoints",
            mib(stats.live_bytes),
            leaves(TreeId::Key),
            leaves(TreeId::Revision),
            mib(report.branches * PAGE as u64),
            mib(stats.pending_bytes),
            mib(stats.free_bytes),
            mib(stats.dirty_bytes),
            mib(stats.file_bytes),
            stats.checkpoints
        ))
    }

    /// Returns the bytes of the blocks that the tree file occupies.
    pub fn file_bytes(&self) -> Result<u64, BoxError> {
        Ok(self.shared.page_file().allocated_bytes()?)
    }
}

impl Store for Engine {
    fn name(&self) -> &'static str {
        "quoin"
    }

    fn put(&mut self, keys: &[u64], stamp: u64) -> Result<(), BoxError> {
        self.commit(keys, stamp, 0)
    }

    fn get(&mut self, keys: &[u64]) -> Result<u64, BoxError> {
        let snapshot = self
            .reader
            .pin_in_place(self.opened.elapsed().as_nanos() as u64);
        let view = View::new(&snapshot, Horizon::decode(snapshot.user_data())?);
        let mut sum = 0;
        // Look keys up together, as the server does for the requests of a connection.
        for ahead in keys.chunks(LOOKUP_BATCH_KEYS) {
            let mut names = [[0; 24]; LOOKUP_BATCH_KEYS];
            let mut keys = [&[][..]; LOOKUP_BATCH_KEYS];
            for ((name, key_of), &n) in names.iter_mut().zip(&mut keys).zip(ahead) {
                *name = key(n);
                *key_of = &name[..];
            }
            let keys = &keys[..ahead.len()];
            let mut pairs = [None; LOOKUP_BATCH_KEYS];
            view.get_together(keys, &mut pairs);
            for pair in &pairs[..keys.len()] {
                let pair = pair.ok_or("quoin lost a key")?;
                sum += u64::from(pair.value.stored()[100]);
            }
        }
        Ok(sum)
    }

    fn begin(&mut self) {
        self.checkpoints = 0;
    }

    fn end(&mut self) -> Result<String, BoxError> {
        let mib = |bytes: u64| bytes >> 20;
        Ok(format!(
            "{} checkpoints, {} MiB of file, {} MiB live",
            self.checkpoints,
            mib(self.file_bytes()?),
            mib(self.meta.live_bytes)
        ))
    }
}
