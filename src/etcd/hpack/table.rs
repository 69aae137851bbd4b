//! A copy of a client's header table (RFC 7541, section 2.3), without the values.
//!
//! The codec's table gets only the fields that pass. It has the same capacity, so it evicts none of them sooner, but
//! their indexes differ.

use super::verdict::Verdict;
use std::borrow::Cow;
use std::collections::VecDeque;

/// HTTP/2's default, which the server does not change.
const CAPACITY_MAX: usize = 4096;
/// What an entry counts besides its name and value.
const ENTRY_OVERHEAD: usize = 32;

/// The names of the static table, from index 1 on.
#[rustfmt::skip]
pub const STATIC_NAMES: [&str; 61] = [
    ":authority", ":method", ":method", ":path", ":path", ":scheme", ":scheme", ":status",
    ":status", ":status", ":status", ":status", ":status", ":status", "accept-charset",
    "accept-encoding", "accept-language", "accept-ranges", "accept", "access-control-allow-origin",
    "age", "allow", "authorization", "cache-control", "content-disposition", "content-encoding",
    "content-language", "content-length", "content-location", "content-range", "content-type",
    "cookie", "date", "etag", "expect", "expires", "from", "host", "if-match", "if-modified-since",
    "if-none-match", "if-range", "if-unmodified-since", "last-modified", "link", "location",
    "max-forwards", "proxy-authenticate", "proxy-authorization", "range", "referer", "refresh",
    "retry-after", "server", "set-cookie", "strict-transport-security", "transfer-encoding",
    "user-agent", "vary", "via", "www-authenticate",
];

/// See the module.
#[derive(Debug)]
pub struct Table {
    /// The newest first.
    entries: VecDeque<Entry>,
    bytes: usize,
    capacity: usize,
    /// How many entries the codec has ever added.
    passed: usize,
}

#[derive(Debug)]
struct Entry {
    name: Box<[u8]>,
    verdict: Verdict,
    bytes: usize,
    passed_before: usize,
}

/// What an index of the client stands for.
pub struct Indexed<'t> {
    pub name: &'t [u8],
    pub verdict: Verdict,
    /// The codec's index, if it has the entry.
    pub codec_index: Option<usize>,
}

impl Default for Table {
    fn default() -> Table {
        Table {
            entries: VecDeque::new(),
            bytes: 0,
            capacity: CAPACITY_MAX,
            passed: 0,
        }
    }
}

impl Table {
    #[inline]
    pub fn get(&self, index: usize) -> Option<Indexed<'_>> {
        if let Some(name) = STATIC_NAMES.get(index.checked_sub(1)?) {
            // No verdict depends on one of the few values of the static table.
            let verdict = Verdict::of(name.as_bytes(), || Some(Cow::default()))?;
            return Some(Indexed {
                name: name.as_bytes(),
                verdict,
                codec_index: Some(index),
            });
        }
        let entry = self.entries.get(index - 1 - STATIC_NAMES.len())?;
        Some(Indexed {
            name: &entry.name,
            verdict: entry.verdict,
            codec_index: entry
                .verdict
                .passes()
                .then(|| STATIC_NAMES.len() + self.passed - entry.passed_before),
        })
    }

    pub fn insert(&mut self, name: Box<[u8]>, value_bytes: usize, verdict: Verdict) {
        let bytes = name.len() + value_bytes + ENTRY_OVERHEAD;
        let passed_before = self.passed;
        self.passed += usize::from(verdict.passes());
        self.bytes += bytes;
        self.entries.push_front(Entry {
            name,
            verdict,
            bytes,
            passed_before,
        });
        self.evict();
    }

    /// Returns `None` if the capacity is not allowed.
    pub fn resize(&mut self, capacity: usize) -> Option<()> {
        self.capacity = (capacity <= CAPACITY_MAX).then_some(capacity)?;
        self.evict();
        Some(())
    }

    fn evict(&mut self) {
        while self.bytes > self.capacity {
            self.bytes -= self
                .entries
                .pop_back()
                .expect("only entries have bytes")
                .bytes;
        }
    }
}
