//! Calls that change the members: each is answered when this member has applied the change.

use super::MemberState;
use crate::connections::clients::{Client, Clients};
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{RequestInfo, Waiter};
use quoin_etcd::Status;
use quoin_etcd::cluster::{MemberRefusal, MemberRequest, encode_members, encode_wanted};
use quoin_etcd::ids::MemberId;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api;
use quoin_state::limits;
use quoin_storage::tree::Reader;
use std::collections::VecDeque;

/// The body of the waiter of an addition, whose response also names the new member.
const ADDITION: &[u8] = b"add";

/// The calls that the replica has not received yet.
#[derive(Debug, Default)]
pub struct MemberChanges {
    unsent: VecDeque<(WaiterId, MemberRequest)>,
}

impl MemberChanges {
    /// Serves a call.
    pub fn add(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        request: &MemberRequest,
    ) -> Result<(), api::Error> {
        if self.unsent.len() >= limits::MEMBER_CALLS {
            return Err(api::Error::TooManyRequests);
        }
        let mut waiter = Waiter::new(client, info);
        if matches!(request, MemberRequest::Add { .. }) {
            waiter.body = ADDITION.to_vec();
        }
        let deadline_ns = client.shared.now_ns() + client.shared.request_limit_ns;
        let waiter = pending.add(client, waiter, deadline_ns)?;
        self.unsent.push_back((waiter, request.clone()));
        Ok(())
    }

    pub fn has_work(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Returns the next call for the replica.
    pub fn take(&mut self) -> Option<(WaiterId, MemberRequest)> {
        self.unsent.pop_front()
    }
}

impl MemberState {
    /// Answers a call; `result` is the id of the member that it has changed.
    pub fn answer_change(
        &self,
        waiter: WaiterId,
        result: Result<u64, MemberRefusal>,
        clients: &mut Clients,
        pending: &mut Pending,
        reader: &Reader,
    ) {
        let Some((waiter, mut client)) = pending.complete(clients, waiter) else {
            return;
        };
        let header = client.shared.refresh_header(reader);
        let changed = match result {
            Err(MemberRefusal::AsWanted) => Ok(None),
            result => result.map(Some).map_err(Status::from),
        };
        let answered = changed.and_then(|changed| {
            let roster = self.roster(reader);
            let roster = roster.map_err(|failure| {
                client.shared.report_failure(&failure);
                // `report_failure` may return `NoLeader`, after which clients repeat a call on another member. This
                // change has taken effect and must not be repeated, so the client gets the failure's own error.
                failure.to_api()
            })?;
            let Some(id) = changed else {
                client.write(|connection| {
                    let out = connection.output.buffer();
                    encode_wanted(&header, &roster.members, &roster.vacancies, out);
                });
                return Ok(());
            };
            let added = if waiter.body == ADDITION {
                // Another call may have removed the member again.
                Some(roster.member(MemberId(id)).ok_or(MemberRefusal::NotFound)?)
            } else {
                None
            };
            client.write(|connection| {
                encode_members(&header, added, &roster.members, connection.output.buffer());
            });
            Ok(())
        });
        client.close_call(waiter.request, answered.err());
    }
}
