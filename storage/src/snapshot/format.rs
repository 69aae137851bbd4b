//! The format of a snapshot file: its sizes, and its header.

use crate::mvcc::{REVISION_MAX, users_summary};

/// The format version for a store that has never had a user or a role. This binary reads format 1,
/// too, in which leases lack [`LeaseRecord::granted_at`](crate::mvcc::lease::LeaseRecord::granted_at).
pub const FORMAT: u32 = 2;

/// The format version for the backups of all other stores. Every release refuses it without users, so
/// [`FORMAT`] is written, too.
pub const FORMAT_WITH_USERS: u32 = 3;

/// The format version in which compressed values stay compressed, with or without users. Members send it
/// to each other and to quoinctl, which converts it.
pub const FORMAT_AS_STORED: u32 = 4;

/// The format version of backups in which compressed values stay compressed, and no zeros pad them. The
/// header does not give the length of such a snapshot, so an empty block ends it.
pub const FORMAT_UNPADDED: u32 = 5;

/// Bytes of records in one block; the last block may hold fewer.
pub const BLOCK_BYTES: usize = 64 << 10;

/// Length of a block's header, which contains the block's length and checksum.
pub(super) const BLOCK_HEADER: usize = 8;

/// The length of a file is a multiple of this. etcd's tools rely on that to detect the checksum
/// that they append.
pub(super) const FILE_UNIT: u64 = 512;

pub(super) const LEASE_BYTES: usize = 32;
const LEASE_BYTES_1: usize = 24;
pub(super) const ALARM_BYTES: usize = 9;
/// Length of a user or a role without its name and value.
pub(super) const AUTH_BYTES: usize = 8;
/// Length of an event without its key and value.
pub(super) const EVENT_BYTES: usize = 45;

/// The flags of a delete.
pub(super) const TOMBSTONE: u8 = 1;
/// The flags of a put whose value is compressed. In [`FORMAT_AS_STORED`], zeros fill it up to its full
/// length, because a store knows only the sum of those in advance.
pub(super) const COMPRESSED: u8 = 2;

/// Maximum length of a key and its value together. A reader holds one record in memory, and a small
/// compressed file can hold a very long record. Requests are limited far below this;
/// only the conversion of an etcd database admits that much.
pub const PAIR_BYTES_MAX: u64 = 129 << 20;

/// Returns the checksum of a block, which also covers the block's number.
pub(super) fn block_crc(number: u64, payload: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&number.to_le_bytes());
    crc.update(payload);
    crc.finalize()
}

/// Returns the empty block that ends [`FORMAT_UNPADDED`]. `heads_crc` covers the headers of all other
/// blocks, so this block ties them to each other and to the snapshot's header.
pub(super) fn end_block(
    header: &SnapshotHeader,
    heads_crc: &crc32fast::Hasher,
) -> [u8; BLOCK_HEADER] {
    let mut crc = crc32fast::Hasher::new();
    // With its own checksum, every header would have the same CRC.
    crc.update(&header.encode()[..HEADER_BYTES - 4]);
    crc.combine(heads_crc);
    let mut block = [0; BLOCK_HEADER];
    block[4..].copy_from_slice(&crc.finalize().to_le_bytes());
    block
}

/// The first bytes of a file.
pub const MAGIC: [u8; 8] = *b"quoinsnp";

/// Length of a header in bytes.
pub const HEADER_BYTES: usize = 128;

/// Maximum length of [`SnapshotHeader::extra`].
const EXTRA_BYTES_MAX: usize = 24;

/// Metadata of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SnapshotHeader {
    /// The format version, at most [`FORMAT_UNPADDED`].
    pub format: u32,
    /// The newest revision.
    pub revision: i64,
    /// The oldest readable revision; -1 if there was no compaction.
    pub compacted: i64,
    /// Number of events.
    pub events: u64,
    /// Number of leases.
    pub leases: u64,
    /// Number of alarms.
    pub alarms: u64,
    /// Number of users and roles.
    pub auth_records: u64,
    /// Total length of all records in bytes, with their values as they were put.
    pub record_bytes: u64,
    /// The cluster from which the snapshot was taken.
    pub cluster_id: u64,
    /// The member from which the snapshot was taken.
    pub member_id: u64,
    /// The contents of [`crate::mvcc::Meta::extra`]; only the first `extra_len` bytes are used.
    pub extra: [u8; EXTRA_BYTES_MAX],
    /// Length of [`SnapshotHeader::extra`].
    pub extra_len: u8,
}

