//! Streams a snapshot of the whole store as a backup. Unless its values stay as they are stored, the
//! checksum that etcd's tools store with it follows.
//!
//! Nothing may be purged during a snapshot. The front asks the replica to hold the purge, and
//! begins when the replica confirms it. The purge is held for a bounded time, which is short if the
//! store is full; after that, the next compaction ends the snapshot.

use crate::flow_control::turn::SliceResult;
use crate::requests::ids::ConnectionId;
use crate::requests::parked::SnapshotFormat;
use aws_lc_rs::digest;
use quoin_data::etcd_file::write::EtcdStream;
use quoin_etcd::{Code, Status, maintenance};
use quoin_node_base::loading::probes;
use quoin_protocol::api;
use quoin_state::apply::Failure;
use quoin_state::limits;
use quoin_storage::mvcc::{self, Meta, Revision, View};
use quoin_storage::snapshot::{AuthCopy, SnapshotRecords, SnapshotWriter};
use quoin_storage::tree::{Probe, Snapshot};
use std::fmt;

/// The bytes that one slice hashes.
const HASHED_BYTES: usize = 36 * limits::KIB;

/// The next part of a backup, while it is being hashed.
#[derive(Debug)]
struct Piece {
    blob: Vec<u8>,
    hashed: usize,
    /// The bytes of the backup that follow it.
    remaining: u64,
}

/// A snapshot that is being streamed.
#[derive(Debug)]
pub struct SnapshotStream {
    format: SnapshotFormat,
    cluster_id: u64,
    member_id: u64,
    users: AuthCopy,
    /// `None` until the purge is held, and users and roles are copied.
    writer: Option<Writer>,
    piece: Option<Piece>,
    sum: Sha256,
}

/// Hashing is the largest part of a backup's work. AWS-LC has assembly for it even on CPUs without SHA
/// instructions, where the `sha2` crate takes twice as long.
struct Sha256(digest::Context);

impl fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sha256")
    }
}

/// The writer of one of the formats.
#[derive(Debug)]
enum Writer {
    Quoin(Box<SnapshotWriter>),
    Etcd(Box<EtcdStream>),
}

impl Writer {
    fn position(&self) -> Option<Revision> {
        match self {
            Writer::Quoin(writer) => writer.position(),
            Writer::Etcd(writer) => writer.position(),
        }
    }

    /// Returns the number of bytes still to be written; `None` until the length is known.
    fn remaining(&self) -> Option<u64> {
        match self {
            Writer::Quoin(writer) => Some(writer.remaining()),
            Writer::Etcd(writer) => writer.remaining(),
        }
    }
}

/// The error for a snapshot that took too long: compacted history is kept for snapshots for
/// [`limits::SNAPSHOT_HOLD_MS`] at most, and only while no writes wait for its space.
pub fn snapshot_too_slow() -> Status {
    let text = "quoin: the snapshot took too long, or the store was full, and a compaction has \
                removed what it had not read; take a new one, and read it faster";
    Status::new(Code::Aborted, text)
}

impl SnapshotStream {
    /// Creates a snapshot that has not begun.
    pub fn new(header: &api::Header, format: SnapshotFormat) -> SnapshotStream {
        SnapshotStream {
            format,
            cluster_id: header.cluster_id,
            member_id: header.member_id,
            users: AuthCopy::default(),
            writer: None,
            piece: None,
            sum: Sha256(digest::Context::new(&digest::SHA256)),
        }
    }

    /// Looks up what the next slice reads.
    pub fn probe(&self, view: &View<'_, Probe<'_>>) {
        let next = self
            .writer
            .as_ref()
            .map_or(Some(Revision::NONE), Writer::position);
        // A slice that only hashes reads nothing.
        let Some(next) = next.filter(|_| self.piece.is_none()) else {
            return;
        };
        if self.format == SnapshotFormat::Unpadded {
            probes::stored_history(view, next, limits::SLICE_ENTRIES, limits::CHUNK_BYTES);
        } else {
            probes::history(view, next, limits::SLICE_ENTRIES, limits::CHUNK_BYTES);
        }
    }

