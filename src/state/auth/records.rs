//! Users and roles as the state tree stores them; docs/reference/formats.md describes the bytes.

use quoin_etcd::pb::{self, Value, read_fields};
use quoin_storage::mvcc::Error;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::tree::{TreeId, TreeRead};

/// What a record counts besides its bytes.
const RECORD_COST: usize = 64;

/// Returns what a record counts in [`AuthState::bytes`](super::AuthState::bytes). `key` is its name in the state tree.
pub fn cost(key: &[u8], value: &[u8]) -> usize {
    RECORD_COST + key.len() + value.len()
}

/// A user or a role.
pub trait Record: Sized {
    /// The first byte of the names of such records in the state tree.
    const LETTER: u8;

    /// Returns the only encoding of the record.
    fn encode(&self) -> Vec<u8>;

    /// Decodes a record; `None` if the bytes are not one.
    fn decode(bytes: &[u8]) -> Option<Self>;

    /// Returns the name in the state tree of the record with this name.
    fn key(name: &str) -> Vec<u8> {
        [&[Self::LETTER], name.as_bytes()].concat()
    }

    /// Returns the record with this name, if it exists.
    fn get(tree: &impl TreeRead, name: &str) -> Result<Option<Self>, Error> {
        let key = Self::key(name);
        let bytes = state::get(tree, StateKind::AUTH, &key)?;
        let decode = |bytes| Self::decode(bytes).ok_or_else(|| damaged(&key));
        bytes.map(decode).transpose()
    }

    /// Returns the names of all such records, in ascending order.
    fn names(tree: &impl TreeRead) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        state::scan(tree, StateKind::AUTH, &[Self::LETTER], &mut |key, _| {
            names.push(String::from_utf8(key[1..].to_vec()).map_err(|_| damaged(key)));
            true
        })?;
        names.into_iter().collect()
    }
}

fn damaged(key: &[u8]) -> Error {
    Error::corrupt(TreeId::State, key, "the record of no user or role")
}

pub(super) fn text(value: Value<'_>) -> Option<String> {
    String::from_utf8(value.bytes()?.to_vec()).ok()
}

/// A user.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The bcrypt hash of the password; empty if no password is accepted.
    pub hash: Vec<u8>,
    /// Whether the user was created without a password, and so never gets one.
    pub has_no_password: bool,
    /// The names of the roles, in ascending order.
    pub roles: Vec<String>,
    /// The revision of the auth store at which the user was created or got the password. Older tokens
    /// are invalid.
    pub password_revision: u64,
    /// The same, or that of a later change which took a role away.
    pub restricted_revision: u64,
}

impl Record for User {
    const LETTER: u8 = b'u';

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        pb::put_bytes(&mut out, 1, &self.hash);
        pb::put_bool(&mut out, 2, self.has_no_password);
        for role in &self.roles {
            pb::put_element(&mut out, 3, role.as_bytes());
        }
        pb::put_u64(&mut out, 4, self.password_revision);
        pb::put_u64(&mut out, 5, self.restricted_revision);
        out
    }

    fn decode(bytes: &[u8]) -> Option<User> {
        let mut user = User::default();
        read_fields(bytes, |number, value| {
            match number {
                1 => user.hash = value.bytes()?.to_vec(),
                2 => user.has_no_password = value.number()? != 0,
                3 => user.roles.push(text(value)?),
                4 => user.password_revision = value.number()?,
                5 => user.restricted_revision = value.number()?,
                _ => return None,
            }
            Some(())
        })?;
        user.roles.is_sorted_by(|a, b| a < b).then_some(user)
    }
}

/// The permission to read or write a key, or an interval of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Permission {
    /// One of the constants of this type. As in etcd, any other number is stored and permits nothing.
    pub kind: i32,
    /// The key, or the first one of the interval.
    pub key: Vec<u8>,
    /// The end of the interval, as in a range request.
    pub range_end: Vec<u8>,
}

impl Permission {
    /// The kind that permits reading.
    pub const READ: i32 = 0;
    /// The kind that permits writing.
    pub const WRITE: i32 = 1;
    /// The kind that permits both.
    pub const READ_WRITE: i32 = 2;

    /// Returns whether the permission covers any key.
    pub fn has_keys(&self) -> bool {
        let Permission { key, range_end, .. } = self;
        !key.is_empty() && (matches!(range_end[..], [] | [0]) || key < range_end)
    }

    /// Appends the permission as a field, in the form of etcd's message `authpb.Permission`.
    pub fn put(&self, field: u32, out: &mut Vec<u8>) {
        pb::put_message(out, field, |out| {
            pb::put_i64(out, 1, self.kind.into());
            pb::put_bytes(out, 2, &self.key);
            pb::put_bytes(out, 3, &self.range_end);
        });
    }

    /// Sets the fields that such a message contains, and skips unknown ones.
    pub fn merge(&mut self, message: &[u8]) -> Option<()> {
        read_fields(message, |number, value| {
            match (number, value.bytes()) {
                (1, _) => value.set_enum(&mut self.kind),
                (2, Some(key)) => self.key = key.to_vec(),
                (3, Some(end)) => self.range_end = end.to_vec(),
                _ => {}
            }
            Some(())
        })
    }
}

/// A role.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Role {
    /// The permissions, in the order of their keys; those with equal keys in the order of their grants.
    pub permissions: Vec<Permission>,
    /// The revision of the auth store at which the role last lost a permission, or a part of one.
    pub restricted_revision: u64,
}

impl Record for Role {
    const LETTER: u8 = b'r';

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for permission in &self.permissions {
            permission.put(1, &mut out);
        }
        pb::put_u64(&mut out, 2, self.restricted_revision);
        out
    }

    fn decode(bytes: &[u8]) -> Option<Role> {
        let mut role = Role::default();
        read_fields(bytes, |number, value| {
            match number {
                1 => {
                    let mut permission = Permission::default();
                    permission.merge(value.bytes()?)?;
                    role.permissions.push(permission);
                }
                2 => role.restricted_revision = value.number()?,
                _ => return None,
            }
            Some(())
        })?;
        Some(role)
    }
}

/// Returns the key that signs tokens, if there is one.
pub fn token_key(tree: &impl TreeRead) -> Result<Option<&[u8]>, Error> {
    state::get(tree, StateKind::TOKEN_KEY, b"")
}
