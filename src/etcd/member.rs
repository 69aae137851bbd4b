//! Responses about the member: Maintenance, and gRPC's health service.

use super::ids::HistoryId;
use super::pb::{Fields, Malformed, put_bool, put_bytes, put_i64, put_message, put_u64};
use super::request::DecodeError;
use super::response::put_response;
use super::status::{Code, Status};
use quoin_protocol::api::{Alarm, AlarmKind, Header};

/// The etcd release whose API this server implements. Clients use it to find out which features
/// exist.
pub const ETCD_VERSION: &str = "3.7.3";

/// The release of etcd whose API all members serve, whatever their cluster version.
pub const CLUSTER_VERSION: &str = "3.7.0";

/// [`CLUSTER_VERSION`] without the patch number, as etcd writes it in metrics and for `Downgrade`.
pub const CLUSTER_MINOR_VERSION: &str = "3.7";

/// The size of the two meta pages, which even an empty store uses.
const EMPTY_STORE_BYTES: u64 = 8192;

/// The storage schema version that a cluster of release [`CLUSTER_VERSION`] reports.
pub const STORAGE_VERSION: &str = "3.7.0";

/// The error in the status of a member that waits for a snapshot.
const NEEDS_SNAPSHOT: &str =
    "the member needs a snapshot: the others no longer have the log entries that it is missing";

/// quoin's own field of `Status`. If a request sets it, the response has [`MemberStatus::history_id`] there.
pub const HISTORY_ID_FIELD: u32 = 1000;
/// Such a response has [`MemberStatus::parent`] in this field.
pub const PARENT_FIELD: u32 = 1001;

/// The state of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MemberStatus {
    /// The size of the store in bytes; at least `live_bytes`.
    pub total_bytes: u64,
    /// The bytes in use, to which the quota applies.
    pub live_bytes: u64,
    /// The number of bytes in use at which writes that add data are refused; negative means no
    /// limit.
    pub quota_bytes: i64,
    /// The leader's id; 0 if there is none.
    pub leader: u64,
    /// The index of the newest log entry known to be committed.
    pub commit_index: u64,
    /// The index of the last applied log entry.
    pub applied_index: u64,
    /// Whether a *no space* alarm is active.
    pub is_out_of_space: bool,
    /// Whether a *corrupt* alarm is active.
    pub is_corrupt: bool,
    /// Whether the other members no longer have the log entries that this one is missing.
    pub needs_snapshot: bool,
    /// Whether the member has no store until it has received a snapshot.
    pub has_no_store: bool,
    /// Whether the member has a store that must not serve, or not yet.
    pub is_detached: bool,
    /// Whether the member was added without a vote, and has not been promoted.
    pub is_learner: bool,
    /// The cluster version.
    pub cluster_version: u8,
    /// The id of the store's history, once the leader of a new cluster has chosen it.
    pub history_id: Option<HistoryId>,
    /// From where in an archive the store was restored, if it was.
    pub parent: Option<[u8; 24]>,
}

impl MemberStatus {
    /// Returns the size of the store as it is reported: at least [`Self::size_in_use`].
    pub fn size(&self) -> u64 {
        self.total_bytes.max(self.size_in_use())
    }

    /// Returns the size in use as it is reported. As in etcd, it is never 0: JSON would omit the
    /// field, and scripts divide by it.
    pub fn size_in_use(&self) -> u64 {
        self.live_bytes.max(EMPTY_STORE_BYTES)
    }
}

