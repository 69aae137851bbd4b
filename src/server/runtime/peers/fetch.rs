//! Fetches a snapshot when this member has no store, a damaged one, or one that is too old. The member
//! serves meanwhile as well as it can, and then starts again to install the snapshot.

use super::connection::read_opening;
use super::failure::PeerFailure;
use super::introduction::connect;
use super::links::Links;
use super::local::LocalMember;
use super::process::Process;
use super::progress::ProgressListener;
use super::stream::PeerStream;
use crate::config::Url;
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::machine::background_io::{BackgroundIo, TimeAvailable};
use crate::runtime::machine::clock::unix_ms;
use crate::runtime::machine::os;
use quoin_etcd::ids::MemberId;
use quoin_replica::cluster::snapshot;
use quoin_replica::peer::member_frame::{Opening, Purpose};
use quoin_replica::peer::report::Transfer;
use quoin_state::limits;
use quoin_storage::disk::Disk;
use quoin_storage::snapshot::Decompressing;
use quoin_storage::tree::{CheckpointDone, CheckpointJob, TreeError, TreeOptions, Writer};
use quoin_transport::sync::lock;
use std::io::{self, BufReader, Read};
use std::sync::{Arc, Mutex};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

/// The pause between two looks at the need for a snapshot, and after the first failed attempt.
const PAUSE: Duration = Duration::from_millis(100);

/// The longest pause after a failed attempt. A sender holds back its purge and keeps its log during
/// each attempt, so the pauses give it the time to purge and to truncate.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// If no member sends a snapshot for this long, and the damaged tree file can still be opened, the
/// process restarts to try that file again.
const RETRY_STORE_AFTER: Duration = Duration::from_secs(60);

/// A repair begins only after a pause this many times as long as the last one took, so that a disk
/// that damages every copy does not keep another member busy.
const REPAIR_PAUSE_FACTOR: u32 = 10;

/// A received snapshot is written to the disk at least at this rate, even if that delays the log.
/// The receiver reads only as fast as it writes, and a sender gives up when the transfer stalls.
const BYTES_PER_SECOND_MIN: u64 = 8 << 20;

/// Why a member runs without a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingStore {
    /// It manages itself, and belongs to no cluster yet.
    Waiting,
    /// It manages itself, and its log is gone or damaged.
    LogLost,
    /// It joins the cluster.
    Joining,
    /// Its tree file is damaged or missing.
    Damaged {
        /// The entry after which its log begins.
        log_base: u64,
        /// Whether the tree file can be opened.
        can_open: bool,
    },
}

/// The thread and its data.
pub struct Fetcher {
    pub local: Arc<LocalMember>,
    pub process: Arc<Process>,
    pub links: Arc<Links>,
    /// Reports that the replica has made progress, or needs a snapshot.
    pub changes: ProgressListener,
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    pub missing: Option<MissingStore>,
}

/// Why a snapshot is needed.
struct Need {
    why: &'static str,
    is_repair: bool,
    /// The snapshot must contain the entry with this index.
    applied_min: u64,
}

impl Fetcher {
    /// Runs until a snapshot is ready to be installed.
    pub fn run(mut self) {
        os::lower_io_priority();
        self.local.wait_until_attached();
        let started = Instant::now();
        let mut pause = Duration::ZERO;
        let mut logged = String::new();
        loop {
            thread::sleep(pause);
            let Some(need) = self.need() else {
                (pause, logged) = (Duration::ZERO, String::new());
                self.changes.wait(PAUSE);
                continue;
            };
            if logged.is_empty() {
                crate::log_warn!(
                    "this member fetches a snapshot from another one, because {}",
                    need.why
                );
            }
            let began = Instant::now();
            let Err(why) = self.fetch(need.applied_min) else {
                if need.is_repair {
                    self.count_repair(began.elapsed());
                }
                break;
            };
            if why != logged {
                crate::log_warn!(
                    "there is no snapshot yet: {why} (quoin explain 'A member needs a snapshot')"
                );
            }
            (pause, logged) = ((pause * 2).clamp(PAUSE, PAUSE_MAX), why);
            let can_open = matches!(
                self.missing,
                Some(MissingStore::Damaged { can_open: true, .. })
            );
            if can_open && started.elapsed() > RETRY_STORE_AFTER {
                break;
            }
        }
        self.process.events.send(LifecycleEvent::Restart);
    }

