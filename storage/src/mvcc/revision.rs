//! The positions of changes in history, and their order in the revision tree.

use super::error::Error;
use crate::tree::{HINT_BITS, TreeId};
use std::fmt;

/// The position of one change in history: the transaction's revision, and the number of the change
/// inside the transaction.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[rkyv(derive(Debug))]
pub struct Revision {
    /// The transaction's revision.
    pub main: i64,
    /// The change's number inside the transaction, from 0.
    pub sub: u32,
}

/// The limit for ordinary writes: above this revision only expiring leases may write. At a million
/// writes a second a store reaches it after 146,000 years; a store beyond the limit was damaged, or
/// was given an impossible revision by hand.
pub const REVISION_MAX: i64 = 1 << 62;

/// Length in bytes of a revision as a key of the revision tree.
pub(super) const KEY_LEN: usize = 12;

/// The part of a hint that has the sub-revision.
const HINT_SUB_BITS: u32 = 12;

impl Revision {
    /// Means that there is no such change. No change ever has this position, because the empty
    /// store is at revision 1.
    pub const NONE: Revision = Revision { main: 0, sub: 0 };

    /// Returns the position of a transaction's first change.
    pub const fn first(main: i64) -> Revision {
        Revision { main, sub: 0 }
    }

    /// Returns whether this is [`Revision::NONE`].
    pub fn is_none(self) -> bool {
        self == Revision::NONE
    }

    /// Encodes the position in big-endian order, so that the tree is in revision order.
    #[inline]
    pub(crate) fn to_key(self) -> [u8; KEY_LEN] {
        debug_assert!(self.main >= 0);
        let mut key = [0; KEY_LEN];
        key[..8].copy_from_slice(&self.main.to_be_bytes());
        key[8..].copy_from_slice(&self.sub.to_be_bytes());
        key
    }

    /// Packs the position into a hint, if it fits.
    #[inline]
    pub(super) fn to_hint(self) -> Option<u64> {
        let fits = (1..1 << (HINT_BITS - HINT_SUB_BITS)).contains(&self.main)
            && self.sub < 1 << HINT_SUB_BITS;
        fits.then_some((self.main as u64) << HINT_SUB_BITS | u64::from(self.sub))
    }

    #[inline]
    pub(super) fn from_hint(hint: u64) -> Revision {
        Revision {
            main: (hint >> HINT_SUB_BITS) as i64,
            sub: hint as u32 % (1 << HINT_SUB_BITS),
        }
    }

    pub(super) fn from_key(key: &[u8]) -> Result<Revision, Error> {
        let wrong = || Error::corrupt(TreeId::Revision, key, "not a revision");
        let (main, sub) = key.split_first_chunk::<8>().ok_or_else(wrong)?;
        let sub: [u8; 4] = sub.try_into().map_err(|_| wrong())?;
        let main = i64::from_be_bytes(*main);
        if main <= 0 {
            return Err(wrong());
        }
        Ok(Revision {
            main,
            sub: u32::from_be_bytes(sub),
        })
    }
}

impl From<&ArchivedRevision> for Revision {
    fn from(r: &ArchivedRevision) -> Revision {
        Revision {
            main: r.main.to_native(),
            sub: r.sub.to_native(),
        }
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.main, self.sub)
    }
}
