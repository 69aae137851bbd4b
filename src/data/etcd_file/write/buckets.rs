//! Converts the records of a snapshot to the buckets of etcd.

use super::pages::{Bucket, Head, Pages};
use crate::etcd_file::schema;
use quoin_etcd::pb;
use quoin_state::auth::records::Record;
use quoin_state::auth::{AuthState, Role, User};
use quoin_storage::mvcc::{self, Event, Revision, Value};
use quoin_storage::snapshot::{SnapshotHeader, SnapshotRecord};
use std::collections::BTreeSet;

/// bbolt's limit on the length of a key.
const KEY_BYTES_MAX: usize = 32_768;
/// The fields of a change, without its key and value, fit in this many bytes.
const FIELD_BYTES: usize = 64;

/// Writes the pages of a snapshot of etcd that follow its [`Head`], in bounded memory.
///
/// The file has no members, because they belong to the old cluster. It names no storage version, so
/// that etcd 3.4 to 3.7 accept it.
#[derive(Debug)]
pub struct EtcdWriter {
    header: SnapshotHeader,
    auth: AuthState,
    /// The revision of the last event; that of an empty store if there is none.
    last_revision: i64,
    pages: Pages,
    leases: Bucket,
    roles: Bucket,
    users: Bucket,
    events: Bucket,
    /// The keys of the bucket for alarms, which has another order than the records.
    alarms: BTreeSet<Vec<u8>>,
    supplement: Bucket,
    /// The number of records in the supplement.
    supplement_records: u64,
}

impl EtcdWriter {
    /// Begins the file for the snapshot with this header.
    pub fn new(header: &SnapshotHeader) -> Result<EtcdWriter, mvcc::Error> {
        Ok(EtcdWriter {
            header: *header,
            auth: AuthState::decode(header.extra())?,
            last_revision: 1,
            pages: Pages::new(),
            leases: Bucket::default(),
            roles: Bucket::default(),
            users: Bucket::default(),
            events: Bucket::default(),
            alarms: BTreeSet::new(),
            supplement: Bucket::default(),
            supplement_records: 0,
        })
    }

    /// Like [`EtcdWriter::new`], but only computes the head: it appends nothing, and decompresses no value.
    pub(super) fn dry_run(header: &SnapshotHeader) -> Result<EtcdWriter, mvcc::Error> {
        let mut writer = EtcdWriter::new(header)?;
        writer.pages.is_dry_run = true;
        Ok(writer)
    }

    /// Adds the next record of the snapshot, and appends the pages that are complete. The error says
    /// what is wrong with the record.
    pub fn add(
        &mut self,
        record: &SnapshotRecord<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), &'static str> {
        let pages = &mut self.pages;
        if !matches!(record, SnapshotRecord::Event(_)) {
            let key = self.supplement_records.to_be_bytes();
            let mut value = Vec::new();
            record
                .encode(&self.header, &mut value)
                .expect("only events can fail");
            self.supplement.add(&key, &value, pages, out);
            self.supplement_records += 1;
        }
        match *record {
            SnapshotRecord::Lease { id, record } => {
                let mut value = Vec::new();
                pb::put_i64(&mut value, 1, id);
                pb::put_i64(&mut value, 2, record.ttl);
                pb::put_i64(&mut value, 3, record.remaining);
                self.leases.add(&id.to_be_bytes(), &value, pages, out);
            }
            SnapshotRecord::Alarm(name) => {
                self.alarms
                    .insert(encode_alarm(name).ok_or("an invalid alarm")?);
            }
            SnapshotRecord::Auth { name, value } => {
                let invalid = "an invalid user or role";
                let (letter, name) = name.split_first().ok_or(invalid)?;
                let (bucket, value) = match *letter {
                    _ if name.is_empty() || name.len() > KEY_BYTES_MAX => return Err(invalid),
                    Role::LETTER => (&mut self.roles, encode_role(name, value)),
                    User::LETTER => (&mut self.users, encode_user(name, value)),
                    _ => return Err(invalid),
                };
                bucket.add(name, &value.ok_or(invalid)?, pages, out);
            }
            SnapshotRecord::Event(event) => {
                let mut key = encode_revision(event.revision);
                key.extend(event.tombstone.then_some(schema::TOMBSTONE));
                let (value, omitted) = if pages.is_dry_run {
                    (Value::default(), pb::bytes_field_len(event.value.len()))
                } else {
                    (event.value, 0)
                };
                let message = encode_event(&Event { value, ..event })
                    .map_err(|_| "a value that cannot be decompressed")?;
                self.events
                    .add_shortened(&key, &message, omitted, pages, out);
                self.last_revision = event.revision.main;
            }
        }
        Ok(())
    }

    /// Appends the remaining pages, and returns the head that belongs before all of them. `is_purged` says that none
    /// of the events is one that the compaction removes.
    pub fn finish(mut self, is_purged: bool, out: &mut Vec<u8>) -> Head {
        let pages = &mut self.pages;
        // etcd takes its revision from the last record. `etcdutl snapshot restore --bump-revision`
        // raises the revision with such an empty record, too.
        if self.header.revision > self.last_revision {
            let key = encode_revision(Revision::first(self.header.revision));
            self.events.add(&key, b"", pages, out);
        }
        let mut auth = Bucket::default();
        let mut meta = Bucket::default();
        let is_enabled = [u8::from(self.auth.is_enabled)];
        auth.add(schema::AUTH_ENABLED, &is_enabled, pages, out);
        let auth_revision = self.auth.revision.to_be_bytes();
        auth.add(schema::AUTH_REVISION, &auth_revision, pages, out);
        // etcd removes the compacted events at its start if the compaction is only scheduled. But it ignores one
        // that is scheduled at 0, where nothing is to remove.
        if self.header.compacted >= 0 {
            let compacted = encode_revision(Revision::first(self.header.compacted));
            if is_purged || self.header.compacted == 0 {
                meta.add(schema::FINISHED_COMPACTION, &compacted, pages, out);
            }
            meta.add(schema::SCHEDULED_COMPACTION, &compacted, pages, out);
        }
        let mut alarms = Bucket::default();
        for key in &self.alarms {
            alarms.add(key, b"", pages, out);
        }
        let buckets = [
            (schema::ALARM, alarms),
            (schema::AUTH, auth),
            (schema::AUTH_ROLES, self.roles),
            (schema::AUTH_USERS, self.users),
            (schema::CLUSTER, Bucket::default()),
            (schema::KEY, self.events),
            (schema::LEASE, self.leases),
            (schema::MEMBERS, Bucket::default()),
            (schema::MEMBERS_REMOVED, Bucket::default()),
            (schema::META, meta),
        ];
        let roots = buckets.map(|(name, bucket)| (name, bucket.finish(pages, out)));
        let records = self.supplement.finish(pages, out);
        self.pages.finish(&roots, self.header, records, out)
    }
}

