//! Prints the state of endpoints, and alarms.

use super::{Message, Printable, Printer, Table, Value, response_message, text_list};
use crate::go_text::quote;
use quoin_client::ClientResponse;
use quoin_protocol::api::{Alarm, AlarmKind, Header};
use std::io;

/// The result of `endpoint health` for one endpoint.
#[derive(Debug)]
pub struct EndpointHealth {
    pub endpoint: String,
    pub took: String,
    /// Why it is not healthy; empty if it is.
    pub error: String,
}

impl Printable for Vec<EndpointHealth> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        for EndpointHealth {
            endpoint,
            took,
            error,
        } in self
        {
            if error.is_empty() {
                to.line(format_args!(
                    "{endpoint} is healthy: successfully committed proposal: took = {took}"
                ))?
            } else {
                eprintln!("{endpoint} is unhealthy: failed to commit proposal: {error}");
            }
        }
        Ok(())
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        for health in self {
            to.field("Endpoint", quote(health.endpoint.as_bytes()))?;
            to.field("Health", health.error.is_empty())?;
            to.field("Took", &health.took)?;
            to.field("Error", &health.error)?;
            to.line("")?;
        }
        Ok(())
    }

    fn json(&self, _hex: bool) -> Value {
        let health = |health: &EndpointHealth| {
            let message = Message::default()
                .json_field("endpoint", Value::Text(health.endpoint.clone()))
                .json_field("health", Value::Bool(health.error.is_empty()))
                .json_field("took", Value::Text(health.took.clone()))
                .field(0, "error", Value::Text(health.error.clone()));
            Value::Message(message)
        };
        Value::List(self.iter().map(health).collect())
    }

    fn table(&self) -> Option<Table> {
        let row = |health: &EndpointHealth| {
            let is_healthy = health.error.is_empty().to_string();
            vec![
                health.endpoint.clone(),
                is_healthy,
                health.took.clone(),
                health.error.clone(),
            ]
        };
        Some(Table {
            header: ["endpoint", "health", "took", "error"]
                .map(str::to_owned)
                .to_vec(),
            rows: self.iter().map(row).collect(),
        })
    }
}

/// The status of one member.
#[derive(Debug, Default)]
pub struct EndpointStatus {
    pub endpoint: String,
    pub header: Header,
    pub version: String,
    pub storage_version: String,
    pub db_size: i64,
    pub db_size_in_use: i64,
    pub db_size_quota: i64,
    pub leader: u64,
    pub raft_index: u64,
    pub raft_term: u64,
    pub raft_applied_index: u64,
    pub errors: Vec<String>,
    pub is_learner: bool,
    pub downgrade_target: String,
    pub downgrade_enabled: bool,
    /// The disk space, if the user has asked for it.
    pub disk: Option<EndpointDisk>,
}

/// The disk space of one member; `None` for a figure that it does not report.
#[derive(Debug)]
pub struct EndpointDisk {
    pub tree_bytes: Option<u64>,
    pub usage_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
    pub log_free_bytes: Option<u64>,
}

/// The names of [`EndpointStatus::disk_figures`] in each format.
const DISK_COLUMNS: [&str; 4] = ["tree file", "disk usage", "disk free", "log disk free"];
const DISK_FIELDS: [&str; 4] = ["TreeFile", "DiskUsage", "DiskFree", "LogDiskFree"];
const DISK_JSON_FIELDS: [&str; 4] = ["treeFile", "diskUsage", "diskFree", "logDiskFree"];

const STATUS_COLUMNS: [&str; 16] = [
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
];

impl EndpointStatus {
    fn disk_figures(&self) -> impl Iterator<Item = Option<u64>> {
        self.disk.iter().flat_map(|disk| {
            [
                disk.tree_bytes,
                disk.usage_bytes,
                disk.free_bytes,
                disk.log_free_bytes,
            ]
        })
    }

