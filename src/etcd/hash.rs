//! etcd's hash of the history: a CRC-32C of the bytes that etcd's own store would contain.

use super::pb::{Malformed, begin_message, put_bytes, put_i64, put_u64};
use super::request::numbers;
use super::response::put_response;
use quoin_protocol::api::Header;

/// The bucket in which etcd stores events; the hash begins with its name.
const BUCKET: &[u8] = b"key";

/// The fields of most changes, without the value, fit in this many bytes.
const HEAD_BYTES: usize = 128;

/// The data of one change that the hash covers.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the fields are those of an event")]
pub struct Change<'a> {
    pub main: i64,
    pub sub: u32,
    pub tombstone: bool,
    pub key: &'a [u8],
    pub value: HashedValue<'a>,
    pub create_revision: i64,
    pub version: i64,
    pub lease: i64,
}

/// The value of a change, or as much as a hash needs of it.
#[derive(Debug, Clone, Copy)]
pub enum HashedValue<'a> {
    /// Its bytes.
    Bytes(&'a [u8]),
    /// Its checksum.
    Summed {
        /// The CRC-32C of its bytes.
        crc: u32,
        /// Their number.
        len: usize,
    },
}

/// The polynomial of CRC-32C. As in a CRC, the highest bit is the coefficient of x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// For each `n`, the factor by which 2^n further bytes change the share of a CRC in a longer one.
const SHIFTS: [u32; 64] = {
    let mut shifts = [1 << (31 - 8); 64];
    let mut n = 1;
    while n < shifts.len() {
        shifts[n] = multiply(shifts[n - 1], shifts[n - 1]);
        n += 1;
    }
    shifts
};

/// Multiplies two polynomials, modulo [`POLYNOMIAL`].
const fn multiply(mut first: u32, mut second: u32) -> u32 {
    let mut product = 0;
    while first != 0 {
        product ^= second * (first >> 31);
        first <<= 1;
        second = (second >> 1) ^ (POLYNOMIAL * (second & 1));
    }
    product
}

/// A hash being computed.
#[derive(Debug, Clone)]
pub struct Hasher {
    crc: u32,
}

impl Default for Hasher {
    fn default() -> Hasher {
        Hasher::resume(crc32c::crc32c(BUCKET))
    }
}

impl Hasher {
    /// Continues from the CRC of the preceding bytes.
    pub fn resume(crc: u32) -> Hasher {
        Hasher { crc }
    }

    /// Adds `bytes` bytes whose CRC is `crc`.
    pub fn append(&mut self, crc: u32, bytes: u64) {
        // The library's function builds its factors at each call, which takes longer than to hash a value.
        let shifts = (0..).zip(SHIFTS).filter(|(n, _)| bytes >> n & 1 == 1);
        self.crc = shifts.fold(self.crc, |crc, (_, shift)| multiply(crc, shift)) ^ crc;
    }

    /// Adds bytes.
    pub fn add_bytes(&mut self, bytes: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
    }

    /// Adds a change: its revision as etcd encodes it, and its pair in protobuf. For a delete, the
    /// pair has only a key. Returns the number of bytes added.
    pub fn add(&mut self, change: &Change<'_>) -> u64 {
        let mut head = Vec::with_capacity(HEAD_BYTES);
        head.extend_from_slice(&change.main.to_be_bytes());
        head.push(b'_');
        head.extend_from_slice(&i64::from(change.sub).to_be_bytes());
        if change.tombstone {
            head.push(b't');
            put_bytes(&mut head, 1, change.key);
            self.add_bytes(&head);
            return head.len() as u64;
        }
        put_bytes(&mut head, 1, change.key);
        put_i64(&mut head, 2, change.create_revision);
        put_i64(&mut head, 3, change.main);
        put_i64(&mut head, 4, change.version);
        let value_len = match change.value {
            HashedValue::Bytes(value) => value.len(),
            HashedValue::Summed { len, .. } => len,
        };
        if value_len > 0 {
            begin_message(&mut head, 5, value_len);
        }
        self.add_bytes(&head);
        match change.value {
            HashedValue::Bytes(value) => self.add_bytes(value),
            HashedValue::Summed { crc, len } => self.append(crc, len as u64),
        }
        let bytes = head.len() + value_len;
        head.clear();
        put_i64(&mut head, 6, change.lease);
        self.add_bytes(&head);
        (bytes + head.len()) as u64
    }

    /// Returns the hash of everything added.
    pub fn hash(&self) -> u32 {
        self.crc
    }
}

/// Decodes the requested revision.
pub fn decode_revision(message: &[u8]) -> Result<i64, Malformed> {
    let [revision] = numbers(message)?;
    Ok(revision)
}

/// Appends the response to `HashKV` or, without revisions, to `Hash`.
pub fn encode(header: &Header, hash: u32, revisions: Option<(i64, i64)>, out: &mut Vec<u8>) {
    put_response(out, Some(header), |out| {
        put_u64(out, 2, u64::from(hash));
        if let Some((compacted, revision)) = revisions {
            put_i64(out, 3, compacted);
            put_i64(out, 4, revision);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_of_etcds_bytes() {
        let mut hasher = Hasher::default();
        assert_eq!(hasher.hash(), crc32c::crc32c(b"key"));
        hasher.add(&Change {
            main: 2,
            sub: 0,
            tombstone: false,
            key: b"k",
            value: HashedValue::Bytes(b"v"),
            create_revision: 2,
            version: 1,
            lease: 7,
        });
        hasher.add(&Change {
            main: 3,
            sub: 1,
            tombstone: true,
            key: b"k",
            value: HashedValue::Bytes(b""),
            create_revision: 0,
            version: 0,
            lease: 0,
        });
        let mut bytes = b"key".to_vec();
        bytes.extend_from_slice(b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0");
        bytes.extend_from_slice(b"\x0a\x01k\x10\x02\x18\x02\x20\x01\x2a\x01v\x30\x07");
        bytes.extend_from_slice(b"\0\0\0\0\0\0\0\x03_\0\0\0\0\0\0\0\x01t\x0a\x01k");
        assert_eq!(hasher.hash(), crc32c::crc32c(&bytes));
    }

    #[test]
    fn a_checksum_is_appended_as_by_the_library() {
        for bytes in [1, 2, 255, 10_103, (1 << 40) + 77] {
            let mut hasher = Hasher::resume(0xdead_beef);
            hasher.append(0x1234_5678, bytes);
            let expected = crc32c::crc32c_combine(0xdead_beef, 0x1234_5678, bytes as usize);
            assert_eq!(hasher.hash(), expected, "{bytes}");
        }
    }

    #[test]
    fn a_hash_can_be_put_together() {
        let change = |main| Change {
            main,
            sub: 0,
            tombstone: main % 3 == 0,
            key: b"key",
            value: HashedValue::Bytes(&[7; 100]),
            create_revision: 2,
            version: main,
            lease: main % 2,
        };
        let (mut whole, mut first) = (Hasher::default(), Hasher::default());
        let (mut crc, mut bytes) = (0, 0);
        for main in 2..20 {
            whole.add(&change(main));
            if main < 9 {
                first.add(&change(main));
            } else {
                let mut hasher = Hasher::resume(crc);
                bytes += hasher.add(&change(main));
                crc = hasher.hash();
            }
        }
        first.append(crc, bytes);
        assert_eq!(first.hash(), whole.hash());
    }
}
