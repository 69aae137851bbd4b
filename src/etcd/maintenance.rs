//! Responds to calls that depend only on the state of the member.

use super::cluster::{Member, encode_members};
use super::member::{self, CLUSTER_MINOR_VERSION, CLUSTER_VERSION, MemberStatus, STORAGE_VERSION};
use super::method::Method;
use super::pb::{self, Fields, put_bytes, put_u64};
use super::request::{DecodeError, numbers};
use super::response::put_response;
use super::status::{Code, Status};
use quoin_protocol::api::{Alarm, Header};

/// The state of this member from which calls are answered.
#[derive(Debug, Clone, Copy)]
pub struct MemberContext<'a> {
    /// The header of the response.
    pub header: Header,
    /// All members of the cluster; only `MemberList` needs them.
    pub members: &'a [Member],
    /// The member's state.
    pub status: &'a MemberStatus,
    /// The raised alarms; only `Status` needs them.
    pub alarms: &'a [Alarm],
}

/// Appends the response to a call that concerns only the member and its cluster.
pub fn respond(
    method: Method,
    message: &[u8],
    context: &MemberContext<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Status> {
    // Most of these requests have no fields, but they must still be valid messages.
    pb::check(message).map_err(DecodeError::Malformed)?;
    let header = &context.header;
    match method {
        Method::Downgrade => return encode_downgrade(message, header, out),
        Method::HealthCheck => return member::encode_health(message, out),
        Method::MemberList => encode_members(header, None, context.members, out),
        Method::Status => {
            let mut status = *context.status;
            if pb::numbers_of(message, [member::HISTORY_ID_FIELD]) != Ok([1]) {
                status.history_id = None;
                status.parent = None;
            }
            member::encode_status(header, &status, context.alarms, out);
        }
        Method::Defragment => put_response(out, None, |_| {}),
        // These calls only ask whether their user may take profiles, or keep a history.
        Method::ProfileAccess | Method::RecoveryAccess => put_response(out, Some(header), |_| {}),
        Method::HealthList => member::encode_health_list(out),
        // The message is the page, which only the runtime can write.
        Method::MetricsPage | Method::PrefixesPage => {
            put_response(out, Some(header), |out| out.extend_from_slice(message));
        }
        other => {
            let (service, name) = other.name();
            return Err(Status::new(
                Code::Unimplemented,
                format!("this version of quoin does not serve {service}/{name}"),
            ));
        }
    }
    Ok(())
}

/// Decodes `MoveLeader`; returns the id of the next leader.
pub fn decode_move_leader(message: &[u8]) -> Result<u64, DecodeError> {
    let [target] = numbers(message).map_err(DecodeError::Malformed)?;
    Ok(target as u64)
}

/// Decodes `MemberList`; returns whether the list must be linearizable.
pub fn decode_member_list(message: &[u8]) -> Result<bool, DecodeError> {
    let [is_linearizable] = numbers(message).map_err(DecodeError::Malformed)?;
    Ok(is_linearizable != 0)
}

/// The field by which the runtime marks a request for a snapshot. It has the highest possible number,
/// which etcd will not use.
const USER_AGENT_MARK: u32 = (1 << 29) - 1;

/// Returns the request `Snapshot` of a gRPC call that has the header `user-agent`. The mark is part
/// of the message, because the front keeps nothing else of a call that has to wait.
pub fn mark_user_agent(message: &[u8]) -> Vec<u8> {
    let mut marked = Vec::new();
    pb::put_bool(&mut marked, USER_AGENT_MARK, true);
    marked.extend_from_slice(message);
    marked
}

/// The field by which quoinctl says that it accepts values as they are stored. Other servers ignore it.
const AS_STORED_MARK: u32 = USER_AGENT_MARK - 1;

/// The field by which quoinctl says that it accepts values as they are stored, without padding. Releases
/// before 0.11.0 ignore it.
const UNPADDED_MARK: u32 = USER_AGENT_MARK - 2;

/// Returns the request `Snapshot` of a client that accepts values as they are stored, with their padding.
/// Requests can be concatenated, so a client can accept both forms.
pub fn encode_snapshot_as_stored() -> Vec<u8> {
    let mut request = Vec::new();
    pb::put_bool(&mut request, AS_STORED_MARK, true);
    request
}

/// Like [`encode_snapshot_as_stored`], without the padding.
pub fn encode_snapshot_unpadded() -> Vec<u8> {
    let mut request = Vec::new();
    pb::put_bool(&mut request, UNPADDED_MARK, true);
    request
}

/// Who asks for a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotClient {
    /// See [`mark_user_agent`].
    WithUserAgent,
    /// See [`encode_snapshot_as_stored`].
    AcceptingStored,
    /// The request has neither of these marks.
    Other,
}

/// The field by which a client accepts a snapshot that may lack acknowledged writes.
pub const ALLOW_STALE_FIELD: u32 = 100;

/// A request for a snapshot.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotRequest {
    /// Who asks for it.
    pub asker: SnapshotClient,
    /// See [`encode_snapshot_unpadded`].
    pub accepts_unpadded: bool,
    /// See [`ALLOW_STALE_FIELD`].
    pub allows_stale: bool,
}

/// Decodes `Snapshot`.
pub fn decode_snapshot(message: &[u8]) -> Result<SnapshotRequest, pb::Malformed> {
    let fields = [
        USER_AGENT_MARK,
        AS_STORED_MARK,
        UNPADDED_MARK,
        ALLOW_STALE_FIELD,
    ];
    let [has_agent, as_stored, unpadded, allows_stale] =
        pb::numbers_of(message, fields)?.map(|it| it != 0);
    let asker = match (has_agent, as_stored) {
        (true, _) => SnapshotClient::WithUserAgent,
        (false, true) => SnapshotClient::AcceptingStored,
        (false, false) => SnapshotClient::Other,
    };
    Ok(SnapshotRequest {
        asker,
        accepts_unpadded: unpadded && !has_agent,
        allows_stale,
    })
}

