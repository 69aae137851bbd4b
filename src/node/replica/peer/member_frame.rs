//! The frames that follow the hello, and requests to change the members.
//! Their bodies are protobuf messages.

use super::report::Report;
use super::server_status::ServerStatus;
use crate::cluster::context::CallId;
use crate::peer::message::PeerBody;
use quoin_etcd::Member;
use quoin_etcd::cluster::{
    MemberRefusal, MemberRequest, WantMode, WantedMembers, check_urls, text,
};
use quoin_etcd::ids::{DirectoryId, MemberId};
use quoin_etcd::pb::{Fields, put_element, put_u64};
use quoin_state::command::Incarnation;
use std::num::NonZeroU64;

pub(super) const WELCOME: u8 = 11;
pub(super) const PURPOSE: u8 = 12;
pub(super) const MEMBERS: u8 = 13;
pub(super) const SNAPSHOT_ANSWER: u8 = 14;
pub(super) const MEMBER_CALL: u8 = 15;
pub(super) const MEMBER_CALL_REFUSED: u8 = 16;
pub(super) const REPORT: u8 = 17;
pub(super) const STATUS: u8 = 20;

/// The longest body of these frames.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The number of the repeated field with texts or members; the fields before it are numbers.
const LIST: u32 = 7;

/// One of the two connections on which a member sends to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// For entries, and everything else that may be long or must stay in order with them.
    Data = 0,
    /// For heartbeats, votes and the confirmation of reads, which must not wait for entries.
    Urgent = 1,
}

impl Lane {
    /// Both lanes, in the order of their numbers.
    pub const ALL: [Lane; 2] = [Lane::Data, Lane::Urgent];

    /// Returns the lane of a message.
    pub fn of(body: &PeerBody) -> Lane {
        match body {
            PeerBody::Raft(message) if message.is_urgent() => Lane::Urgent,
            _ => Lane::Data,
        }
    }
}

/// Why a member has opened a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To send messages.
    Send(Lane),
    /// To receive messages, because the other member does not connect by itself.
    Receive(Lane),
    /// To receive a snapshot that contains at least the entry with this index.
    Snapshot(u64),
    /// To receive the other member's report. If the flag is set, the own report comes first.
    Report(bool),
}

/// What the member that accepts a connection says after its hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Welcome {
    /// Its own data directory.
    pub directory: Option<DirectoryId>,
    /// Its leader, if it has one.
    pub leader: Option<MemberId>,
    /// Whether the member that connects was removed from the cluster.
    pub is_removed: bool,
    /// Its interval between receipts in nanoseconds.
    pub receipt_interval_ns: NonZeroU64,
}

/// What the member that has opened a connection says after the welcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// Why it has opened the connection.
    pub purpose: Purpose,
    /// Its peer URLs: the other member may not know it yet.
    pub urls: Vec<String>,
    /// As in [`Welcome`].
    pub receipt_interval_ns: NonZeroU64,
}

/// A frame between the hellos and the messages of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Opening {
    /// From the member that accepts the connection.
    Welcome(Welcome),
    /// From the member that has opened it.
    Purpose(Statement),
    /// The response to a server that is about to join.
    Members(Vec<Member>),
    /// The size of the snapshot that follows, or why there is none.
    SnapshotAnswer(Result<SnapshotSize, String>),
    /// The state of the sender.
    Report(Box<Report>),
    /// What the sender has and needs; it follows [`Opening::Members`], in each direction.
    ServerStatus(Box<ServerStatus>),
}

/// The size of a snapshot that a member sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotSize {
    /// The length of the stream, before its compression.
    pub stream_bytes: u64,
    /// The space that the sender's tree file takes, if that is known.
    pub file_bytes: Option<NonZeroU64>,
}

impl SnapshotSize {
    /// Returns about how much space the receiver needs.
    pub fn space(&self) -> u64 {
        self.stream_bytes
            .min(self.file_bytes.map_or(u64::MAX, NonZeroU64::get))
    }
}

/// Appends a body: numbers from field 1 on, and a list.
fn put_body<B: AsRef<[u8]>>(out: &mut Vec<u8>, numbers: &[u64], list: &[B]) {
    for (field, number) in (1..LIST).zip(numbers) {
        put_u64(out, field, *number);
    }
    for element in list {
        put_element(out, LIST, element.as_ref());
    }
}

