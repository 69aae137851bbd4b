//! The interest of a watch: its keys and options, in a compact form. Watches with the same interest
//! form a group.

use quoin_protocol::api::{WatchCreate, WatchRefusal};
use quoin_storage::mvcc::Event;

/// The range end by which a request asks for all keys from its key on.
pub const NO_END: &[u8] = b"\0";

const INTERVAL: u8 = 1;
const OPEN_ENDED: u8 = 2;
const PREV_KV: u8 = 4;
const NO_PUT: u8 = 8;
const NO_DELETE: u8 = 16;
const FRAGMENT: u8 = 32;

/// The keys, the kinds of events, and the form in which they are sent. Watches with the same
/// interest share it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Interest {
    /// The first key, followed by the end of the interval if there is one.
    bytes: Box<[u8]>,
    /// The length of the first key.
    start_len: u32,
    options: u8,
}

impl Interest {
    /// Returns the interest of a watch that is to be created.
    pub fn new(create: &WatchCreate<'_>) -> Result<Interest, WatchRefusal> {
        let key: &[u8] = match create.key {
            b"" => b"\0",
            key => key,
        };
        let (end, kind): (&[u8], u8) = match create.range_end {
            b"" => (b"", 0),
            NO_END => (b"", INTERVAL | OPEN_ENDED),
            end if key >= end => return Err(WatchRefusal::EmptyRange),
            end => (end, INTERVAL),
        };
        let bit = |set: bool, bit: u8| if set { bit } else { 0 };
        Ok(Interest {
            bytes: [key, end].concat().into(),
            // The length fits in a `u32`, because requests are far shorter than 4 GiB.
            start_len: key.len() as u32,
            options: kind
                | bit(create.prev_kv, PREV_KV)
                | bit(create.no_put, NO_PUT)
                | bit(create.no_delete, NO_DELETE)
                | bit(create.fragment, FRAGMENT),
        })
    }

    fn has(&self, bit: u8) -> bool {
        self.options & bit != 0
    }

    /// Returns the first key.
    pub fn start(&self) -> &[u8] {
        &self.bytes[..self.start_len as usize]
    }

    /// Returns the exclusive end of the interval; `None` means no end. For a single key it is empty, as in
    /// a range request.
    pub fn end(&self) -> Option<&[u8]> {
        (!self.has(OPEN_ENDED)).then(|| &self.bytes[self.start_len as usize..])
    }

    /// Returns whether the interest covers more than a single key.
    pub fn is_interval(&self) -> bool {
        self.has(INTERVAL)
    }

    /// Returns whether the end of the interval is after a key.
    pub fn ends_after(&self, key: &[u8]) -> bool {
        self.end().is_none_or(|end| key < end)
    }

    /// Returns whether the interest includes the key.
    pub fn matches_key(&self, key: &[u8]) -> bool {
        if self.is_interval() {
            self.start() <= key && self.ends_after(key)
        } else {
            self.start() == key
        }
    }

    pub fn matches_puts(&self) -> bool {
        !self.has(NO_PUT)
    }

    pub fn matches_deletes(&self) -> bool {
        !self.has(NO_DELETE)
    }

    /// Returns whether the interest includes events of the same kind as this one.
    pub fn matches_kind(&self, event: &Event<'_>) -> bool {
        if event.tombstone {
            self.matches_deletes()
        } else {
            self.matches_puts()
        }
    }

    /// Returns whether the interest includes this event.
    pub fn matches_event(&self, event: &Event<'_>) -> bool {
        self.matches_kind(event) && self.matches_key(event.key)
    }

    /// Returns whether events include the previous pair.
    pub fn prev_kv(&self) -> bool {
        self.has(PREV_KV)
    }

    /// Returns whether the events of one revision may be split over several messages.
    pub fn fragment(&self) -> bool {
        self.has(FRAGMENT)
    }

    /// Returns the number of bytes that the interest holds on the heap.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Compares by start, then by end, then by options, which is a total order of intervals.
    pub fn compare(&self, other: &Interest) -> std::cmp::Ordering {
        let open = |interest: &Interest| interest.end().is_none();
        self.start()
            .cmp(other.start())
            .then_with(|| open(self).cmp(&open(other)))
            .then_with(|| self.end().cmp(&other.end()))
            .then_with(|| self.options.cmp(&other.options))
    }
}
