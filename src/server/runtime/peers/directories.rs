//! Recognizes members that have lost their data.
//!
//! A member whose data directory was created anew has forgotten its votes and the writes that it
//! has acknowledged. If it took part in the cluster again, it could help to elect a leader without
//! these writes. So each member records in the file `peers` which data directory every initial member
//! has, and refuses any other directory of the same member. An initial member takes part in the cluster
//! only after all others have recorded its directory. `docs/internals/decisions/members.md` gives the
//! reasons.
//!
//! The record of a single member can be wrong: if the member has started on the directory of an
//! earlier cluster with the same ids, it refuses all others. So a member that already takes part
//! stops only if a majority refuses it.

use quoin_data::start_error::StartError;
use quoin_etcd::ids::{DirectoryId, MemberId};
use quoin_storage::disk::Disk;
use quoin_transport::sync::lock;
use std::sync::{Arc, Mutex};

/// The name of the file; `docs/reference/formats.md` describes it.
const FILE: &str = "peers";

const MAGIC: [u8; 8] = *b"quoinprs";
const FORMAT_VERSION: u32 = 1;
const HEADER_BYTES: usize = 24;
const RECORD_BYTES: usize = 12;

/// The longest file that is read.
const FILE_BYTES_MAX: usize = 4096;

/// A member, and its data directory.
type Record = (MemberId, DirectoryId);

/// The data directories of the members.
pub struct Directories {
    disk: Arc<dyn Disk>,
    /// The log id of this member's directory.
    log_id: u64,
    recorded: Mutex<Vec<Record>>,
    /// The other members that still have to record this member's directory.
    missing: Mutex<Vec<MemberId>>,
    /// How many of them may be missing when this member takes part.
    missing_max: usize,
    /// The other members that have recorded another directory of this member.
    refused_by: Mutex<Vec<MemberId>>,
}

impl Directories {
    /// Reads the recorded directories. This member takes part in the cluster when all but `missing_max`
    /// of the members in `missing` have recorded its own directory.
    pub fn open(
        disk: Arc<dyn Disk>,
        log_id: u64,
        missing: Vec<MemberId>,
        missing_max: usize,
    ) -> Result<Directories, StartError> {
        let recorded = match disk.read_small(FILE, FILE_BYTES_MAX)? {
            None => Vec::new(),
            Some(bytes) => match decode(&bytes) {
                Some((owner, recorded)) if owner == log_id => recorded,
                // The file has another log id, so it is left from an earlier store in the same
                // directory, and its records do not apply to this one.
                Some(_) => Vec::new(),
                None => {
                    return Err(StartError::Storage(format!(
                        "the file '{FILE}' in the data directory is damaged, or a newer release has \
                         written it"
                    )));
                }
            },
        };
        Ok(Directories {
            disk,
            log_id,
            recorded: Mutex::new(recorded),
            missing: Mutex::new(missing),
            missing_max,
            refused_by: Mutex::new(Vec::new()),
        })
    }

    /// Returns the recorded data directory of another member.
    pub fn recorded(&self, member: MemberId) -> Option<DirectoryId> {
        let recorded = lock(&self.recorded);
        let found = recorded.iter().find(|(id, _)| *id == member);
        found.map(|(_, directory)| *directory)
    }

    /// Records the data directory of another member, unless one is recorded. Returns the recorded
    /// directory; `None` if the member has not sent its own or the disk is full.
    pub fn record(&self, member: MemberId, directory: Option<DirectoryId>) -> Option<DirectoryId> {
        let mut recorded = lock(&self.recorded);
        if let Some((_, known)) = recorded.iter().find(|(id, _)| *id == member) {
            return Some(*known);
        }
        recorded.push((member, directory?));
        match self.disk.write_small(FILE, &encode(self.log_id, &recorded)) {
            Ok(()) => directory,
            Err(error) => {
                recorded.pop();
                crate::log_warn!("the directory of member {member:x} is not recorded: {error}");
                None
            }
        }
    }

    /// Notes that another member has recorded this member's directory.
    pub fn recorded_by(&self, member: MemberId) {
        lock(&self.refused_by).retain(|id| *id != member);
        let mut missing = lock(&self.missing);
        let is_new = missing.contains(&member);
        missing.retain(|id| *id != member);
        if is_new && missing.len() == self.missing_max {
            crate::log_info!(
                "enough members have been reached: this member takes part in the cluster"
            );
        }
    }

    /// Returns the members that have not recorded this member's directory.
    pub fn missing(&self) -> Vec<MemberId> {
        lock(&self.missing).clone()
    }