/// Decodes a body; `read` decodes an element of its list. Later releases may add fields.
fn read_body<T>(
    body: &[u8],
    read: impl Fn(quoin_etcd::pb::Value<'_>) -> Option<T>,
) -> Option<([u64; LIST as usize - 1], Vec<T>)> {
    let mut numbers = [0; LIST as usize - 1];
    let mut list = Vec::new();
    let mut fields = Fields::of(body);
    while let Some((field, value)) = fields.field().ok()? {
        match numbers.get_mut(field as usize - 1) {
            Some(number) => *number = value.number()?,
            None if field == LIST && list.len() < 1024 => list.push(read(value)?),
            None => {}
        }
    }
    (body.len() <= BODY_BYTES_MAX).then_some((numbers, list))
}

fn read_texts(body: &[u8]) -> Option<([u64; LIST as usize - 1], Vec<String>)> {
    read_body(body, |value| text(value).ok())
}

fn read_members(body: &[u8]) -> Option<([u64; LIST as usize - 1], Vec<Member>)> {
    read_body(body, |value| Member::decode(value.bytes()?).ok())
}

const NO_LIST: &[&[u8]] = &[];

impl Opening {
    /// Appends the body; returns the kind of the frame.
    pub(super) fn encode_body(&self, out: &mut Vec<u8>) -> u8 {
        match self {
            Opening::Welcome(welcome) => {
                let numbers = [
                    DirectoryId::encode(welcome.directory).into(),
                    MemberId::encode(welcome.leader),
                    welcome.is_removed.into(),
                    welcome.receipt_interval_ns.get(),
                ];
                put_body(out, &numbers, NO_LIST);
                WELCOME
            }
            Opening::Purpose(statement) => {
                let [purpose, argument] = match statement.purpose {
                    Purpose::Send(lane) => [1, lane as u64],
                    Purpose::Receive(lane) => [2, lane as u64],
                    Purpose::Snapshot(index) => [3, index],
                    Purpose::Report(sends_own) => [4, sends_own.into()],
                };
                let interval_ns = statement.receipt_interval_ns.get();
                put_body(out, &[purpose, argument, interval_ns], &statement.urls);
                PURPOSE
            }
            Opening::Members(members) => {
                put_body(
                    out,
                    &[],
                    &members.iter().map(Member::encode).collect::<Vec<_>>(),
                );
                MEMBERS
            }
            Opening::SnapshotAnswer(answer) => {
                match answer {
                    Ok(size) => {
                        let file_bytes = size.file_bytes.map_or(0, NonZeroU64::get);
                        put_body(out, &[size.stream_bytes, file_bytes], NO_LIST);
                    }
                    Err(why) => put_body(out, &[], &[why]),
                }
                SNAPSHOT_ANSWER
            }
            Opening::Report(report) => {
                report.encode(out);
                REPORT
            }
            Opening::ServerStatus(status) => {
                status.encode(out);
                STATUS
            }
        }
    }

    pub(super) fn decode(kind: u8, body: &[u8]) -> Option<Opening> {
        if kind == REPORT {
            return Some(Opening::Report(Box::new(Report::decode(body)?)));
        }
        if kind == STATUS {
            return Some(Opening::ServerStatus(Box::new(ServerStatus::decode(body)?)));
        }
        if kind == MEMBERS {
            let (_, members) = read_members(body)?;
            return Some(Opening::Members(members));
        }
        let ([first, second, third, fourth, ..], mut texts) = read_texts(body)?;
        Some(match kind {
            WELCOME => Opening::Welcome(Welcome {
                directory: DirectoryId::decode(u32::try_from(first).ok()?),
                leader: MemberId::decode(second),
                is_removed: third != 0,
                receipt_interval_ns: NonZeroU64::new(fourth)?,
            }),
            PURPOSE => Opening::Purpose(Statement {
                purpose: decode_purpose(first, second)?,
                urls: texts,
                receipt_interval_ns: NonZeroU64::new(third)?,
            }),
            SNAPSHOT_ANSWER => {
                let size = SnapshotSize {
                    stream_bytes: first,
                    file_bytes: NonZeroU64::new(second),
                };
                Opening::SnapshotAnswer(texts.pop().map_or(Ok(size), Err))
            }
            _ => return None,
        })
    }
}

fn decode_purpose(purpose: u64, argument: u64) -> Option<Purpose> {
    let lane = Lane::ALL.into_iter().find(|lane| *lane as u64 == argument);
    match purpose {
        1 => lane.map(Purpose::Send),
        2 => lane.map(Purpose::Receive),
        3 => Some(Purpose::Snapshot(argument)),
        4 => Some(Purpose::Report(argument != 0)),
        _ => None,
    }
}

/// The numbers of the requests in a member call.
const ADD: u64 = 1;
const REMOVE: u64 = 2;
const UPDATE: u64 = 3;
const PROMOTE: u64 = 4;
const BIND: u64 = 5;
const WANT: u64 = 6;
const REPLACE: u64 = 7;
const ADMIT: u64 = 8;
const ADMIT_AT_ONCE: u64 = 9;
const RELOCATE: u64 = 10;

pub(super) fn encode_call(term: u64, call: CallId, request: &MemberRequest, out: &mut Vec<u8>) {
    let head = |kind, id, argument| [call.incarnation.boot, call.number, term, kind, id, argument];
    match *request {
        MemberRequest::Add {
            ref peer_urls,
            is_learner,
        } => put_body(out, &head(ADD, 0, is_learner.into()), peer_urls),
        MemberRequest::Remove(id) => put_body(out, &head(REMOVE, id.0, 0), NO_LIST),
        MemberRequest::Update(id, ref urls) => put_body(out, &head(UPDATE, id.0, 0), urls),
        MemberRequest::Promote(id) => put_body(out, &head(PROMOTE, id.0, 0), NO_LIST),
        MemberRequest::Bind(id, directory) => {
            put_body(out, &head(BIND, id.0, directory.get().into()), NO_LIST);
        }
        MemberRequest::Want(ref wanted) => {
            let records = Vec::from_iter(wanted.members.iter().map(Member::encode));
            put_body(out, &head(WANT, 0, wanted.mode as u64), &records);
        }
        MemberRequest::Replace(id) => put_body(out, &head(REPLACE, id.0, 0), NO_LIST),
        MemberRequest::Admit {
            vacancy,
            directory,
            overtakes,
        } => {
            let kind = if overtakes { ADMIT_AT_ONCE } else { ADMIT };
            put_body(out, &head(kind, vacancy.0, directory.get().into()), NO_LIST);
        }
        MemberRequest::Relocate { member, vacancy } => {
            put_body(out, &head(RELOCATE, member.0, vacancy.0), NO_LIST);
        }
    }
}

pub(super) fn decode_call(member: u64, body: &[u8]) -> Option<PeerBody> {
    let ([boot, number, term, kind, id, argument], _) = read_body(body, |_| Some(()))?;
    let urls = || check_urls(&read_texts(body)?.1);
    let directory = || DirectoryId::decode(u32::try_from(argument).ok()?);
    let request = match kind {
        ADD => MemberRequest::Add {
            peer_urls: urls()?,
            is_learner: argument != 0,
        },
        REMOVE => MemberRequest::Remove(MemberId(id)),
        UPDATE => MemberRequest::Update(MemberId(id), urls()?),
        PROMOTE => MemberRequest::Promote(MemberId(id)),
        BIND => MemberRequest::Bind(MemberId(id), directory()?),
        WANT => {
            let (_, members) = read_members(body)?;
            MemberRequest::Want(WantedMembers::new(members, WantMode::from_number(argument)?).ok()?)
        }
        REPLACE => MemberRequest::Replace(MemberId(id)),
        ADMIT | ADMIT_AT_ONCE => MemberRequest::Admit {
            vacancy: MemberId(id),
            directory: directory()?,
            overtakes: kind == ADMIT_AT_ONCE,
        },
        RELOCATE => MemberRequest::Relocate {
            member: MemberId(id),
            vacancy: MemberId(argument),
        },
        _ => return None,
    };
    let incarnation = Incarnation { member, boot };
    Some(PeerBody::MemberCall(
        term,
        CallId {
            incarnation,
            number,
        },
        request,
    ))
}

pub(super) fn encode_refusal(term: u64, call: CallId, refusal: MemberRefusal, out: &mut Vec<u8>) {
    put_body(
        out,
        &[call.incarnation.boot, call.number, term, refusal as u64],
        NO_LIST,
    );
}

pub(super) fn decode_refusal(member: u64, body: &[u8]) -> Option<PeerBody> {
    let ([boot, number, term, refusal, ..], _) = read_texts(body)?;
    let incarnation = Incarnation { member, boot };
    let refusal = MemberRefusal::from_number(refusal)?;
    Some(PeerBody::MemberCallRefused(
        term,
        CallId {
            incarnation,
            number,
        },
        refusal,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot_of(stream_bytes: u64, file_bytes: u64) -> Opening {
        Opening::SnapshotAnswer(Ok(SnapshotSize {
            stream_bytes,
            file_bytes: NonZeroU64::new(file_bytes),
        }))
    }

    #[test]
    fn openings_have_these_bytes() {
        let receipt_interval_ns = NonZeroU64::new(7).unwrap();
        let welcome = Welcome {
            directory: DirectoryId::decode(5),
            leader: Some(MemberId(6)),
            is_removed: true,
            receipt_interval_ns,
        };
        let member = Member {
            id: MemberId(1),
            ..Member::default()
        };
        let purpose = |purpose| {
            Opening::Purpose(Statement {
                purpose,
                urls: vec!["u".into()],
                receipt_interval_ns,
            })
        };
        for (opening, kind, bytes) in [
            (
                Opening::Welcome(welcome),
                11,
                &b"\x08\x05\x10\x06\x18\x01\x20\x07"[..],
            ),
            (
                purpose(Purpose::Send(Lane::Data)),
                12,
                b"\x08\x01\x18\x07\x3a\x01u",
            ),
            (
                purpose(Purpose::Receive(Lane::Urgent)),
                12,
                b"\x08\x02\x10\x01\x18\x07\x3a\x01u",
            ),
            (
                purpose(Purpose::Snapshot(9)),
                12,
                b"\x08\x03\x10\x09\x18\x07\x3a\x01u",
            ),
            (
                purpose(Purpose::Report(false)),
                12,
                b"\x08\x04\x18\x07\x3a\x01u",
            ),
            (
                purpose(Purpose::Report(true)),
                12,
                b"\x08\x04\x10\x01\x18\x07\x3a\x01u",
            ),
            (Opening::Members(vec![member]), 13, b"\x3a\x02\x08\x01"),
            (snapshot_of(7, 0), 14, b"\x08\x07"),
            (snapshot_of(7, 3), 14, b"\x08\x07\x10\x03"),
            (Opening::SnapshotAnswer(Err("no".into())), 14, b"\x3a\x02no"),
        ] {
            let mut body = Vec::new();
            assert_eq!((opening.encode_body(&mut body), &body[..]), (kind, bytes));
            assert_eq!(Opening::decode(kind, bytes), Some(opening));
        }
    }

    #[test]
    fn calls_have_these_bytes() {
        let call = CallId {
            incarnation: Incarnation { member: 1, boot: 2 },
            number: 3,
        };
        let urls = || vec!["unix://a".to_owned()];
        let add = MemberRequest::Add {
            peer_urls: urls(),
            is_learner: true,
        };
        let member = Member {
            peer_urls: urls(),
            ..Member::default()
        };
        let wanted = WantedMembers::new(vec![member], WantMode::Also).unwrap();
        let admit = |overtakes| MemberRequest::Admit {
            vacancy: MemberId(7),
            directory: DirectoryId::from_random(8),
            overtakes,
        };
        for (request, end) in [
            (add, &b"\x01\x30\x01\x3a\x08unix://a"[..]),
            (MemberRequest::Remove(MemberId(7)), b"\x02\x28\x07"),
            (
                MemberRequest::Update(MemberId(7), urls()),
                b"\x03\x28\x07\x3a\x08unix://a",
            ),
            (MemberRequest::Promote(MemberId(7)), b"\x04\x28\x07"),
            (
                MemberRequest::Bind(MemberId(7), DirectoryId::from_random(8)),
                b"\x05\x28\x07\x30\x08",
            ),
            (
                MemberRequest::Want(wanted),
                b"\x06\x30\x01\x3a\x0a\x1a\x08unix://a",
            ),
            (MemberRequest::Replace(MemberId(7)), b"\x07\x28\x07"),
            (
                MemberRequest::Relocate {
                    member: MemberId(7),
                    vacancy: MemberId(8),
                },
                b"\x0a\x28\x07\x30\x08",
            ),
            (admit(false), b"\x08\x28\x07\x30\x08"),
            (admit(true), b"\x09\x28\x07\x30\x08"),
        ] {
            let mut body = Vec::new();
            encode_call(4, call, &request, &mut body);
            assert_eq!(body, [b"\x08\x02\x10\x03\x18\x04\x20", end].concat());
            let decoded = decode_call(1, &body);
            assert!(
                matches!(decoded, Some(PeerBody::MemberCall(4, id, found)) if (id, &found) == (call, &request))
            );
        }
        let mut body = Vec::new();
        encode_refusal(4, call, MemberRefusal::Unhealthy, &mut body);
        assert_eq!(body, b"\x08\x02\x10\x03\x18\x04\x20\x05");
        let decoded = decode_refusal(1, &body);
        assert!(
            matches!(decoded, Some(PeerBody::MemberCallRefused(4, id, MemberRefusal::Unhealthy)) if id == call)
        );
    }
}