/// Responds to `Status`; alarms are formatted as etcd prints them.
pub fn encode_status(
    header: &Header,
    member_status: &MemberStatus,
    alarms: &[Alarm],
    out: &mut Vec<u8>,
) {
    put_response(out, Some(header), |out| {
        put_bytes(out, 2, ETCD_VERSION.as_bytes());
        put_u64(out, 3, member_status.size());
        put_u64(out, 4, member_status.leader);
        put_u64(out, 5, member_status.commit_index);
        put_u64(out, 6, header.raft_term);
        put_u64(out, 7, member_status.applied_index);
        // Operators take any error for a failure, and a learner that catches up has not failed.
        let is_expected = member_status.is_learner && member_status.needs_snapshot;
        if member_status.leader == 0 && !is_expected {
            put_bytes(out, 8, b"etcdserver: no leader");
        }
        if member_status.needs_snapshot && !is_expected {
            put_bytes(out, 8, NEEDS_SNAPSHOT.as_bytes());
        }
        for alarm in alarms {
            let kind = match alarm.kind {
                AlarmKind::NoSpace => "NOSPACE",
                AlarmKind::Corrupt => "CORRUPT",
            };
            let alarm = format!("memberID:{} alarm:{kind}", alarm.member_id);
            put_bytes(out, 8, alarm.as_bytes());
        }
        put_u64(out, 9, member_status.size_in_use());
        put_bool(out, 10, member_status.is_learner);
        put_bytes(out, 11, STORAGE_VERSION.as_bytes());
        // Negative numbers are encoded as 2^64 plus the number.
        put_u64(out, 12, member_status.quota_bytes as u64);
        put_message(out, 13, |_| {});
        put_u64(
            out,
            HISTORY_ID_FIELD,
            HistoryId::encode(member_status.history_id),
        );
        if let Some(parent) = &member_status.parent {
            put_bytes(out, PARENT_FIELD, parent);
        }
    });
}

/// The health of a service in `grpc.health.v1`. The only service is the server as a whole, whose
/// name is empty. As in etcd, its health does not depend on the leader: otherwise, probes would
/// restart the remaining members of a cluster that has lost its quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// The service accepts requests.
    Serving = 1,
    /// There is no such service.
    Unknown = 3,
}

impl Health {
    /// Returns the health of the service that a request names.
    pub fn of(request: &[u8]) -> Result<Health, Malformed> {
        let mut service = &b""[..];
        let mut fields = Fields::of(request);
        while let Some((number, value)) = fields.field()? {
            if number == 1 {
                value.set_string(&mut service)?;
            }
        }
        Ok(match service {
            b"" => Health::Serving,
            _ => Health::Unknown,
        })
    }

    /// Appends the response to `Check` and `Watch`.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_response(out, None, |out| put_i64(out, 1, self as i64));
    }
}

/// Responds to `grpc.health.v1.Health/Check`.
pub fn encode_health(request: &[u8], out: &mut Vec<u8>) -> Result<(), Status> {
    match Health::of(request).map_err(DecodeError::Malformed)? {
        Health::Unknown => Err(Status::new(Code::NotFound, "unknown service")),
        health => {
            health.encode(out);
            Ok(())
        }
    }
}

/// Responds to `grpc.health.v1.Health/List` with a map that has one entry, whose name is empty.
pub fn encode_health_list(out: &mut Vec<u8>) {
    put_response(out, None, |out| {
        put_message(out, 1, |out| {
            put_message(out, 1, |_| {});
            put_message(out, 2, |out| put_i64(out, 1, Health::Serving as i64));
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{SHORT_HEADER as HEADER, SHORT_HEADER_BYTES, written};

    #[test]
    fn health_is_told_of_the_whole_server_alone() {
        assert_eq!(written(|out| encode_health(&[], out).unwrap()), [8, 1]);
        let list = written(encode_health_list);
        assert_eq!(list, b"\x0a\x06\x0a\x00\x12\x02\x08\x01");
        assert_eq!(Health::of(b"\x0a\x01x"), Ok(Health::Unknown));
        let unknown = encode_health(b"\x0a\x01x", &mut Vec::new());
        assert_eq!(unknown, Err(Status::new(Code::NotFound, "unknown service")));
    }

    #[test]
    fn small_answers_are_what_etcd_writes() {
        let member_status = MemberStatus {
            total_bytes: 100 << 7,
            live_bytes: 80 << 7,
            leader: 2,
            commit_index: 10,
            applied_index: 9,
            ..MemberStatus::default()
        };
        let status = written(|out| encode_status(&HEADER, &member_status, &[], out));
        let expected = [
            SHORT_HEADER_BYTES,
            b"\x12\x053.7.3\x18\x80\x64\x20\x02\x28\x0a\x30\x04\x38\x09",
            b"\x48\x80\x50\x5a\x053.7.0\x6a\x00",
        ];
        assert_eq!(status, expected.concat());
        let alarm = Alarm {
            kind: AlarmKind::Corrupt,
            member_id: 7,
        };
        let status = written(|out| encode_status(&HEADER, &member_status, &[alarm], out));
        let text = b"\x42\x18memberID:7 alarm:CORRUPT";
        assert!(status.windows(text.len()).any(|part| part == text));
    }
}
