//! The small buckets of a file: its position in history and in the log, and its cluster.

use super::bolt::{Bolt, Entry};
use super::error::FileError;
use super::schema::{self, decode_numbers, decode_revision, decode_text, decode_u64};
use serde_json::Value;

/// The most that one of these buckets may contain, because all of it is kept in memory.
const BUCKET_BYTES_MAX: usize = 1 << 20;

/// A member of etcd's cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    /// The member's id.
    pub id: u64,
    /// The member's name; empty if it has never started.
    pub name: String,
    /// The URLs at which the other members reach it.
    pub peer_urls: Vec<String>,
    /// The URLs that it advertises to clients.
    pub client_urls: Vec<String>,
    /// Whether it has no vote.
    pub is_learner: bool,
}

/// What a file says about itself. It contains neither the cluster's id nor that of its own member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// The newest revision.
    pub revision: i64,
    /// The oldest readable revision; -1 if there was no compaction.
    pub compacted: i64,
    /// The index of the last log entry that the file includes.
    pub consistent_index: u64,
    /// The term of that entry; 0 in a file of etcd 3.4.
    pub term: u64,
    /// The members of the cluster.
    pub members: Vec<Member>,
    /// The ids of the members that were removed.
    pub removed_members: Vec<u64>,
    /// The lowest version among the members, such as `3.7.0`.
    pub cluster_version: Option<String>,
    /// The version of the buckets, which etcd records from 3.6 on.
    pub storage_version: Option<String>,
    /// The raised alarms: the member's id, and 1 for NOSPACE or 2 for CORRUPT.
    pub alarms: Vec<(u64, i32)>,
    /// The size of the database, without a SHA-256 and unused space at the end of the file.
    pub bytes: u64,
}

impl Summary {
    /// Returns whether the alarm CORRUPT is raised.
    pub fn is_corrupt(&self) -> bool {
        self.alarms.iter().any(|(_, kind)| *kind == 2)
    }

    pub(super) fn read(bolt: &Bolt) -> Result<Summary, FileError> {
        use schema::{
            ALARM, AUTH, AUTH_ROLES, AUTH_USERS, CLUSTER, KEY, LEASE, MEMBERS, MEMBERS_REMOVED,
            META,
        };
        // etcd creates these at its first start, so a missing one means damage, not an empty one.
        for required in [KEY, META, LEASE, AUTH, AUTH_ROLES, AUTH_USERS] {
            if !bolt.buckets().any(|name| name == required) {
                let name = required.escape_ascii();
                let what = format!("this bbolt file has no bucket \"{name}\"");
                return Err(FileError::damaged(0, what));
            }
        }
        let mut summary = Summary {
            revision: 1,
            compacted: -1,
            bytes: bolt.bytes(),
            ..Summary::default()
        };
        for bucket in [ALARM, CLUSTER, MEMBERS, MEMBERS_REMOVED, META] {
            let mut bytes = 0;
            bolt.each(bucket, &mut |entry: &Entry<'_>| {
                bytes += entry.key.len() + entry.value.len();
                let what = if bytes > BUCKET_BYTES_MAX {
                    "is larger than etcd makes it"
                } else if summary.add(bucket, entry).is_none() {
                    "has an invalid record"
                } else {
                    return Ok(());
                };
                let what = format!("the bucket \"{}\" {what}", bucket.escape_ascii());
                Err(FileError::damaged(entry.at, what))
            })?;
        }
        // A compaction may have removed the newest changes.
        summary.revision = summary.revision.max(summary.compacted);
        bolt.last_leaf(schema::KEY, &mut |entry| {
            let event = schema::decode_event(entry.key, entry.value);
            let event = event.map_err(|what| FileError::damaged(entry.at, what))?;
            summary.revision = summary.revision.max(event.revision.main);
            Ok(())
        })?;
        Ok(summary)
    }

    /// Takes over an entry of a bucket; `None` if it is invalid.
    fn add(&mut self, bucket: &[u8], entry: &Entry<'_>) -> Option<()> {
        let (key, value) = (entry.key, entry.value);
        match (bucket, key) {
            // Clients may not read below a compaction that has begun, even if its purge has not ended.
            (schema::META, schema::SCHEDULED_COMPACTION | schema::FINISHED_COMPACTION) => {
                self.compacted = self.compacted.max(decode_revision(value)?.main);
            }
            (schema::META, schema::CONSISTENT_INDEX) => self.consistent_index = decode_u64(value)?,
            (schema::META, schema::TERM) => self.term = decode_u64(value)?,
            (schema::META, schema::STORAGE_VERSION) => {
                self.storage_version = Some(decode_text(value)?);
            }
            (schema::CLUSTER, schema::CLUSTER_VERSION) => {
                self.cluster_version = Some(decode_text(value)?);
            }
            (schema::MEMBERS, _) => self.members.push(decode_member(key, value)?),
            (schema::MEMBERS_REMOVED, _) => self.removed_members.push(decode_id(key)?),
            (schema::ALARM, _) => {
                let [member, kind] = decode_numbers(key)?;
                self.alarms.push((member, kind as i32));
            }
            _ => {}
        }
        Some(())
    }
}

fn decode_id(key: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(key).ok()?, 16).ok()
}

fn decode_member(key: &[u8], value: &[u8]) -> Option<Member> {
    let json: Value = serde_json::from_slice(value).ok()?;
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let urls = |name: &str| {
        let list = json[name].as_array().into_iter().flatten();
        list.map(text).collect::<Option<Vec<String>>>()
    };
    Some(Member {
        id: decode_id(key)?,
        name: text(&json["name"]).unwrap_or_default(),
        peer_urls: urls("peerURLs")?,
        client_urls: urls("clientURLs")?,
        is_learner: json["isLearner"] == true,
    })
}
