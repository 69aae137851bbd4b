//! The file with the ids of the histories that have ended. It belongs to the server, and stays when a store
//! is set aside. `docs/reference/formats.md` describes it.

use super::checked_file;
use quoin_data::start_error::StartError;
use quoin_etcd::ids::HistoryId;
use quoin_storage::disk::Disk;

const FILE: &str = "ended";
const MAGIC: &[u8; 8] = b"quoinend";

/// The file keeps this many ids, the newest ones.
const IDS_MAX: usize = 256;

/// Returns the ids, the oldest first.
pub fn read(disk: &dyn Disk) -> Result<Vec<HistoryId>, StartError> {
    let Some(bytes) = disk.read_small(FILE, 16 * IDS_MAX)? else {
        return Ok(Vec::new());
    };
    decode(&bytes).ok_or_else(|| {
        StartError::Storage(format!(
            "the file '{FILE}' in the data directory is damaged, or a newer release has written it; if \
             you delete it, the server gets its contents from the other members"
        ))
    })
}

fn decode(bytes: &[u8]) -> Option<Vec<HistoryId>> {
    let (ids, []) = checked_file::decode(MAGIC, bytes)?.as_chunks() else {
        return None;
    };
    let decode = |id: &[u8; 8]| HistoryId::decode(u64::from_le_bytes(*id));
    ids.iter().map(decode).collect()
}

/// Adds ids, durably; returns all.
pub fn add(
    disk: &dyn Disk,
    new: impl IntoIterator<Item = HistoryId>,
) -> Result<Vec<HistoryId>, StartError> {
    let mut ids = read(disk)?;
    for id in new {
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    ids.drain(..ids.len().saturating_sub(IDS_MAX));
    let body = Vec::from_iter(ids.iter().flat_map(|id| id.get().to_le_bytes()));
    disk.write_small(FILE, &checked_file::encode(MAGIC, &body))?;
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_storage::disk::sim::SimDisk;

    const GOLDEN: &[u8] = b"quoinend\x01\0\0\0\x5a\x19\x25\xd7\x07\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0";

    #[test]
    fn the_file_has_these_bytes_and_no_flipped_bit_passes() {
        let (disk, ids) = (SimDisk::new(1), [7, 5].map(HistoryId::from_random));
        add(&disk, [ids[0]]).unwrap();
        add(&disk, ids).unwrap();
        let disk = disk.crash();
        assert_eq!(disk.read_small(FILE, 100).unwrap().unwrap(), GOLDEN);
        assert_eq!(read(&disk).unwrap(), ids);
        for bit in 0..GOLDEN.len() * 8 {
            let mut bytes = GOLDEN.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&bytes), None, "bit {bit}");
        }
    }

    #[test]
    fn the_newest_ids_stay() {
        let disk = SimDisk::new(1);
        let ids = Vec::from_iter((1..=300).map(HistoryId::from_random));
        add(&disk, ids.clone()).unwrap();
        assert_eq!(read(&disk).unwrap(), ids[300 - IDS_MAX..]);
    }
}
