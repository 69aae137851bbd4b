//! The frame of a small file: a magic, a format version, and a checksum of all its bytes.

const FORMAT_VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;

/// Returns the contents of a file with this body.
pub fn encode(magic: &[u8; 8], body: &[u8]) -> Vec<u8> {
    let mut bytes = [magic, &FORMAT_VERSION.to_le_bytes()[..], &[0; 4], body].concat();
    let crc = crc32fast::hash(&bytes);
    bytes[12..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Returns the body of a file; `None` if it is damaged, or has a newer format.
pub fn decode<'b>(magic: &[u8; 8], bytes: &'b [u8]) -> Option<&'b [u8]> {
    let body = bytes.get(HEADER_BYTES..)?;
    (encode(magic, body) == bytes).then_some(body)
}