/// Responds to `MoveLeader`.
pub fn encode_leader_moved(out: &mut Vec<u8>) {
    put_response(out, None, |_| {});
}

/// Responds to `Downgrade` as etcd does, but never allows a downgrade, because no release of etcd
/// can read this server's data.
pub fn encode_downgrade(message: &[u8], header: &Header, out: &mut Vec<u8>) -> Result<(), Status> {
    let mut action = 0;
    let mut version = &b""[..];
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field().map_err(DecodeError::Malformed)? {
        match number {
            1 => value.set_enum(&mut action),
            2 => value
                .set_string(&mut version)
                .map_err(DecodeError::Malformed)?,
            _ => {}
        }
    }
    match action {
        0 | 1 => check_downgrade_target(version)?,
        2 => {}
        _ => return Err(Status::new(Code::Unknown, "etcdserver: unknown method")),
    }
    if action == 1 {
        return Err(Status::new(
            Code::Unimplemented,
            "no earlier release of etcd can take over the data of quoin: restore a backup of etcd, or copy the keys",
        ));
    }
    put_response(out, Some(header), |out| {
        put_bytes(out, 2, CLUSTER_MINOR_VERSION.as_bytes());
    });
    Ok(())
}

/// Checks the target version as etcd does: only the previous minor release is valid.
fn check_downgrade_target(version: &[u8]) -> Result<(), Status> {
    let invalid = |text: &'static str| Status::new(Code::InvalidArgument, text);
    let text = std::str::from_utf8(version).unwrap_or("");
    let target = parse_version(text).or_else(|| parse_version(&format!("{text}.0")));
    let target = target.ok_or(invalid("etcdserver: wrong downgrade target version format"))?;
    let here = parse_version(CLUSTER_VERSION).unwrap_or_default();
    if target == (here.0, here.1 - 1) {
        Ok(())
    } else {
        Err(invalid("etcdserver: invalid downgrade target version"))
    }
}

/// Parses the major and minor number of a version `major.minor.patch[-pre][+meta]`.
fn parse_version(text: &str) -> Option<(i64, i64)> {
    let (rest, meta) = text.split_once('+').unwrap_or((text, ""));
    let (numbers, pre) = rest.split_once('-').unwrap_or((rest, ""));
    let identifiers = |text: &str| {
        let fine = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'~');
        let part = |part: &str| !part.is_empty() && part.bytes().all(fine);
        text.is_empty() || text.split('.').all(part)
    };
    let mut parts = numbers.splitn(3, '.').map(|part| part.parse::<i64>().ok());
    let major = parts.next()??;
    let minor = parts.next()??;
    parts.next()??;
    (identifiers(meta) && identifiers(pre)).then_some((major, minor))
}

/// Appends a message of a snapshot stream: a blob, and the number of blob bytes that follow it, not
/// counting the checksum.
pub fn encode_snapshot_part(remaining: u64, blob: &[u8], out: &mut Vec<u8>) {
    put_response(out, None, |out| {
        put_u64(out, 2, remaining);
        put_bytes(out, 3, blob);
        put_bytes(out, 4, STORAGE_VERSION.as_bytes());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn downgrade(action: u8, version: &str) -> Result<Vec<u8>, (Code, String)> {
        let mut message = vec![8, action, 0x12, version.len() as u8];
        message.extend_from_slice(version.as_bytes());
        let mut out = Vec::new();
        match encode_downgrade(&message, &Header::default(), &mut out) {
            Ok(()) => Ok(out),
            Err(status) => Err((status.code, status.message.into_owned())),
        }
    }

    #[test]
    fn versions_are_judged_as_etcd_judges_them() {
        let fine = b"\0\0\0\0\x07\x0a\0\x12\x033.7";
        for version in ["3.6", "3.6.0", "3.6.9", "3.6.0-rc.0", "3.6.1+x"] {
            assert_eq!(downgrade(0, version), Ok(fine.to_vec()), "{version}");
        }
        let malformed = "etcdserver: wrong downgrade target version format";
        for version in ["", "x", "3", "v3.6", "3.6.0-", "3.6.0-a..b", "3.6.x"] {
            let refused = downgrade(0, version);
            if version == "3.6.0-" {
                // As in etcd, the part after the dash may be empty.
                assert!(refused.is_ok());
                continue;
            }
            let expected = Err((Code::InvalidArgument, malformed.to_owned()));
            assert_eq!(refused, expected, "{version}");
        }
        let invalid = "etcdserver: invalid downgrade target version";
        for version in ["3.5.0", "3.7.0", "3.8", "4.6.0"] {
            for action in [0, 1] {
                let expected = Err((Code::InvalidArgument, invalid.to_owned()));
                assert_eq!(downgrade(action, version), expected, "{version}");
            }
        }
        assert_eq!(downgrade(2, "x"), Ok(fine.to_vec()));
        assert_eq!(downgrade(1, "3.6").unwrap_err().0, Code::Unimplemented);
        let unknown = (Code::Unknown, "etcdserver: unknown method".to_owned());
        assert_eq!(downgrade(7, "3.6"), Err(unknown));
    }

    #[test]
    fn a_part_of_a_snapshot_has_no_header() {
        let mut out = Vec::new();
        encode_snapshot_part(300, b"blob", &mut out);
        assert_eq!(out[5..], *b"\x10\xac\x02\x1a\x04blob\x22\x053.7.0");
    }
}
