//! Alarms: raising, clearing and enforcing them.
//!
//! Each alarm is an entry in the state tree. The first byte of [`Meta::extra`] summarizes all alarms, so
//! that the applier can check them quickly for each command.

use super::failure::Failure;
use super::progress::CommandStatus;
use super::validate::adds_data;
use quoin_protocol::api::{
    Alarm, AlarmAction, AlarmKind, AlarmRequest, AlarmResponse, Error, Request, Response,
};
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{self, BUMP_IS_DUE, Meta};
use quoin_storage::tree::{TreeId, TreeRead, TreeWrite};

const NO_SPACE: u8 = 1;
const CORRUPT: u8 = 2;

fn code(kind: AlarmKind) -> u8 {
    match kind {
        AlarmKind::NoSpace => NO_SPACE,
        AlarmKind::Corrupt => CORRUPT,
    }
}

fn name(alarm: Alarm) -> [u8; 9] {
    let mut name = [code(alarm.kind); 9];
    name[1..].copy_from_slice(&alarm.member_id.to_be_bytes());
    name
}

pub(super) fn read_name(name: &[u8]) -> Result<Alarm, mvcc::Error> {
    let damaged = || mvcc::Error::corrupt(TreeId::State, name, "the name of no alarm");
    let (kind, member) = name.split_first().ok_or_else(damaged)?;
    let kind = match *kind {
        NO_SPACE => AlarmKind::NoSpace,
        CORRUPT => AlarmKind::Corrupt,
        _ => return Err(damaged()),
    };
    let member: [u8; 8] = member.try_into().map_err(|_| damaged())?;
    Ok(Alarm {
        kind,
        member_id: u64::from_be_bytes(member),
    })
}

/// Returns whether any member has raised an alarm of that kind.
pub fn is_raised(meta: &Meta, kind: AlarmKind) -> bool {
    meta.extra
        .first()
        .is_some_and(|flags| flags & code(kind) != 0)
}

/// Returns the alarms of a kind, or all alarms.
pub fn alarms(tree: &impl TreeRead, kind: Option<AlarmKind>) -> Result<Vec<Alarm>, Failure> {
    Ok(read(tree, kind)?)
}

fn read(tree: &impl TreeRead, kind: Option<AlarmKind>) -> Result<Vec<Alarm>, mvcc::Error> {
    let mut alarms = Vec::new();
    let mut failed = Ok(());
    let prefix = kind.map(code);
    state::scan(tree, StateKind::ALARM, prefix.as_slice(), &mut |name, _| {
        match read_name(name) {
            Ok(alarm) => alarms.push(alarm),
            Err(error) => failed = Err(error),
        }
        failed.is_ok()
    })?;
    failed?;
    Ok(alarms)
}

/// Checks that the flags in [`Meta::extra`] match the alarms in the state tree.
pub(super) fn check_flags(tree: &impl TreeRead, meta: &Meta) -> Result<(), mvcc::Error> {
    let codes = read(tree, None)?.into_iter().map(|alarm| code(alarm.kind));
    let flags = codes.fold(0, |flags, code| flags | code);
    match meta.extra[..] {
        [] if flags == 0 => Ok(()),
        [stored, ..] if stored & !BUMP_IS_DUE == flags => Ok(()),
        _ => Err(mvcc::Error::corrupt(
            TreeId::State,
            b"(meta)",
            "the store's record of raised alarms does not match the alarms",
        )),
    }
}

/// Executes a request about alarms.
pub(super) fn run<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    request: &AlarmRequest,
) -> Result<CommandStatus, Failure> {
    let alarms = list_or_change(tree, meta, request)?;
    let response = Response::Alarm(AlarmResponse { alarms });
    Ok(CommandStatus::responded(response))
}

fn list_or_change<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    request: &AlarmRequest,
) -> Result<Vec<Alarm>, Failure> {
    let Some(kind) = request.alarm else {
        return match request.action {
            AlarmAction::Get => alarms(tree, None),
            _ => Ok(Vec::new()),
        };
    };
    let alarm = Alarm {
        kind,
        member_id: request.member_id,
    };
    let alarms = match request.action {
        AlarmAction::Get => self::alarms(tree, Some(kind))?,
        AlarmAction::Activate => {
            state::put(tree, StateKind::ALARM, &name(alarm), b"")?;
            vec![alarm]
        }
        AlarmAction::Deactivate => {
            let was = state::remove(tree, StateKind::ALARM, &name(alarm))?;
            was.then_some(alarm).into_iter().collect()
        }
    };
    let others = !self::alarms(tree, Some(kind))?.is_empty();
    if meta.extra.is_empty() {
        meta.extra.push(0);
    }
    meta.extra[0] = if others {
        meta.extra[0] | code(kind)
    } else {
        meta.extra[0] & !code(kind)
    };
    Ok(alarms)
}

/// Refuses what the raised alarms forbid: with `Corrupt` every write and compaction of a client,
/// with `NoSpace` writes that add data.
#[inline]
pub(super) fn check(meta: &Meta, request: &Request<'_>) -> Result<(), Error> {
    if meta.extra.first().is_none_or(|flags| *flags == 0) {
        return Ok(());
    }
    let own = matches!(
        request,
        Request::Alarm(_)
            | Request::LeaseExpire(_)
            | Request::LeaseCheckpoint(_)
            | Request::PublishMember(_)
    );
    if is_raised(meta, AlarmKind::Corrupt) && !own {
        return Err(Error::Corrupt);
    }
    if is_raised(meta, AlarmKind::NoSpace) && adds_data(request) {
        return Err(Error::NoSpace);
    }
    Ok(())
}
