//! Calls that move the leadership: each is answered when the chosen member leads.

use super::MemberState;
use crate::connections::clients::{Client, Clients};
use crate::requests::ids::ConnectionId;
use quoin_etcd::{Code, Status, maintenance};
use quoin_storage::tree::Reader;

/// Calls to transfer the leadership that wait in one front for the new leader; further ones are
/// refused.
const LEADER_TRANSFERS: usize = 64;

/// A call that waits for the next leader.
#[derive(Debug)]
struct TransferCall {
    connection: ConnectionId,
    stream: u64,
    /// The member to which leadership is to be transferred.
    target: u64,
    deadline_ns: u64,
}

/// The calls that wait for the next leader.
#[derive(Debug, Default)]
pub struct LeaderTransfers {
    calls: Vec<TransferCall>,
    /// The member to which leadership is to be transferred, until the replica has received the
    /// request.
    requested: Option<u64>,
}

impl LeaderTransfers {
    /// Serves a call. As in etcd, only the leader accepts such calls.
    pub fn add(
        &mut self,
        client: &mut Client<'_>,
        stream: u64,
        target: u64,
        member: &MemberState,
        reader: &Reader,
    ) {
        let refused = match member.check_successor(target, reader) {
            Err(status) => Some(status),
            Ok(()) if self.calls.len() >= LEADER_TRANSFERS => {
                Some(quoin_protocol::api::Error::TooManyRequests.into())
            }
            Ok(()) if target == member.leader() => return finish(client, stream),
            Ok(()) => None,
        };
        if refused.is_some() {
            return client.close_call(stream, refused);
        }
        self.requested = Some(target);
        self.calls.push(TransferCall {
            connection: client.id,
            stream,
            target,
            deadline_ns: client.shared.now_ns() + client.shared.request_limit_ns,
        });
    }

    /// Returns the member that the replica has to make the leader.
    pub fn take_request(&mut self) -> Option<u64> {
        self.requested.take()
    }

    /// Answers the calls that have waited for this leader, and those whose time is up.
    pub fn notify(&mut self, clients: &mut Clients, leader: u64) {
        let now_ns = clients.shared.now_ns();
        self.calls.retain(|call| {
            let has_moved = call.target == leader;
            let is_over = has_moved || now_ns >= call.deadline_ns;
            if is_over && let Some(mut client) = clients.get(call.connection) {
                if has_moved {
                    finish(&mut client, call.stream)
                } else {
                    client.close_call(call.stream, Some(overdue()))
                }
            }
            !is_over
        });
    }

    /// Removes a call that has ended.
    pub fn remove(&mut self, id: ConnectionId, stream: u64) {
        self.calls
            .retain(|call| (call.connection, call.stream) != (id, stream));
    }
}

fn finish(client: &mut Client<'_>, stream: u64) {
    client.write(|connection| maintenance::encode_leader_moved(connection.output.buffer()));
    client.close_call(stream, None);
}

fn overdue() -> Status {
    // etcd has no gRPC code for this error, so its clients receive `Unknown`.
    let text = "etcdserver: request timed out, leader transfer took too long";
    Status::new(Code::Unknown, text)
}
