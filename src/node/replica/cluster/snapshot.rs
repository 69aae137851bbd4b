//! Copies a store from one member to another, as a stream: a prefix with the position in the log and
//! the state that backups lack, and then a backup. `docs/reference/peer-protocol.md` describes the bytes.
//!
//! Both sides need bounded memory. The sender pins a root only for one step, so nothing may be
//! purged meanwhile; each step checks that.

use super::install::{INSTALL, PART, remove_parts};
use quoin_etcd::pb::{Fields, put_element, put_u64};
use quoin_node_base::membership::Membership;
use quoin_state::apply::replicated_limits::SESSIONS_COST_MAX;
use quoin_state::apply::{self, RestoreError, RestorePurpose};
use quoin_storage::disk::Disk;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{self, CONF_STATE_MAX, Meta, View};
use quoin_storage::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use quoin_storage::tree::{self, Reader, TreeError, TreeOptions, TreeRead, Writer};
use std::io::Read;
use std::sync::Arc;

const MAGIC: [u8; 8] = *b"quoincpy";
const FORMAT_VERSION: u32 = 1;
const HEADER_BYTES: usize = 20;

/// The longest prefix. It has a few records for each member, and the sessions.
const PREFIX_BYTES_MAX: usize = (4 << 20) + SESSIONS_COST_MAX as usize;

/// The replicated state that a backup does not contain.
const KINDS: [StateKind; 6] = [
    StateKind::COMPACTION_HASH,
    StateKind::MEMBER,
    StateKind::ROSTER,
    StateKind::TOKEN_KEY,
    StateKind::SESSION,
    StateKind::SESSION_REPLY,
];

/// The bytes, and the number of changes, of one step of the sender.
const STEP: (usize, usize) = (256 << 10, 4096);