    fn need(&self) -> Option<Need> {
        let metrics = &self.process.metrics;
        let counts = self.process.metrics.replica();
        let is_damaged = metrics.has_found_damage();
        let damage = "its tree file is damaged (quoin explain 'The data is damaged')";
        let (why, is_repair, applied_min) = match self.missing {
            Some(MissingStore::Waiting | MissingStore::LogLost) => return None,
            Some(MissingStore::Joining) => ("it is new", false, 0),
            Some(MissingStore::Damaged { log_base, .. }) => (damage, true, log_base),
            None if counts.needs_snapshot => (
                "the leader no longer has the log entries that it is missing",
                false,
                counts.snapshot_min,
            ),
            // This member's log has to continue the snapshot, but the member goes on running, and
            // truncates its log while the snapshot arrives. So it asks for a snapshot that is at
            // least as new as its store.
            None if is_damaged && self.local.roster().members.len() > 1 => {
                (damage, true, counts.applied_index)
            }
            None => return None,
        };
        // `count_repair` sets a pause of less than an hour. If more is left, the clock was wrong,
        // and the stored time is ignored, so that it cannot block repairs indefinitely.
        let left_ms = || {
            self.local
                .cluster_file
                .get()
                .repair_after_ms
                .saturating_sub(unix_ms())
        };
        let must_wait = is_repair && (1..3_600_000).contains(&left_ms());
        (!must_wait).then_some(Need {
            why,
            is_repair,
            applied_min,
        })
    }

    fn count_repair(&self, took: Duration) {
        let pause_ms = (took * REPAIR_PAUSE_FACTOR).as_millis().min(3_599_000) as u64;
        // An error is ignored, because the received snapshot is installed without this record, too.
        let _ = self.local.cluster_file.update(|cluster_file| {
            // The next process may find the snapshot too old to install. This flag then keeps it
            // from running on the damaged store.
            cluster_file.is_damaged = true;
            cluster_file.repairs += 1;
            cluster_file.repair_after_ms = unix_ms() + pause_ms;
        });
    }

    /// Returns the other members and the unknown peers, with their URLs.
    fn sources(&self) -> Vec<(MemberId, Vec<Url>)> {
        let mut sources = Vec::new();
        for link in self.links.all() {
            let stored = link.urls();
            let announced = lock(&link.announced).clone();
            let is_other = !announced.is_empty() && announced != stored;
            sources.push((link.member(), stored));
            sources.extend(is_other.then(|| (link.member(), announced)));
        }
        for member in &self.local.roster().members {
            if member.id != self.local.id && sources.iter().all(|(id, _)| *id != member.id) {
                sources.push((member.id, self.local.urls_of(member)));
            }
        }
        sources
    }

    /// Asks each member once. The leader comes first, because its log has to continue the snapshot.
    fn fetch(&self, applied_min: u64) -> Result<(), String> {
        let mut sources = self.sources();
        let mut failures = Vec::new();
        let mut leader = self.process.leader();
        while !sources.is_empty() {
            let at = sources.iter().position(|(id, _)| Some(*id) == leader);
            let (member, urls) = sources.remove(at.unwrap_or(0));
            let fetched = match connect(&urls, &self.local, member) {
                Ok(opened)
                    if leader.is_none()
                        && sources
                            .iter()
                            .any(|(id, _)| Some(*id) == opened.welcome.leader) =>
                {
                    leader = opened.welcome.leader;
                    sources.push((member, urls));
                    continue;
                }
                Ok(opened) => opened
                    .state(&self.local, Purpose::Snapshot(applied_min))
                    .and_then(|stream| self.receive(&stream, member)),
                Err(failure) => Err(failure),
            };
            match fetched {
                Ok(()) => return Ok(()),
                Err(failure) => failures.push(format!("member {member:x}: {failure}")),
            }
            *lock(&self.process.metrics.reports.transfer) = None;
        }
        Err(format!("asked {}", failures.join("; ")))
    }

