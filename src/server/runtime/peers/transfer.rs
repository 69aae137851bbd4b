//! Sends a snapshot to another member, on the thread of its connection.

use super::failure::PeerFailure;
use super::local::LocalMember;
use super::process::Process;
use super::stream::PeerStream;
use crate::runtime::machine::cores::{ThreadRole, pinning};
use crate::runtime::machine::os;
use quoin_etcd::cluster::MemberRequest;
use quoin_etcd::ids::MemberId;
use quoin_node_base::messages::FrontMessage;
use quoin_replica::cluster::snapshot::SnapshotSource;
use quoin_replica::messages::{ReplicaInput, TransferStage};
use quoin_replica::peer::frame::Hello;
use quoin_replica::peer::member_frame::SnapshotSize;
use quoin_state::apply::Failure;
use quoin_state::limits;
use quoin_storage::mvcc;
use quoin_storage::snapshot::compress_part;
use quoin_storage::tree::Reader;
use std::io;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Snapshots that one member sends at a time.
const SNAPSHOT_TRANSFERS: usize = 2;

/// The replica learns of a snapshot's progress each time that this many bytes are sent.
const PROGRESS_BYTES: u64 = limits::MIB as u64;

const TICK: Duration = Duration::from_millis(limits::TICK_MS);

/// Until it is dropped, keeps the replica from purging revisions that a snapshot still has to read,
/// and makes it keep the log entries that the receiver will need.
struct Hold<'h> {
    process: &'h Process,
    transfers: &'h AtomicUsize,
    end: TransferStage,
}

impl<'h> Hold<'h> {
    fn begin(process: &'h Process, transfers: &'h AtomicUsize) -> Option<Hold<'h>> {
        let add = |count| (count < SNAPSHOT_TRANSFERS).then_some(count + 1);
        transfers
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()?;
        process.pass_on(ReplicaInput::SendingSnapshot(TransferStage::Begun));
        // The replica gets one tick to stop its purge, and does not confirm that. This is safe: if
        // it takes longer, and purges meanwhile, the snapshot notices that and fails.
        thread::sleep(TICK);
        Some(Hold {
            process,
            transfers,
            end: TransferStage::Failed,
        })
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.process
            .pass_on(ReplicaInput::SendingSnapshot(self.end));
        self.transfers.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Serves the request of the sender of `hello` for a snapshot that contains the entry `applied_min`.
/// `reply` sends the size of the snapshot, or why there is none.
pub fn send(
    stream: &PeerStream,
    hello: &Hello,
    applied_min: u64,
    reply: &dyn Fn(Result<SnapshotSize, String>) -> io::Result<()>,
    local: &LocalMember,
    process: &Process,
    transfers: &AtomicUsize,
) -> Result<(), PeerFailure> {
    let begun = bind_directory(hello, local, process).and_then(|()| {
        let busy = "it is sending other snapshots";
        let hold = Hold::begin(process, transfers).ok_or(busy)?;
        let reader = process.tree.reader().ok_or(busy)?;
        let source = SnapshotSource::begin(&reader, local.cluster.0, local.id.0, applied_min);
        let source = source.map_err(|error| failed(error, process))?;
        Ok((hold, reader, source.ok_or("its data is too old")?))
    });
    reply(match &begun {
        Ok((_, _, source)) => Ok(SnapshotSize {
            stream_bytes: source.remaining(),
            file_bytes: file_bytes(process),
        }),
        Err(why) => Err(why.clone()),
    })?;
    let Ok((mut hold, reader, source)) = begun else {
        return Ok(());
    };
    let member = hello.from;
    let bytes = source.remaining();
    let started = Instant::now();
    crate::log_info!("sending a snapshot of {bytes} bytes to member {member:x}");
    let sending = process.metrics.snapshots_sent.begin(member.0);
    stream.limit_sending(local.limits.snapshot_stall)?;
    // The transfer is background work. The thread's I/O priority need not be restored afterwards,
    // because the thread ends with this connection.
    let _role = pinning::assume(ThreadRole::Background);
    os::lower_io_priority();
    let copied = copy(source, &reader, stream, member, process);
    if copied.is_ok() {
        hold.end = TransferStage::Sent;
        sending.succeed();
    }
    match copied {
        Ok(()) => crate::log_info!(
            "sent the snapshot to member {member:x} in {} ms",
            started.elapsed().as_millis()
        ),
        Err(why) => crate::log_warn!("the snapshot for member {member:x} is incomplete: {why}"),
    }
    Ok(())
}

/// Returns the space that the tree file takes once it has all changes.
fn file_bytes(process: &Process) -> Option<NonZeroU64> {
    let allocated = process.tree.page_file().allocated_bytes().ok()?;
    NonZeroU64::new(allocated + process.metrics.replica().dirty_bytes)
}

fn copy(
    mut source: SnapshotSource,
    reader: &Reader,
    stream: &PeerStream,
    member: MemberId,
    process: &Process,
) -> Result<(), String> {
    let mut part = Vec::new();
    let mut reported_at = source.remaining();
    while source.remaining() > 0 {
        part.clear();
        let read = source.step(reader, &mut part);
        read.map_err(|error| failed(error, process))?;
        let sent = compress_part(&part).and_then(|frame| stream.write_all(&frame));
        sent.map_err(|error| error.to_string())?;
        let bytes = reported_at - source.remaining();
        if bytes >= PROGRESS_BYTES {
            process.pass_on(ReplicaInput::SnapshotProgress {
                member: member.0,
                bytes,
            });
            reported_at = source.remaining();
        }
    }
    Ok(())
}

/// Describes an error of the store. If it is damaged, this member needs a snapshot itself.
fn failed(error: mvcc::Error, process: &Process) -> String {
    let text = error.to_string();
    let failure = Failure::from(error);
    process
        .metrics
        .has_damaged_read
        .fetch_or(failure.is_damage(), Ordering::Relaxed);
    text
}

/// Waits until the store has the data directory of an added member. A snapshot lets that member take
/// part, and from then on the cluster must refuse any other directory with its id.
fn bind_directory(hello: &Hello, local: &LocalMember, process: &Process) -> Result<(), String> {
    let started = Instant::now();
    let mut has_asked = false;
    loop {
        let roster = local.roster();
        let member = roster
            .member(hello.from)
            .ok_or("it does not know this member yet")?;
        match member.directory {
            known if known == hello.directory || !member.is_added => return Ok(()),
            None if started.elapsed() < local.limits.patience / 2 => {}
            None => return Err("the cluster has no quorum to record this member".to_owned()),
            _ => return Err(PeerFailure::LostData(hello.from).to_string()),
        }
        if let Some(directory) = hello.directory
            && !std::mem::replace(&mut has_asked, true)
        {
            let request = MemberRequest::Bind(hello.from, directory);
            process.pass_on(FrontMessage::ChangeMembers {
                waiter: None,
                request,
            });
        }
        thread::sleep(TICK / 4);
    }
}
