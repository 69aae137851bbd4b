//! The ids by which members tell each other, their clusters and their data apart.

use std::fmt;
use std::num::{NonZeroU32, NonZeroU64};
use std::str::FromStr;

/// The id of a member. Consensus and etcd's API carry it as a plain number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct MemberId(pub u64);

impl MemberId {
    /// Stands where a message or a record must have an id, and the server has no store.
    pub const NONE: MemberId = MemberId(0);

    /// Reads an id that may be missing, for which Raft and the protocols have 0.
    pub fn decode(number: u64) -> Option<MemberId> {
        (number != 0).then_some(MemberId(number))
    }

    /// Returns the number for an id that may be missing.
    pub fn encode(id: Option<MemberId>) -> u64 {
        id.unwrap_or(MemberId::NONE).0
    }
}

impl fmt::LowerHex for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::LowerHex::fmt(&self.0, f)
    }
}

/// The id of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ClusterId(pub u64);

impl fmt::LowerHex for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::LowerHex::fmt(&self.0, f)
    }
}

/// The random id of a history, which begins with a bootstrap, a restore or a forced recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryId(NonZeroU64);

impl HistoryId {
    /// Reads an id from a file or a message, where 0 means none.
    pub fn decode(number: u64) -> Option<HistoryId> {
        NonZeroU64::new(number).map(HistoryId)
    }

    /// Returns the number for a file or a message.
    pub fn encode(id: Option<HistoryId>) -> u64 {
        id.map_or(0, HistoryId::get)
    }

    /// Makes an id from a random number.
    pub fn from_random(random: u64) -> HistoryId {
        HistoryId(NonZeroU64::new(random).unwrap_or(NonZeroU64::MIN))
    }

    /// Returns the id as a number, which is not 0.
    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for HistoryId {
    type Err = String;

    fn from_str(text: &str) -> Result<HistoryId, String> {
        let has_digits = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u64::from_str_radix(text, 16).ok().filter(|_| has_digits);
        number.and_then(HistoryId::decode).ok_or_else(|| {
            format!(
                "'{text:.40}' is not the id of a history, which has 16 hexadecimal digits; \
                 'quoinctl recover' prints the ids"
            )
        })
    }
}

/// The random id of a data directory. No two stores get the same one, but a copy keeps it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectoryId(NonZeroU32);

impl DirectoryId {
    /// Reads an id from a file or a message, where 0 means none.
    pub const fn decode(number: u32) -> Option<DirectoryId> {
        match NonZeroU32::new(number) {
            Some(number) => Some(DirectoryId(number)),
            None => None,
        }
    }

    /// Returns the number for a file or a message.
    pub fn encode(id: Option<DirectoryId>) -> u32 {
        id.map_or(0, DirectoryId::get)
    }

    /// Makes an id from the low half of a random number.
    pub fn from_random(random: u64) -> DirectoryId {
        DirectoryId(NonZeroU32::new(random as u32).unwrap_or(NonZeroU32::MIN))
    }

    /// Returns the id as a number, which is not 0.
    pub fn get(self) -> u32 {
        self.0.get()
    }
}

/// Returns whether two ids are both known, and differ. A missing id proves nothing.
pub fn are_different<Id: PartialEq>(one: Option<Id>, other: Option<Id>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_history_is_read_only_as_it_is_printed() {
        let id = HistoryId::from_random(0xab);
        assert_eq!(id.to_string(), "00000000000000ab");
        assert_eq!("00000000000000AB".parse(), Ok(id));
        for wrong in ["", "ab", "+0000000000000ab", "0000000000000000"] {
            assert!(wrong.parse::<HistoryId>().is_err(), "{wrong}");
        }
    }
}
