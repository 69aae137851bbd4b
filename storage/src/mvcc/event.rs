//! The results of reads: the state of a key, and the changes that led to it.

use super::record::{EventView, LatestFields};
use super::revision::Revision;
use super::value::Value;

/// The state of a live key after its latest event, without the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyMetadata {
    /// The revision of the last change.
    pub revision: Revision,
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The number of writes since the key was created, the creation included.
    pub version: i64,
    /// The lease that the key is attached to; 0 means none.
    pub lease: i64,
    /// Length of the value in bytes.
    pub value_len: u32,
}

impl KeyMetadata {
    /// Returns the pair of a key that has this state.
    #[inline]
    pub fn pair<'v>(&self, key: &'v [u8], value: Value<'v>) -> KeyValue<'v> {
        KeyValue {
            key,
            value,
            create_revision: self.create_revision,
            mod_revision: self.revision.main,
            version: self.version,
            lease: self.lease,
        }
    }
}

impl From<LatestFields> for KeyMetadata {
    #[inline]
    fn from(fields: LatestFields) -> KeyMetadata {
        KeyMetadata {
            revision: fields.latest,
            create_revision: fields.create,
            version: fields.version,
            lease: fields.lease,
            value_len: fields.value_len,
        }
    }
}

/// A live key with its value, borrowed from the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyValue<'v> {
    /// The key.
    pub key: &'v [u8],
    /// The value.
    pub value: Value<'v>,
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The revision of the last change.
    pub mod_revision: i64,
    /// The number of writes since the key was created, the creation included.
    pub version: i64,
    /// The lease that the key is attached to; 0 means none.
    pub lease: i64,
}

/// One change of a key, borrowed from the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event<'v> {
    /// The position of the change in history.
    pub revision: Revision,
    /// Whether the change deleted the key; then it has no value, version, creation revision or
    /// lease.
    pub tombstone: bool,
    /// The key.
    pub key: &'v [u8],
    /// The new value.
    pub value: Value<'v>,
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The number of writes since the key was created, the creation included.
    pub version: i64,
    /// The lease that the key is attached to after the change; 0 means none.
    pub lease: i64,
    /// The previous change of the same key ([`Revision::NONE`] if there was none). It may have been
    /// compacted.
    pub prev: Revision,
}

impl<'v> Event<'v> {
    /// Returns whether the key did not exist before this change.
    pub fn creates(&self) -> bool {
        !self.tombstone && self.version == 1
    }

    /// Returns the key and value after a put.
    #[inline]
    pub fn key_value(&self) -> KeyValue<'v> {
        KeyValue {
            key: self.key,
            value: self.value,
            create_revision: self.create_revision,
            mod_revision: self.revision.main,
            version: self.version,
            lease: self.lease,
        }
    }

    #[inline]
    pub(super) fn of(revision: Revision, event: &EventView<'v>) -> Event<'v> {
        Event {
            revision,
            tombstone: event.fields.tombstone,
            key: event.key,
            value: event.value,
            create_revision: event.fields.create,
            version: event.fields.version,
            lease: event.fields.lease,
            prev: event.fields.prev,
        }
    }
}
