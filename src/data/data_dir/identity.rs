//! The identity file, which names the member that a data directory belongs to. `docs/reference/formats.md`
//! describes its format.

use crate::data_dir::ids;
use crate::start_error::StartError;
use quoin_storage::disk::{Disk, DiskError};

/// The name of the identity file.
pub const IDENTITY: &str = "identity";
/// The length of the identity file.
pub const IDENTITY_BYTES: usize = 60;

const MAGIC: [u8; 8] = *b"quoinid\n";
/// The format version that is written.
const FORMAT_VERSION: u32 = 4;
/// The oldest format version that is read. Versions 1 and 2 have no [`Identity::renewed_log_id`].
const FORMAT_VERSION_OLDEST: u32 = 1;
/// The format version of the [`marker`].
const FORMAT_VERSION_MARKER: u32 = 3;

/// Returns the identity file of a data directory whose store is in the directory `member`. It names no
/// member.
pub(super) fn marker() -> [u8; IDENTITY_BYTES] {
    encode(FORMAT_VERSION_MARKER, false, [0; 5])
}

fn encode(version: u32, initialized: bool, numbers: [u64; 5]) -> [u8; IDENTITY_BYTES] {
    let mut bytes = [0; IDENTITY_BYTES];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..12].copy_from_slice(&version.to_le_bytes());
    bytes[12..16].copy_from_slice(&u32::from(initialized).to_le_bytes());
    for (at, number) in (16..).step_by(8).zip(numbers) {
        bytes[at..at + 8].copy_from_slice(&number.to_le_bytes());
    }
    let crc = crc32fast::hash(&bytes[..56]);
    bytes[56..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// The member that a data directory belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The id of the member.
    pub member_id: u64,
    /// Ties the other files to this directory.
    pub log_id: u64,
    /// Takes the place of `log_id` in the segments if the log was begun anew from a stop record;
    /// otherwise 0.
    pub renewed_log_id: u64,
    /// Identifies the restored state with which a cluster of several members began, or the bootstrap by
    /// members that manage themselves; otherwise 0. Members with different numbers refuse each other,
    /// because the id of the cluster depends on it.
    pub restored_state: u64,
    /// Whether the tree exists and the log has its first entry. If the tree or the log is missing
    /// after that, it was lost.
    pub initialized: bool,
}

impl Identity {
    /// Whether the member was the only one when its cluster was created.
    pub fn is_sole_member(&self) -> bool {
        self.cluster_id == ids::cluster_id(&[self.member_id], self.restored_state)
    }

    /// Returns the log id that the segments of the log have.
    pub fn segment_id(&self) -> u64 {
        match self.renewed_log_id {
            0 => self.log_id,
            renewed => renewed,
        }
    }

    /// Stores the identity in a data directory, atomically and durably.
    pub fn write(&self, disk: &dyn Disk) -> Result<(), StartError> {
        Ok(self.store(disk)?)
    }

    /// Like [`Identity::write`], with the error of the disk.
    pub fn store(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        disk.write_small(IDENTITY, &self.encode())
    }

    fn encode(&self) -> [u8; IDENTITY_BYTES] {
        let numbers = [
            self.cluster_id,
            self.member_id,
            self.renewed_log_id,
            self.log_id,
            self.restored_state,
        ];
        encode(FORMAT_VERSION, self.initialized, numbers)
    }

    /// Reads the contents of an identity file. An error says what is wrong with them.
    pub fn decode(bytes: &[u8]) -> Result<Identity, String> {
        let Ok(bytes): Result<&[u8; IDENTITY_BYTES], _> = bytes.try_into() else {
            return Err(format!(
                "it has {} bytes instead of {IDENTITY_BYTES}",
                bytes.len()
            ));
        };
        if bytes[..8] != MAGIC {
            return Err("it does not start with quoin's magic".to_owned());
        }
        let crc = crc32fast::hash(&bytes[..56]);
        if bytes[56..] != crc.to_le_bytes() {
            return Err("its checksum does not match".to_owned());
        }
        let version = u32::from_le_bytes([bytes[8], bytes[9], bytes[10], bytes[11]]);
        if version == FORMAT_VERSION_MARKER {
            return Err(
                "it only records that the store is in a directory 'member' beside it".to_owned(),
            );
        }
        if !(FORMAT_VERSION_OLDEST..=FORMAT_VERSION).contains(&version) {
            return Err(format!(
                "it was written in format {version}, and this binary reads \
                 {FORMAT_VERSION_OLDEST} to {FORMAT_VERSION}"
            ));
        }
        let initialized = match bytes[12..16] {
            [0, 0, 0, 0] => false,
            [1, 0, 0, 0] => true,
            _ => {
                return Err("the number at byte 12 is neither 0 nor 1".to_owned());
            }
        };
        let number = |at: usize| {
            let mut raw = [0; 8];
            raw.copy_from_slice(&bytes[at..at + 8]);
            u64::from_le_bytes(raw)
        };
        Ok(Identity {
            cluster_id: number(16),
            member_id: number(24),
            log_id: number(40),
            renewed_log_id: match version {
                FORMAT_VERSION => number(32),
                _ => 0,
            },
            restored_state: number(48),
            initialized,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Identity, marker};

    const IDENTITY_OF_TESTS: Identity = Identity {
        cluster_id: 1,
        member_id: 2,
        log_id: 4,
        renewed_log_id: 0,
        restored_state: 0,
        initialized: true,
    };

    #[test]
    fn an_identity_survives_its_file_and_no_flipped_bit() {
        let bytes = IDENTITY_OF_TESTS.encode();
        assert_eq!(Identity::decode(&bytes), Ok(IDENTITY_OF_TESTS));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(Identity::decode(&flipped).is_err(), "bit {bit}");
        }
        assert!(Identity::decode(&bytes[1..]).is_err());
    }

    #[test]
    fn all_versions_are_read_and_version_4_is_written() {
        let examples = [(1u8, 0, 0), (2, 5, 0), (4, 0, 0), (4, 5, 0), (4, 5, 6)];
        for (version, restored_state, renewed_log_id) in examples {
            let identity = Identity {
                restored_state,
                renewed_log_id,
                ..IDENTITY_OF_TESTS
            };
            let mut expected = b"quoinid\n".to_vec();
            expected.extend_from_slice(&[version, 0, 0, 0, 1, 0, 0, 0]);
            for number in [1u64, 2, renewed_log_id, 4, restored_state] {
                expected.extend_from_slice(&number.to_le_bytes());
            }
            let crc = crc32fast::hash(&expected).to_le_bytes();
            expected.extend_from_slice(&crc);
            assert_eq!(identity.encode()[..] == expected, version == 4);
            assert_eq!(Identity::decode(&expected), Ok(identity));
        }
    }

    #[test]
    fn the_format_of_the_marker_is_what_it_was() {
        let mut expected = [&b"quoinid\n\x03"[..], &[0; 47]].concat();
        expected.extend_from_slice(&crc32fast::hash(&expected).to_le_bytes());
        assert_eq!(marker()[..], expected);
        assert!(Identity::decode(&expected).is_err());
    }
}