fn encode_revision(revision: Revision) -> Vec<u8> {
    let mut key = Vec::with_capacity(schema::REVISION_BYTES + 1);
    key.extend(revision.main.to_be_bytes());
    key.push(b'_');
    key.extend(i64::from(revision.sub).to_be_bytes());
    key
}

/// Returns the message `mvccpb.KeyValue`. `HashKV` covers these bytes, so they are exactly etcd's.
fn encode_event(event: &Event<'_>) -> Result<Vec<u8>, mvcc::Error> {
    let mut out = Vec::with_capacity(FIELD_BYTES + event.key.len() + event.value.len());
    pb::put_bytes(&mut out, 1, event.key);
    if !event.tombstone {
        pb::put_i64(&mut out, 2, event.create_revision);
        pb::put_i64(&mut out, 3, event.revision.main);
        pb::put_i64(&mut out, 4, event.version);
        if !event.value.is_empty() {
            pb::begin_message(&mut out, 5, event.value.len());
            event.value.decompress_into(event.key, &mut out)?;
        }
        pb::put_i64(&mut out, 6, event.lease);
    }
    Ok(out)
}

/// Converts the name of an alarm to the message `etcdserverpb.AlarmMember`; `None` if it is invalid.
fn encode_alarm(name: &[u8]) -> Option<Vec<u8>> {
    // The kinds NOSPACE and CORRUPT have the same numbers in both formats.
    let [kind @ (1 | 2), member @ ..] = name else {
        return None;
    };
    let mut out = Vec::new();
    pb::put_u64(&mut out, 1, u64::from_be_bytes(member.try_into().ok()?));
    pb::put_u64(&mut out, 2, (*kind).into());
    Some(out)
}

/// Converts a stored role to the message `authpb.Role`; `None` if it is invalid.
fn encode_role(name: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    pb::put_bytes(&mut out, 1, name);
    for permission in Role::decode(stored)?.permissions {
        permission.put(2, &mut out);
    }
    Some(out)
}

/// Converts a stored user to the message `authpb.User`; `None` if it is invalid.
fn encode_user(name: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
    let user = User::decode(stored)?;
    let mut out = Vec::new();
    pb::put_bytes(&mut out, 1, name);
    pb::put_bytes(&mut out, 2, &user.hash);
    for role in &user.roles {
        pb::put_element(&mut out, 3, role.as_bytes());
    }
    pb::put_message(&mut out, 4, |options| {
        pb::put_bool(options, 1, user.has_no_password);
    });
    Some(out)
}