    fn receive(&self, stream: &PeerStream, member: MemberId) -> Result<(), PeerFailure> {
        let started = Instant::now();
        let patience = self.local.limits.snapshot_stall;
        let Opening::SnapshotAnswer(answer) = read_opening(stream, started + patience)? else {
            return Err(PeerFailure::Unexpected);
        };
        let size = answer.map_err(PeerFailure::NoSnapshot)?;
        let bytes = size.stream_bytes;
        // A second tree file must not take the space that the running member needs.
        let needed = size.space().saturating_add(limits::TREE_RESERVE_BYTES);
        if self.disk.free_bytes().is_ok_and(|free| free < needed) {
            let why = format!(
                "its snapshot needs {} MiB of free space in this member's data directory",
                needed >> 20
            );
            return Err(PeerFailure::NoSnapshot(why));
        }
        crate::log_info!("receiving a snapshot of {bytes} bytes from member {member:x}");
        let receiving = self.process.metrics.snapshots_received.begin(member.0);
        stream.limit_receiving(patience)?;
        let progress = &self.process.metrics.reports.transfer;
        let input = Decompressing::new(BufReader::with_capacity(256 << 10, stream.reader(None)))?;
        let input = ProgressReader::new(input, progress, bytes);
        let options = TreeOptions {
            dirty_bytes_max: limits::DIRTY_BYTES_MAX,
            ..TreeOptions::default()
        };
        let io = &self.process.io;
        let received = thread::scope(|scope| {
            let mut running = None;
            let mut flush = |writer: &mut Writer, is_last| {
                let is_due = writer.dirty_bytes() >= limits::DIRTY_BYTES_CHECKPOINT;
                finish_checkpoint(writer, &mut running, is_last)?;
                if (is_due || is_last)
                    && running.is_none()
                    && let Some(job) = writer.checkpoint()
                {
                    running = Some(scope.spawn(|| write_part(job, io)));
                }
                finish_checkpoint(writer, &mut running, is_last)
            };
            snapshot::receive(&self.disk, input, options, &mut flush)
        });
        let applied = received.map_err(|error| PeerFailure::NoSnapshot(error.to_string()))?;
        receiving.succeed();
        crate::log_info!(
            "received the snapshot up to entry {applied} in {} ms",
            started.elapsed().as_millis()
        );
        Ok(())
    }
}

/// Counts the received bytes of a snapshot, for this member's report.
struct ProgressReader<'p, R>(R, &'p Mutex<Option<Transfer>>);

impl<'p, R> ProgressReader<'p, R> {
    fn new(input: R, progress: &'p Mutex<Option<Transfer>>, total_bytes: u64) -> Self {
        *lock(progress) = Some(Transfer {
            received_bytes: 0,
            total_bytes,
        });
        ProgressReader(input, progress)
    }
}

impl<R: Read> Read for ProgressReader<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(into)?;
        if let Some(transfer) = &mut *lock(self.1) {
            transfer.received_bytes += count as u64;
        }
        Ok(count)
    }
}

/// Writes a part of a snapshot as fast as the log allows.
fn write_part(job: CheckpointJob, io: &BackgroundIo) -> Result<CheckpointDone, TreeError> {
    let time = TimeAvailable {
        wanted: Duration::ZERO,
        longest: Duration::from_millis(job.bytes() * 1_000 / BYTES_PER_SECOND_MIN),
    };
    io.write_checkpoint(job, time, |_| false)
}

/// Completes the checkpoint that another thread writes, if it has ended, if it `must`, or if too much
/// waits for the next one.
fn finish_checkpoint(
    writer: &mut Writer,
    running: &mut Option<ScopedJoinHandle<'_, Result<CheckpointDone, TreeError>>>,
    must: bool,
) -> Result<(), TreeError> {
    let must = must || writer.dirty_bytes() >= 2 * limits::DIRTY_BYTES_CHECKPOINT;
    let Some(thread) = running.take_if(|thread| must || thread.is_finished()) else {
        return Ok(());
    };
    let done = thread.join().expect("a panic ends the process")?;
    writer
        .finish_checkpoint(done)
        .then_some(())
        .ok_or(TreeError::NoSpace)
}