    /// Notes that another member has recorded another directory of this member. Returns whether
    /// this member must stop, because it is new and has lost its data, or because a majority of all
    /// `members` refuses it.
    pub fn refused_by(&self, member: MemberId, members: usize) -> bool {
        let mut refused_by = lock(&self.refused_by);
        if !refused_by.contains(&member) {
            refused_by.push(member);
        }
        !self.takes_part() || refused_by.len() > members / 2
    }

    /// Returns whether this member may exchange messages with the others.
    pub fn takes_part(&self) -> bool {
        lock(&self.missing).len() <= self.missing_max
    }
}

fn encode(log_id: u64, records: &[Record]) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(&log_id.to_le_bytes());
    for (member, directory) in records {
        bytes.extend_from_slice(&member.0.to_le_bytes());
        bytes.extend_from_slice(&directory.get().to_le_bytes());
    }
    let crc = crc32fast::hash(&bytes);
    bytes[12..16].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Returns the log id of the directory to which the file belongs, and its records.
fn decode(bytes: &[u8]) -> Option<(u64, Vec<Record>)> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    let (log_id, _) = header[16..].split_first_chunk()?;
    let log_id = u64::from_le_bytes(*log_id);
    let record = |bytes: &[u8]| {
        let (member, directory) = bytes.split_first_chunk()?;
        let directory = directory.first_chunk()?;
        let directory = DirectoryId::decode(u32::from_le_bytes(*directory))?;
        Some((MemberId(u64::from_le_bytes(*member)), directory))
    };
    let records: Option<Vec<Record>> = rest.chunks(RECORD_BYTES).map(record).collect();
    let records = records?;
    // Encoding the records again must give the same bytes. This comparison checks the magic, the
    // version and the checksum.
    (encode(log_id, &records) == bytes).then_some((log_id, records))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_storage::disk::sim::SimDisk;

    fn open(disk: &SimDisk, log_id: u64, missing: &[u64]) -> Directories {
        let disk = Arc::new(disk.clone());
        let missing = missing.iter().copied().map(MemberId).collect();
        Directories::open(disk, log_id, missing, 0).expect("a sound file")
    }

    fn id(number: u32) -> Option<DirectoryId> {
        DirectoryId::decode(number)
    }

    #[test]
    fn the_first_directory_of_a_member_is_recorded_for_good() {
        let disk = SimDisk::new(1);
        let directories = open(&disk, 7, &[]);
        assert_eq!(directories.record(MemberId(2), id(0)), id(0));
        assert_eq!(directories.record(MemberId(2), id(5)), id(5));
        assert_eq!(directories.record(MemberId(2), id(6)), id(5));
        let disk = disk.crash();
        let directories = open(&disk, 7, &[]);
        assert_eq!(directories.record(MemberId(2), id(6)), id(5));
        assert_eq!(directories.record(MemberId(3), id(6)), id(6));
        // A new store in the same directory records anew.
        assert_eq!(open(&disk, 8, &[]).record(MemberId(2), id(6)), id(6));
    }

    #[test]
    fn a_new_member_takes_part_when_all_others_know_it() {
        let directories = open(&SimDisk::new(2), 7, &[2, 3]);
        for member in [2, 2] {
            directories.recorded_by(MemberId(member));
            assert!(!directories.takes_part());
        }
        directories.recorded_by(MemberId(3));
        assert!(directories.takes_part());
        assert!(open(&SimDisk::new(3), 7, &[]).takes_part());
    }

    #[test]
    fn a_member_that_takes_part_stops_only_if_a_majority_refuses_it() {
        let new = open(&SimDisk::new(4), 7, &[2, 3]);
        assert!(new.refused_by(MemberId(2), 3), "it has lost its data");

        let directories = open(&SimDisk::new(5), 7, &[]);
        for member in [2, 2] {
            assert!(!directories.refused_by(MemberId(member), 3));
        }
        // Member 2 has recorded the right directory since.
        directories.recorded_by(MemberId(2));
        assert!(!directories.refused_by(MemberId(3), 3));
        assert!(directories.refused_by(MemberId(2), 3));
    }

    #[test]
    fn the_format_is_what_it_was_and_no_flipped_bit_passes() {
        let mut expected = b"quoinprs\x01\0\0\0".to_vec();
        expected.extend_from_slice(&[0x85, 0x00, 0x49, 0x10]);
        expected.extend_from_slice(&[7, 0, 0, 0, 0, 0, 0, 0]);
        expected.extend_from_slice(&[2, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0]);
        expected.extend_from_slice(&[3, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0]);
        let records = [(2, 5), (3, 6)]
            .map(|(id, it)| (MemberId(id), DirectoryId::from_random(it)))
            .to_vec();
        assert_eq!(encode(7, &records), expected);
        assert_eq!(decode(&expected), Some((7, records)));
        for bit in 0..expected.len() * 8 {
            expected[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&expected), None, "bit {bit}");
            expected[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
