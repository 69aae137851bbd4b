//! Calls of `Defragment`: each is answered when a defragmentation that began after it has ended.

use super::MemberState;
use crate::connections::clients::{Client, Clients};
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{RequestInfo, Waiter};
use quoin_etcd::{Code, Method, Status};
use quoin_node_base::messages::{DefragmentationFailure, PurgeHolder};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::Error;
use quoin_storage::tree::Reader;
use std::collections::VecDeque;

/// The calls that wait for the replica. They are numbered from 1 on.
#[derive(Debug, Default)]
pub struct Defragmentations {
    /// The calls after the answered ones, in order.
    waiters: VecDeque<WaiterId>,
    answered: u64,
    /// The last call that the replica has learned of.
    sent: u64,
}

impl Defragmentations {
    /// Adds a call. It has no time limit, because its work grows with the store.
    pub fn add(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
    ) -> Result<(), Error> {
        let waiter = pending.add(client, Waiter::new(client, info), u64::MAX)?;
        self.waiters.push_back(waiter);
        Ok(())
    }

    fn last_call(&self) -> u64 {
        self.answered + self.waiters.len() as u64
    }

    pub fn has_work(&self) -> bool {
        self.sent < self.last_call()
    }

    /// Returns the number of the last call, if the replica has yet to learn of it.
    pub fn take_request(&mut self) -> Option<u64> {
        if !self.has_work() {
            return None;
        }
        self.sent = self.last_call();
        Some(self.sent)
    }

    /// Removes and returns the waiters of the calls up to this number.
    pub fn take_until(&mut self, call: u64) -> Vec<WaiterId> {
        let count = call.min(self.last_call()).saturating_sub(self.answered);
        self.answered += count;
        self.waiters.drain(..count as usize).collect()
    }
}

impl MemberState {
    /// Answers calls whose defragmentation has ended.
    pub fn answer_defragmentations(
        &self,
        waiters: Vec<WaiterId>,
        result: Result<(), DefragmentationFailure>,
        clients: &mut Clients,
        pending: &mut Pending,
        reader: &Reader,
    ) {
        for waiter in waiters {
            let Some((waiter, mut client)) = pending.complete(clients, waiter) else {
                continue;
            };
            match result {
                Ok(()) => self.answer(&mut client, waiter.request, Method::Defragment, &[], reader),
                Err(DefragmentationFailure::Refused(error)) => client.refuse(waiter.request, error),
                Err(DefragmentationFailure::Held(holder)) => {
                    client.close_call(waiter.request, Some(held_by(holder)));
                }
            }
        }
    }
}

/// Returns the error that tells the operator which reader keeps the purge, and so the defragmentation, from going on.
/// Its code is one after which etcd's clients do not repeat the call.
fn held_by(holder: PurgeHolder) -> Status {
    let text = match holder {
        PurgeHolder::Transfer => {
            "quoin: this member is sending a snapshot to a peer, which needs the compacted history; \
             run defrag again when this member has logged 'sent the snapshot'"
        }
        PurgeHolder::Backup => {
            "quoin: a client is saving a backup of this member, which needs the compacted history; \
             wait for the backup or stop it, and run defrag again"
        }
        PurgeHolder::Hash => {
            "quoin: this member is computing a hash for a client, which needs the compacted history; \
             wait for that call or stop it, and run defrag again"
        }
    };
    Status::new(Code::FailedPrecondition, text)
}
