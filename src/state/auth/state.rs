//! The summary of users and roles in the store's meta record, which every published root has at hand.

use quoin_storage::mvcc::{Error, Meta};
use quoin_storage::tree::TreeId;

/// The position of the summary in [`Meta::extra`], after the flags of the alarms.
const AT: usize = 1;
const BYTES: usize = 13;

/// The summary of the users and roles that a root carries. Whenever a verdict can change, so does this value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuthState {
    /// Whether requests are checked.
    pub is_enabled: bool,
    /// The revision of the auth store, which counts its changes from 1. As in etcd, enabling
    /// authentication does not count.
    pub revision: u64,
    /// The size of all users and roles; see [`records::cost`](super::records::cost).
    pub bytes: u32,
}

impl Default for AuthState {
    /// Returns the state of a store that has never had a user or a role.
    fn default() -> AuthState {
        AuthState {
            is_enabled: false,
            revision: 1,
            bytes: 0,
        }
    }
}

impl AuthState {
    /// Decodes the summary from [`Meta::extra`].
    #[inline]
    pub fn decode(extra: &[u8]) -> Result<AuthState, Error> {
        let damaged = || Error::corrupt(TreeId::State, b"(meta)", "the summary of no users");
        match *extra.get(AT..).unwrap_or_default() {
            [] => Ok(AuthState::default()),
            [enabled @ (0 | 1), ref revision @ .., a, b, c, d] => Ok(AuthState {
                is_enabled: enabled == 1,
                revision: u64::from_le_bytes(revision.try_into().map_err(|_| damaged())?),
                bytes: u32::from_le_bytes([a, b, c, d]),
            }),
            _ => Err(damaged()),
        }
    }

    /// Decodes the summary from the user data of a tree.
    #[inline]
    pub fn of_root(user_data: &[u8]) -> Result<AuthState, Error> {
        AuthState::decode(Meta::extra_of(user_data)?)
    }

    /// Writes the summary to a meta record.
    pub fn store(self, meta: &mut Meta) {
        meta.extra.resize(AT, 0);
        meta.extra.push(u8::from(self.is_enabled));
        meta.extra.extend(self.revision.to_le_bytes());
        meta.extra.extend(self.bytes.to_le_bytes());
        assert_eq!(meta.extra.len(), AT + BYTES, "the summary has a fixed size");
    }
}
