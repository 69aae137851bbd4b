//! The status and the hash of a snapshot, as etcdutl prints them.

use super::endpoints::format_bytes;
use super::message::{Message, Value};
use super::table::Table;
use super::{Printable, Printer};
use std::io;

/// What a snapshot contains.
#[derive(Debug)]
pub struct SnapshotStatus {
    /// A checksum of the history, the leases and the alarms.
    pub hash: u32,
    pub revision: i64,
    /// The keys that exist at that revision.
    pub keys: u64,
    pub bytes: u64,
    /// The version of etcd's storage; empty for a snapshot of etcd 3.4 or 3.5.
    pub version: String,
}

impl SnapshotStatus {
    fn row(&self) -> Vec<String> {
        vec![
            format!("{:x}", self.hash),
            self.revision.to_string(),
            self.keys.to_string(),
            format_bytes(self.bytes),
            self.version.clone(),
        ]
    }
}

impl Printable for SnapshotStatus {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line(self.row().join(", "))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.field("Hash", self.hash)?;
        to.field("Revision", self.revision)?;
        to.field("Keys", self.keys)?;
        to.field("Size", self.bytes)?;
        to.field("Version", &self.version)
    }

    fn json(&self, _hex: bool) -> Value {
        let message = Message::default()
            .json_field("hash", Value::Uint(self.hash.into()))
            .json_field("revision", Value::Int(self.revision))
            .json_field("totalKey", Value::Uint(self.keys))
            .json_field("totalSize", Value::Uint(self.bytes))
            .json_field("version", Value::Text(self.version.clone()));
        Value::Message(message)
    }

    fn table(&self) -> Option<Table> {
        let header = ["hash", "revision", "total keys", "total size", "version"];
        Some(Table {
            header: header.map(str::to_owned).to_vec(),
            rows: vec![self.row()],
        })
    }
}

/// The hash of the history in a file, which a server with that data reports for `HashKV`.
#[derive(Debug)]
pub struct FileHash {
    pub hash: u32,
    /// The last revision that the hash covers.
    pub revision: i64,
    /// -1 if there was no compaction.
    pub compacted: i64,
}

impl FileHash {
    fn row(&self) -> Vec<String> {
        let numbers = [self.hash.into(), self.revision, self.compacted];
        numbers.iter().map(i64::to_string).collect()
    }
}

impl Printable for FileHash {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line(self.row().join(", "))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.field("Hash", self.hash)?;
        to.field("Hash revision", self.revision)?;
        to.field("Compact revision", self.compacted)
    }

    fn json(&self, _hex: bool) -> Value {
        let message = Message::default()
            .json_field("hash", Value::Uint(self.hash.into()))
            .json_field("hashRevision", Value::Int(self.revision))
            .json_field("compactRevision", Value::Int(self.compacted));
        Value::Message(message)
    }

    fn table(&self) -> Option<Table> {
        let header = ["hash", "hash revision", "compact revision"];
        Some(Table {
            header: header.map(str::to_owned).to_vec(),
            rows: vec![self.row()],
        })
    }
}
