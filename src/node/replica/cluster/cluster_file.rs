//! What a member knows about its cluster without its store, which may be missing or damaged.
//! `docs/reference/formats.md` describes the file.

use quoin_etcd::Member;
use quoin_etcd::ids::{DirectoryId, HistoryId, MemberId};
use quoin_etcd::pb::{Fields, put_bool, put_element, put_u64};

/// The name of the file.
pub const CLUSTER_FILE: &str = "cluster";

/// The longest file that is read.
pub const CLUSTER_FILE_BYTES_MAX: usize = 1 << 20;

const MAGIC: [u8; 8] = *b"quoincls";
const FORMAT_VERSION: u32 = 1;
/// The format version of a file with the fields of a member that manages itself. Other files must not have it,
/// because every release accepts only one encoding of a file.
const FORMAT_VERSION_SELF_MANAGING: u32 = 2;
const HEADER_BYTES: usize = 16;

/// The contents of the file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterFile {
    /// The log id of the data directory to which the file belongs.
    pub log_id: u64,
    /// The id under which the others know this data directory; a reservation has none.
    pub directory: Option<DirectoryId>,
    /// The cluster's initial members; empty if this member joined later.
    pub initial_members: Vec<MemberId>,
    /// The other initial members that have recorded this directory.
    pub confirmed_by: Vec<MemberId>,
    /// The members as last seen, this one included, in the order of their ids.
    pub members: Vec<Member>,
    /// Whether this member has begun to remove all others, and its log does not show that yet.
    pub is_forcing: bool,
    /// Whether the last start had `--force-new-cluster`.
    pub was_forced: bool,
    /// The last entry with which this member has removed all others. Until it is applied, the
    /// member has no contact with any.
    pub forced_at: u64,
    /// Whether the last process has ended because the store is damaged.
    pub is_damaged: bool,
    /// How often the store was replaced because it was damaged.
    pub repairs: u64,
    /// No repair begins before this time, in milliseconds since 1970.
    pub repair_after_ms: u64,
    /// The id of the store's history, if the member manages itself and knows it.
    pub history_id: Option<HistoryId>,
    /// The ids of the last members that were removed, perhaps this one's, if the member manages itself.
    pub removed: Vec<MemberId>,
}

impl ClusterFile {
    /// Returns the file of a new data directory.
    pub fn new(
        log_id: u64,
        initial_members: Vec<MemberId>,
        mut members: Vec<Member>,
    ) -> ClusterFile {
        members.sort_by_key(|member| member.id);
        ClusterFile {
            log_id,
            directory: Some(DirectoryId::from_random(log_id)),
            initial_members,
            members,
            ..ClusterFile::default()
        }
    }

    /// Returns the contents of the file.
    pub fn encode(&self) -> Vec<u8> {
        let version = if self.history_id.is_some() || !self.removed.is_empty() {
            FORMAT_VERSION_SELF_MANAGING
        } else {
            FORMAT_VERSION
        };
        let mut bytes = [&MAGIC[..], &version.to_le_bytes(), &[0; 4]].concat();
        put_u64(&mut bytes, 1, self.log_id);
        put_u64(&mut bytes, 2, DirectoryId::encode(self.directory).into());
        for (field, ids) in [(3, &self.initial_members), (4, &self.confirmed_by)] {
            ids.iter().for_each(|id| put_u64(&mut bytes, field, id.0));
        }
        for member in &self.members {
            put_element(&mut bytes, 5, &member.encode());
        }
        put_bool(&mut bytes, 6, self.is_forcing);
        put_bool(&mut bytes, 7, self.was_forced);
        put_u64(&mut bytes, 8, self.forced_at);
        put_bool(&mut bytes, 9, self.is_damaged);
        put_u64(&mut bytes, 10, self.repairs);
        put_u64(&mut bytes, 11, self.repair_after_ms);
        put_u64(&mut bytes, 12, HistoryId::encode(self.history_id));
        self.removed
            .iter()
            .for_each(|id| put_u64(&mut bytes, 13, id.0));
        let crc = crc32fast::hash(&bytes);
        bytes[12..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes the contents of the file; `None` if it is damaged, or has a newer format.
    pub fn decode(bytes: &[u8]) -> Option<ClusterFile> {
        let mut cluster_file = ClusterFile::default();
        let mut fields = Fields::of(bytes.get(HEADER_BYTES..)?);
        while let Some((field, value)) = fields.field().ok()? {
            let number = value.number().unwrap_or(0);
            match field {
                1 => cluster_file.log_id = number,
                2 => cluster_file.directory = DirectoryId::decode(number as u32),
                3 => cluster_file.initial_members.push(MemberId(number)),
                4 => cluster_file.confirmed_by.push(MemberId(number)),
                5 => cluster_file
                    .members
                    .push(Member::decode(value.bytes()?).ok()?),
                6 => cluster_file.is_forcing = true,
                7 => cluster_file.was_forced = true,
                8 => cluster_file.forced_at = number,
                9 => cluster_file.is_damaged = true,
                10 => cluster_file.repairs = number,
                11 => cluster_file.repair_after_ms = number,
                12 => cluster_file.history_id = HistoryId::decode(number),
                13 => cluster_file.removed.push(MemberId(number)),
                _ => return None,
            }
        }
        // This also checks the magic, the version and the checksum.
        (cluster_file.encode() == bytes).then_some(cluster_file)
    }
}