    fn row(&self) -> Vec<String> {
        let in_use = self.db_size_in_use * 100 / self.db_size.max(1);
        let mut row = vec![
            self.endpoint.clone(),
            format!("{:x}", self.header.member_id),
            self.version.clone(),
            self.storage_version.clone(),
            format_bytes(self.db_size as u64),
            format_bytes(self.db_size_in_use as u64),
            format!("{}%", 100 - in_use),
            format_bytes(self.db_size_quota as u64),
            (self.leader == self.header.member_id).to_string(),
            self.is_learner.to_string(),
            self.raft_term.to_string(),
            self.raft_index.to_string(),
            self.raft_applied_index.to_string(),
            self.errors.join(", "),
            self.downgrade_target.clone(),
            self.downgrade_enabled.to_string(),
        ];
        let cell = |bytes: Option<u64>| bytes.map_or("unknown".to_owned(), format_bytes);
        row.extend(self.disk_figures().map(cell));
        row
    }

    fn message(&self) -> Value {
        let downgrade = Message::default()
            .field(1, "enabled", Value::Bool(self.downgrade_enabled))
            .field(
                2,
                "targetVersion",
                Value::Text(self.downgrade_target.clone()),
            );
        let mut status = response_message(&self.header)
            .field(2, "version", Value::Text(self.version.clone()))
            .field(3, "dbSize", Value::Int(self.db_size))
            .field(4, "leader", Value::Uint(self.leader))
            .field(5, "raftIndex", Value::Uint(self.raft_index))
            .field(6, "raftTerm", Value::Uint(self.raft_term))
            .field(7, "raftAppliedIndex", Value::Uint(self.raft_applied_index))
            .field(8, "errors", text_list(&self.errors))
            .field(9, "dbSizeInUse", Value::Int(self.db_size_in_use))
            .field(10, "isLearner", Value::Bool(self.is_learner))
            .field(
                11,
                "storageVersion",
                Value::Text(self.storage_version.clone()),
            )
            .field(12, "dbSizeQuota", Value::Int(self.db_size_quota))
            .field(13, "downgradeInfo", Value::Message(downgrade));
        for (bytes, name) in self.disk_figures().zip(DISK_JSON_FIELDS) {
            status = status.json_field(name, bytes.map_or(Value::Null, Value::Uint));
        }
        endpoint_message(&self.endpoint, "Status", status)
    }
}

fn endpoint_message(endpoint: &str, name: &'static str, response: Message) -> Value {
    let message = Message::default()
        .json_field("Endpoint", Value::Text(endpoint.to_owned()))
        .json_field(name, Value::Message(response));
    Value::Message(message)
}

impl Printable for Vec<EndpointStatus> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.iter()
            .try_for_each(|status| to.line(status.row().join(", ")))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        for status in self {
            to.header_fields(&status.header)?;
            to.field("Version", quote(status.version.as_bytes()))?;
            to.field("StorageVersion", quote(status.storage_version.as_bytes()))?;
            to.field("DBSize", status.db_size)?;
            to.field("DBSizeInUse", status.db_size_in_use)?;
            to.field("DBSizeQuota", status.db_size_quota)?;
            to.field("Leader", status.leader)?;
            to.field("IsLearner", status.is_learner)?;
            to.field("RaftIndex", status.raft_index)?;
            to.field("RaftAppliedIndex", status.raft_applied_index)?;
            to.field("Errors", format_args!("[{}]", status.errors.join(" ")))?;
            to.field("Endpoint", quote(status.endpoint.as_bytes()))?;
            to.field(
                "DowngradeTargetVersion",
                quote(status.downgrade_target.as_bytes()),
            )?;
            to.field("DowngradeEnabled", status.downgrade_enabled)?;
            for (bytes, name) in status.disk_figures().zip(DISK_FIELDS) {
                to.field(
                    name,
                    bytes.map_or("unknown".to_owned(), |bytes| bytes.to_string()),
                )?;
            }
            to.line("")?;
        }
        Ok(())
    }

    fn json(&self, _hex: bool) -> Value {
        Value::List(self.iter().map(EndpointStatus::message).collect())
    }

    fn table(&self) -> Option<Table> {
        let mut header = STATUS_COLUMNS.map(str::to_owned).to_vec();
        if self.iter().any(|status| status.disk.is_some()) {
            header.extend(DISK_COLUMNS.map(str::to_owned));
        }
        Some(Table {
            header,
            rows: self.iter().map(EndpointStatus::row).collect(),
        })
    }
}

