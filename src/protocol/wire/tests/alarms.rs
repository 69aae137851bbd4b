//! Messages about alarms: samples, and their encoding by rkyv.

use crate::api;
use crate::api::{AlarmAction, AlarmKind, AlarmRequest, AlarmResponse, Request, Response};
use crate::wire::archive::{Alarm, AlarmEntry, AlarmResult, Header, Reply};

const KINDS: [Option<AlarmKind>; 3] = [None, Some(AlarmKind::NoSpace), Some(AlarmKind::Corrupt)];
const ACTIONS: [AlarmAction; 3] = [
    AlarmAction::Get,
    AlarmAction::Activate,
    AlarmAction::Deactivate,
];

pub fn requests() -> Vec<Request<'static>> {
    let each = |action| {
        KINDS.map(|alarm| {
            Request::Alarm(AlarmRequest {
                action,
                member_id: 0x0102_0304_0506_0708,
                alarm,
            })
        })
    };
    ACTIONS.into_iter().flat_map(each).collect()
}

pub fn responses() -> Vec<Response> {
    let alarm = |kind, member_id| api::Alarm { kind, member_id };
    let alarms = vec![
        alarm(AlarmKind::NoSpace, 7),
        alarm(AlarmKind::Corrupt, u64::MAX),
    ];
    vec![
        Response::Alarm(AlarmResponse::default()),
        Response::Alarm(AlarmResponse { alarms }),
    ]
}

fn code(kind: Option<AlarmKind>) -> u8 {
    KINDS.iter().position(|of| *of == kind).expect("listed") as u8
}

/// Returns the body as rkyv encodes it.
pub fn rkyv_request(request: &AlarmRequest) -> Vec<u8> {
    let action = ACTIONS.iter().position(|of| *of == request.action);
    let archive = Alarm {
        member_id: request.member_id,
        action: action.expect("listed") as u8,
        alarm: code(request.alarm),
    };
    to_bytes!(archive)
}

/// Returns the body as rkyv encodes it.
pub fn rkyv_response(header: Header, response: &AlarmResponse) -> Vec<u8> {
    let alarms = response.alarms.iter().map(|alarm| AlarmEntry {
        member_id: alarm.member_id,
        alarm: code(Some(alarm.kind)),
    });
    let alarms = alarms.collect();
    let result = AlarmResult { alarms };
    to_bytes!(Reply { header, result })
}