    fn begin(&mut self, tree: &Snapshot<'_>, meta: &Meta) -> Result<Writer, mvcc::Error> {
        let users = std::mem::take(&mut self.users);
        let ids = (self.cluster_id, self.member_id);
        let meta = &meta.for_backup();
        if self.format == SnapshotFormat::Etcd {
            let records = SnapshotRecords::begin(users, tree, meta, ids)?;
            return Ok(Writer::Etcd(EtcdStream::new(records, meta)?.into()));
        }
        let mut writer = SnapshotWriter::begin_with(users, tree, meta, ids)?;
        match self.format {
            SnapshotFormat::AsStored => writer.keep_values_as_stored(),
            SnapshotFormat::Unpadded => writer.keep_values_unpadded(),
            SnapshotFormat::Quoin | SnapshotFormat::Etcd => {}
        }
        Ok(Writer::Quoin(writer.into()))
    }

    /// Returns the bytes that are read and not sent yet.
    pub fn memory(&self) -> usize {
        self.piece.as_ref().map_or(0, |piece| piece.blob.len())
    }

    /// Hashes more of a piece, and writes it when that is complete.
    fn hash(&mut self, mut piece: Piece, out: &mut Vec<u8>) -> SliceResult {
        let end = piece.blob.len().min(piece.hashed + HASHED_BYTES);
        self.sum.0.update(&piece.blob[piece.hashed..end]);
        piece.hashed = end;
        if end < piece.blob.len() {
            self.piece = Some(piece);
            return SliceResult::Working;
        }
        maintenance::encode_snapshot_part(piece.remaining, &piece.blob, out);
        SliceResult::Chunk
    }

    /// Processes one slice.
    pub fn step(
        &mut self,
        view: &View<'_, Snapshot<'_>>,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        if let Some(piece) = self.piece.take() {
            return Ok(self.hash(piece, out));
        }
        // A backup gets checksums of its own, which would hide damage.
        let tree = view.tree().checked();
        let view = &View::new(&tree, view.horizon());
        let meta = &Meta::decode(view.tree().user_data())?;
        let most = (limits::CHUNK_BYTES / 2, limits::SLICE_ENTRIES);
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None if !self.users.step(view.tree(), meta, most)? => return Ok(SliceResult::Working),
            None => {
                let writer = self.begin(view.tree(), meta)?;
                self.writer.insert(writer)
            }
        };
        if writer.remaining() == Some(0) {
            let sum = self.sum.0.clone().finish();
            maintenance::encode_snapshot_part(0, sum.as_ref(), out);
            return Ok(SliceResult::Complete);
        }
        // The buffer is not kept between pieces, because a client may pause there for as long as it
        // likes.
        let mut blob = Vec::new();
        match writer {
            Writer::Quoin(writer) => writer.step(view, meta, most, &mut blob)?,
            Writer::Etcd(writer) => writer.step(view, meta, most, &mut blob)?,
        }
        let remaining = writer.remaining().filter(|_| !blob.is_empty());
        if let Some(remaining) = remaining
            && matches!(
                self.format,
                SnapshotFormat::AsStored | SnapshotFormat::Unpadded
            )
        {
            maintenance::encode_snapshot_part(remaining, &blob, out);
            return Ok(if remaining == 0 {
                SliceResult::Complete
            } else {
                SliceResult::Chunk
            });
        }
        self.piece = remaining.map(|remaining| Piece {
            blob,
            hashed: 0,
            remaining,
        });
        Ok(SliceResult::Working)
    }
}

/// The snapshots of a front, and the state of its requests to hold the purge.
#[derive(Debug, Default)]
pub struct SnapshotHolds {
    /// Snapshots that wait until the purge is held.
    waiting: Vec<(ConnectionId, u64)>,
    /// The number of snapshots that have not ended, including those that wait.
    pub open: usize,
    /// Whether a snapshot was requested since the last message to the replica.
    new: bool,
    /// Whether the last message asked to hold the purge.
    asked: bool,
}

impl SnapshotHolds {
    /// Adds a snapshot that waits.
    pub fn add(&mut self, connection: ConnectionId, stream: u64) {
        self.open += 1;
        self.new = true;
        self.waiting.push((connection, stream));
    }

    /// Returns the snapshots that may begin now that the purge is held.
    pub fn take_waiting(&mut self) -> Vec<(ConnectionId, u64)> {
        std::mem::take(&mut self.waiting)
    }

    /// Returns `Some(true)` to ask the replica to hold the purge, `Some(false)` to release it, and
    /// `None` if nothing has changed. Each new snapshot asks again, because it begins when the
    /// replica replies.
    pub fn take_purge_hold(&mut self) -> Option<bool> {
        let hold = self.open > 0;
        if !std::mem::take(&mut self.new) && hold == self.asked {
            return None;
        }
        self.asked = hold;
        Some(hold)
    }
}