impl SnapshotHeader {
    /// Sets the contents of [`SnapshotHeader::extra`]; returns `false` if they do not fit.
    pub fn set_extra(&mut self, extra: &[u8]) -> bool {
        let Some(place) = self.extra.get_mut(..extra.len()) else {
            return false;
        };
        place.copy_from_slice(extra);
        self.extra_len = extra.len() as u8;
        true
    }

    /// Returns the part of [`SnapshotHeader::extra`] that is used.
    pub fn extra(&self) -> &[u8] {
        &self.extra[..usize::from(self.extra_len).min(EXTRA_BYTES_MAX)]
    }

    /// Returns whether values may be compressed.
    pub fn has_values_as_stored(&self) -> bool {
        matches!(self.format, FORMAT_AS_STORED | FORMAT_UNPADDED)
    }

    /// Returns the length of the whole file in bytes. For [`FORMAT_UNPADDED`], that is the length that
    /// it would have in the other formats.
    pub fn file_bytes(&self) -> u64 {
        let blocks = self.record_bytes.div_ceil(BLOCK_BYTES as u64);
        let bytes = HEADER_BYTES as u64 + blocks * BLOCK_HEADER as u64 + self.record_bytes;
        bytes.next_multiple_of(FILE_UNIT)
    }

    /// Returns the length of a lease in bytes.
    pub(super) fn lease_bytes(&self) -> usize {
        match self.format {
            1 => LEASE_BYTES_1,
            _ => LEASE_BYTES,
        }
    }

    /// Encodes the header.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&self.format.to_le_bytes());
        bytes[12..16].copy_from_slice(&u32::from(self.extra_len).to_le_bytes());
        let numbers = [
            self.revision as u64,
            self.compacted as u64,
            self.events,
            self.leases,
            self.alarms,
            self.record_bytes,
            self.cluster_id,
            self.member_id,
        ];
        for (place, number) in bytes[16..80].as_chunks_mut().0.iter_mut().zip(numbers) {
            *place = number.to_le_bytes();
        }
        bytes[80..80 + EXTRA_BYTES_MAX].copy_from_slice(&self.extra);
        bytes[104..112].copy_from_slice(&self.auth_records.to_le_bytes());
        let crc = crc32fast::hash(&bytes[..HEADER_BYTES - 4]);
        bytes[HEADER_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a header; the error describes what is wrong with it.
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<SnapshotHeader, String> {
        if bytes[..8] != MAGIC {
            return Err("it is not a snapshot of quoin".to_owned());
        }
        let crc = crc32fast::hash(&bytes[..HEADER_BYTES - 4]);
        if bytes[HEADER_BYTES - 4..] != crc.to_le_bytes() {
            return Err("the checksum of the header does not match".to_owned());
        }
        let word =
            |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let format = word(8);
        if !(1..=FORMAT_UNPADDED).contains(&format) {
            return Err(format!(
                "it has format {format}, and this binary reads 1 to {FORMAT_UNPADDED}"
            ));
        }
        let number = |at: usize| u64::from(word(at)) | u64::from(word(at + 4)) << 32;
        let mut extra = [0; EXTRA_BYTES_MAX];
        extra.copy_from_slice(&bytes[80..80 + EXTRA_BYTES_MAX]);
        let header = SnapshotHeader {
            format,
            revision: number(16) as i64,
            compacted: number(24) as i64,
            events: number(32),
            leases: number(40),
            alarms: number(48),
            auth_records: number(104),
            record_bytes: number(56),
            cluster_id: number(64),
            member_id: number(72),
            extra,
            extra_len: u8::try_from(word(12)).unwrap_or(u8::MAX),
        };
        let has_users = !users_summary(header.extra()).is_empty();
        let fits = header.revision >= 1
            && (has_users == (format == FORMAT_WITH_USERS) || header.has_values_as_stored())
            && (has_users || header.auth_records == 0)
            && (-1..=header.revision).contains(&header.compacted)
            && usize::from(header.extra_len) <= EXTRA_BYTES_MAX
            && header.record_bytes < 1 << 60;
        if !fits {
            return Err("the numbers of the header contradict each other".to_owned());
        }
        if header.revision > REVISION_MAX {
            return Err(format!(
                "its revision is {}, and no store has any beyond {REVISION_MAX}",
                header.revision
            ));
        }
        Ok(header)
    }
}