/// The hash of one member's history.
#[derive(Debug, Default)]
pub struct EndpointHash {
    pub endpoint: String,
    pub header: Header,
    pub hash: u32,
    pub compact_revision: i64,
    pub hash_revision: i64,
}

impl EndpointHash {
    fn row(&self) -> Vec<String> {
        vec![
            self.endpoint.clone(),
            self.hash.to_string(),
            self.hash_revision.to_string(),
        ]
    }
}

impl Printable for Vec<EndpointHash> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.iter()
            .try_for_each(|hash| to.line(hash.row().join(", ")))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        for hash in self {
            to.header_fields(&hash.header)?;
            to.field("Endpoint", quote(hash.endpoint.as_bytes()))?;
            to.field("Hash", hash.hash)?;
            to.field("HashRevision", hash.hash_revision)?;
            to.line("")?;
        }
        Ok(())
    }

    fn json(&self, _hex: bool) -> Value {
        let message = |hash: &EndpointHash| {
            let response = response_message(&hash.header)
                .field(2, "hash", Value::Uint(hash.hash.into()))
                .field(3, "compact_revision", Value::Int(hash.compact_revision))
                .field(4, "hash_revision", Value::Int(hash.hash_revision));
            endpoint_message(&hash.endpoint, "HashKV", response)
        };
        Value::List(self.iter().map(message).collect())
    }

    fn table(&self) -> Option<Table> {
        Some(Table {
            header: ["endpoint", "hash", "hash_revision"]
                .map(str::to_owned)
                .to_vec(),
            rows: self.iter().map(EndpointHash::row).collect(),
        })
    }
}

/// Returns the number of an alarm's kind in etcd's `.proto` files, and its name.
pub fn alarm_kind(kind: AlarmKind) -> (i64, &'static str) {
    match kind {
        AlarmKind::NoSpace => (1, "NOSPACE"),
        AlarmKind::Corrupt => (2, "CORRUPT"),
    }
}

fn alarms_message(response: &ClientResponse<Vec<Alarm>>) -> Message {
    let alarm = |alarm: &Alarm| {
        let message = Message::default()
            .field(1, "memberID", Value::Uint(alarm.member_id))
            .field(2, "alarm", Value::Int(alarm_kind(alarm.kind).0));
        Value::Message(message)
    };
    let alarms = response.body.iter().map(alarm).collect();
    response_message(&response.header).field(2, "alarms", Value::List(alarms))
}

impl Printable for ClientResponse<Vec<Alarm>> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.body.iter().try_for_each(|alarm| {
            let (_, name) = alarm_kind(alarm.kind);
            to.line(format_args!("memberID:{} alarm:{name}", alarm.member_id))
        })
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.header_fields(&self.header)?;
        for alarm in &self.body {
            to.id_field("MemberID", alarm.member_id)?;
            to.field("AlarmType", alarm_kind(alarm.kind).1)?;
            to.line("")?;
        }
        Ok(())
    }

    fn json(&self, _hex: bool) -> Value {
        Value::Message(alarms_message(self))
    }

    fn protobuf(&self) -> Option<Message> {
        Some(alarms_message(self))
    }
}

/// Writes a size in decimal units, with two digits.
pub fn format_bytes(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let power = bytes.ilog10() / 3;
    let scaled = bytes as f64 / 1000f64.powi(power as i32);
    let rounded = (scaled * 10.0 + 0.5).floor() / 10.0;
    let unit = UNITS[power as usize];
    if rounded < 10.0 {
        format!("{rounded:.1} {unit}")
    } else {
        format!("{rounded:.0} {unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::format_bytes;

    #[test]
    fn sizes_have_two_digits() {
        for (bytes, text) in [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (20_480, "20 kB"),
            (1_550_000, "1.6 MB"),
            (68_719_476_736, "69 GB"),
            (u64::MAX, "18 EB"),
        ] {
            assert_eq!(format_bytes(bytes), text);
        }
    }
}
