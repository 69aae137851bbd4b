//! Messages about alarms: encoding and decoding of requests and replies.

use super::Malformed;
use super::archive::{AlarmResult, ArchivedAlarm};
use super::header::{decode_with_header, write_header};
use super::layout::{ALARM_ENTRY, ALARM_RESULT, ALARM_ROOT, HEADER};
use super::validator::decode_flat;
use super::view::Reply;
use super::writer::StructWriter;
use crate::api::{Alarm, AlarmAction, AlarmKind, AlarmRequest, AlarmResponse, Header};

/// As in etcd, 0 stands for no alarm.
fn kind_code(kind: Option<AlarmKind>) -> u8 {
    match kind {
        None => 0,
        Some(AlarmKind::NoSpace) => 1,
        Some(AlarmKind::Corrupt) => 2,
    }
}

fn kind_of(code: u8) -> Result<Option<AlarmKind>, Malformed> {
    Ok(match code {
        0 => None,
        1 => Some(AlarmKind::NoSpace),
        2 => Some(AlarmKind::Corrupt),
        _ => return Err(Malformed::BadValue("alarm")),
    })
}

pub(super) fn write_request(request: &AlarmRequest, out: &mut Vec<u8>) {
    let action = match request.action {
        AlarmAction::Get => 0,
        AlarmAction::Activate => 1,
        AlarmAction::Deactivate => 2,
    };
    StructWriter::<ALARM_ROOT>::append_to(out)
        .u64(request.member_id)
        .u8(action)
        .u8(kind_code(request.alarm))
        .done();
}

pub(super) fn decode_request(body: &[u8]) -> Result<AlarmRequest, Malformed> {
    let root = decode_flat::<ArchivedAlarm>(body)?;
    Ok(AlarmRequest {
        action: match root.action {
            0 => AlarmAction::Get,
            1 => AlarmAction::Activate,
            2 => AlarmAction::Deactivate,
            _ => return Err(Malformed::BadValue("action")),
        },
        member_id: root.member_id.to_native(),
        alarm: kind_of(root.alarm)?,
    })
}

pub(super) fn write_reply(header: &Header, response: &AlarmResponse, out: &mut Vec<u8>) {
    let start = out.len();
    for alarm in &response.alarms {
        StructWriter::<ALARM_ENTRY>::append_to(out)
            .u64(alarm.member_id)
            .u8(kind_code(Some(alarm.kind)))
            .done();
    }
    write_header(header, out);
    debug_assert_eq!(
        out.len() - start,
        response.alarms.len() * ALARM_ENTRY + HEADER
    );
    StructWriter::<ALARM_RESULT>::append_to(out)
        .vec(start, response.alarms.len())
        .done();
}

pub(super) fn decode_reply(body: &[u8]) -> Result<(Header, Reply<'_>), Malformed> {
    decode_with_header::<AlarmResult>(body, |result, validator| {
        let mut alarms = Vec::with_capacity(result.alarms.len());
        for alarm in validator.vec(&result.alarms)? {
            let kind = kind_of(alarm.alarm)?.ok_or(Malformed::BadValue("alarm"))?;
            let member_id = alarm.member_id.to_native();
            alarms.push(Alarm { kind, member_id });
        }
        Ok(Reply::Alarm(AlarmResponse { alarms }))
    })
}
