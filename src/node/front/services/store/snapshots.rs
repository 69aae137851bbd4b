//! Decides when a client gets a snapshot of the store, which `streams` then sends.

use super::streams::ResponseStreams;
use crate::connections::clients::Client;
use crate::requests::parked::{SnapshotFormat, Work};
use crate::services::member::MemberState;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{NO_DEADLINE, RequestInfo};
use quoin_etcd::maintenance::SnapshotClient;
use quoin_protocol::api;

/// Begins a snapshot, now or after a barrier.
pub fn request(
    streams: &mut ResponseStreams,
    pending: &mut Pending,
    member: &MemberState,
    client: &mut Client<'_>,
    info: &RequestInfo<'_>,
    asker: SnapshotClient,
) -> Result<(), api::Error> {
    let format = member.snapshot_format(asker);
    if pending.has_local_reads() {
        return begin(streams, member, client, info.number, format, true);
    }
    // There is no time limit, because this member may first have to catch up with the others.
    pending.await_barrier(
        client,
        info,
        Work::Snapshot(format),
        Vec::new(),
        NO_DEADLINE,
    )?;
    Ok(())
}

/// Begins a snapshot; `is_current` says whether the store contains every acknowledged write. If
/// it may not, the snapshot is refused, unless there is no leader: this member may be the only
/// one that is left, so old data is better than none.
pub fn begin(
    streams: &mut ResponseStreams,
    member: &MemberState,
    client: &mut Client<'_>,
    request: u64,
    format: SnapshotFormat,
    is_current: bool,
) -> Result<(), api::Error> {
    match member.check_backup() {
        Ok(()) if is_current || !member.has_leader() => {
            streams.add_snapshot(client, request, format)
        }
        Ok(()) => Err(api::Error::NoLeader),
        Err(refused) => {
            client.close_call(request, Some(refused));
            Ok(())
        }
    }
}