/// What a member needs besides a backup.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Prefix {
    pub applied_index: u64,
    pub applied_term: u64,
    pub conf_state: Vec<u8>,
    /// Keys of the state tree, each with its value.
    pub state: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Prefix {
    fn read(tree: &impl TreeRead, meta: &Meta) -> Result<Prefix, mvcc::Error> {
        let mut found = Vec::new();
        for kind in KINDS {
            state::scan(tree, kind, b"", &mut |name, value| {
                found.push(([&[kind.0], name].concat(), value.to_vec()));
                true
            })?;
        }
        Ok(Prefix {
            applied_index: meta.applied_index,
            applied_term: meta.applied_term,
            conf_state: meta.conf_state.clone(),
            state: found,
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        put_u64(&mut body, 1, self.applied_index);
        put_u64(&mut body, 2, self.applied_term);
        put_element(&mut body, 3, &self.conf_state);
        for (key, value) in &self.state {
            put_element(&mut body, 4, key);
            put_element(&mut body, 5, value);
        }
        let words = [FORMAT_VERSION, body.len() as u32, crc32fast::hash(&body)];
        [&MAGIC, words.map(u32::to_le_bytes).as_flattened(), &body].concat()
    }

    pub fn receive(input: &mut impl Read) -> Result<Prefix, SnapshotError> {
        let mut bytes = vec![0; HEADER_BYTES];
        input.read_exact(&mut bytes).map_err(SnapshotError::Io)?;
        let length = u32::from_le_bytes([12, 13, 14, 15].map(|at| bytes[at]));
        let mut body = input.take(u64::from(length).min(PREFIX_BYTES_MAX as u64));
        body.read_to_end(&mut bytes).map_err(SnapshotError::Io)?;
        // The comparison also checks the magic, the version, the length and the checksum.
        let prefix = Prefix::decode(&bytes[HEADER_BYTES..]).filter(|found| found.encode() == bytes);
        prefix.ok_or_else(|| SnapshotError::Damaged {
            at: 0,
            what: "its header is truncated or invalid, or has a newer format".to_owned(),
        })
    }

    fn decode(body: &[u8]) -> Option<Prefix> {
        let mut prefix = Prefix::default();
        let mut fields = Fields::of(body);
        while let Some((field, value)) = fields.field().ok()? {
            match field {
                1 => prefix.applied_index = value.number()?,
                2 => prefix.applied_term = value.number()?,
                3 => prefix.conf_state = value.bytes()?.to_vec(),
                4 => prefix.state.push((value.bytes()?.to_vec(), Vec::new())),
                5 => prefix.state.last_mut()?.1 = value.bytes()?.to_vec(),
                _ => return None,
            }
        }
        let is_known = |key: &[u8]| KINDS.iter().any(|kind| key.first() == Some(&kind.0));
        let is_valid = [prefix.applied_index, prefix.applied_term]
            .iter()
            .all(|number| (1..1 << 62).contains(number))
            && prefix.conf_state.len() <= CONF_STATE_MAX
            && Membership::decode(&prefix.conf_state).is_ok()
            && prefix
                .state
                .iter()
                .all(|(key, _)| is_known(key) && key.len() <= 17);
        is_valid.then_some(prefix)
    }
}

/// A snapshot that is being sent.
#[derive(Debug)]
pub struct SnapshotSource {
    /// The encoded prefix, until it is sent.
    prefix: Vec<u8>,
    writer: SnapshotWriter,
}

impl SnapshotSource {
    /// Begins a snapshot of the newest state of a store; `None` if that is older than the entry
    /// `applied_min`. `cluster` and `member` are the ids of the sender.
    pub fn begin(
        reader: &Reader,
        cluster: u64,
        member: u64,
        applied_min: u64,
    ) -> Result<Option<SnapshotSource>, mvcc::Error> {
        let tree = reader.pin();
        let meta = Meta::decode(tree.user_data())?;
        if meta.applied_index < applied_min.max(1) {
            return Ok(None);
        }
        let prefix = Prefix::read(&tree, &meta)?.encode();
        let mut writer = SnapshotWriter::begin(&tree, &meta, cluster, member)?;
        writer.keep_values_as_stored();
        Ok(Some(SnapshotSource { prefix, writer }))
    }

    /// Returns the number of bytes that are not sent yet.
    pub fn remaining(&self) -> u64 {
        self.prefix.len() as u64 + self.writer.remaining()
    }

    /// Appends the next part of the stream.
    pub fn step(&mut self, reader: &Reader, out: &mut Vec<u8>) -> Result<(), mvcc::Error> {
        out.append(&mut std::mem::take(&mut self.prefix));
        let tree = reader.pin();
        let meta = Meta::decode(tree.user_data())?;
        let view = View::new(&tree, meta.horizon());
        self.writer.step(&view, &meta, STEP, out)
    }
}

/// Builds a second tree file from a stream, and leaves it for the next start to install. Returns
/// the index of its last entry. `flush` is called after each transaction, and has to begin
/// checkpoints often enough for the limits in `options`; none of them may run after a call with
/// `true`. After a failure no file is left.
pub fn receive(
    disk: &Arc<dyn Disk>,
    input: impl Read,
    options: TreeOptions,
    flush: &mut dyn FnMut(&mut Writer, bool) -> Result<(), TreeError>,
) -> Result<u64, RestoreError> {
    let failed = |error| RestoreError::Store(TreeError::from(error).into());
    remove_parts(&**disk).map_err(failed)?;
    let built = build(disk, input, options, flush).and_then(|applied| {
        disk.rename(PART, INSTALL).map_err(failed)?;
        disk.sync_dir().map_err(failed)?;
        Ok(applied)
    });
    // If this fails, the next attempt or the next start removes the files.
    let _ = remove_parts(&**disk);
    built
}

fn build(
    disk: &Arc<dyn Disk>,
    mut input: impl Read,
    options: TreeOptions,
    flush: &mut dyn FnMut(&mut Writer, bool) -> Result<(), TreeError>,
) -> Result<u64, RestoreError> {
    let failed = |error: TreeError| RestoreError::Store(error.into());
    let prefix = Prefix::receive(&mut input)?;
    let mut reader = SnapshotReader::open(input)?;
    let options = TreeOptions {
        reserve_file_bytes: 0,
        ..options
    };
    let (mut writer, _shared) = tree::open(Arc::clone(disk), PART, options).map_err(failed)?;
    let mut meta = Meta::to_restore(reader.header().compacted);
    let mut more = true;
    while more {
        let mut txn = writer.begin();
        more = apply::restore_batch(
            &mut txn,
            &mut meta,
            &mut reader,
            RestorePurpose::SameCluster,
        )?;
        if !more {
            apply::finish_restore(&txn, &mut meta, &reader, (0, false))?;
            for (key, value) in &prefix.state {
                state::put(&mut txn, StateKind(key[0]), &key[1..], value)?;
            }
            (meta.applied_index, meta.applied_term) = (prefix.applied_index, prefix.applied_term);
            meta.conf_state.clone_from(&prefix.conf_state);
        }
        txn.commit(&meta.encode());
        flush(&mut writer, !more).map_err(failed)?;
    }
    // On a full disk a checkpoint returns no error, but the store is not durable.
    if !writer.checkpoint_now().map_err(failed)? && writer.changed() {
        return Err(failed(TreeError::NoSpace));
    }
    Ok(prefix.applied_index)
}
