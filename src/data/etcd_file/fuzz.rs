//! The entry point for fuzzing. Whatever the bytes, reading must end, and an error must name a place
//! in the file.

use super::error::FileError;
use super::file::EtcdFile;
use super::layout::{META_BYTES, PAGE_HEADER_BYTES, meta_checksum};
use super::schema;

/// The size of the sample's pages.
const PAGE_BYTES: usize = 4096;

/// Reads a copy of the file `sample` in which `changes` has replaced some bytes; random bytes alone
/// would never pass the meta pages. Each change is an offset of two bytes, and the new byte.
///
/// # Panics
/// If the reader has a bug.
pub fn fuzz_file(sample: &[u8], changes: &[u8]) {
    let mut bytes = sample.to_vec();
    for &[low, high, byte] in changes.as_chunks().0 {
        let at = usize::from(u16::from_le_bytes([low, high]));
        bytes[at % sample.len()] = byte;
    }
    for page in bytes.as_chunks_mut::<PAGE_BYTES>().0.iter_mut().take(2) {
        let meta = &mut page[PAGE_HEADER_BYTES..][..META_BYTES];
        let checksum = meta_checksum(meta).to_le_bytes();
        meta[META_BYTES - checksum.len()..].copy_from_slice(&checksum);
    }
    let check = |result: Result<(), FileError>| match result {
        Ok(()) => {}
        Err(FileError::Damaged { at, .. }) => assert!(at <= sample.len().max(1 << 20) as u64),
        Err(FileError::Io(error)) => panic!("memory cannot fail: {error}"),
    };
    check(EtcdFile::from_bytes(bytes).map(|file| {
        let revision = file.summary().revision;
        let mut newest = 0;
        let read = file.events(&mut |event| newest = event.revision.main);
        assert!(read.is_err() || newest <= revision);
        check(read);
        check(file.leases().map(drop));
        check(file.users().map(drop));
        check(file.status().map(drop));
    }));
    let (key, value) = changes.split_at(changes.len().min(schema::REVISION_BYTES));
    let _ = schema::decode_event(key, value);
    let _ = (schema::decode_user(changes), schema::decode_role(changes));
}
