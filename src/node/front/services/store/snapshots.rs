//! Decides when a client gets a snapshot of the store, which `streams` then sends.

use super::streams::ResponseStreams;
use crate::connections::clients::Client;
use crate::requests::parked::Work;
use crate::services::member::MemberState;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{NO_DEADLINE, RequestInfo};
use quoin_etcd::maintenance::SnapshotRequest;
use quoin_protocol::api;
use quoin_storage::tree::Reader;

/// Begins a snapshot, now or after a barrier.
pub fn request(
    streams: &mut ResponseStreams,
    pending: &mut Pending,
    member: &MemberState,
    client: &mut Client<'_>,
    info: &RequestInfo<'_>,
    request: SnapshotRequest,
    reader: &Reader,
) -> Result<(), api::Error> {
    if pending.has_local_reads() {
        return begin(streams, member, client, info.number, request, true, reader);
    }
    // There is no time limit, because this member may first have to catch up with the others.
    pending.await_barrier(
        client,
        info,
        Work::Snapshot(request),
        Vec::new(),
        NO_DEADLINE,
    )?;
    Ok(())
}

/// Begins a snapshot; `is_current` says whether the store contains every acknowledged write. If
/// it may not, only a client that allows stale data gets the snapshot.
pub fn begin(
    streams: &mut ResponseStreams,
    member: &MemberState,
    client: &mut Client<'_>,
    number: u64,
    request: SnapshotRequest,
    is_current: bool,
    reader: &Reader,
) -> Result<(), api::Error> {
    if !is_current && !request.allows_stale {
        client.close_call(number, Some(member.stale_backup_refusal()));
        return Ok(());
    }
    streams.add_snapshot(client, number, member.snapshot_format(request, reader))
}
