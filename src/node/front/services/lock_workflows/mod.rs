//! The running lock workflows of a front, and the events that they have not processed yet.

pub mod workflow;

use crate::flow_control::fair_queue::FairQueue;
use crate::requests::ids::LockWorkflowId;
use quoin_protocol::api::{Event, EventKind, Header, KeyValue};
use std::collections::BTreeMap;
use workflow::{CallKind, LockEvent, LockWorkflow};

/// The running workflows of a front.
#[derive(Debug, Default)]
pub struct LockWorkflows {
    list: BTreeMap<LockWorkflowId, LockWorkflow>,
    newest: u64,
    events: FairQueue<(LockWorkflowId, LockEvent)>,
}

impl LockWorkflows {
    pub fn len(&self) -> usize {
        self.list.len()
    }

    pub fn add(&mut self, lock_workflow: LockWorkflow) -> LockWorkflowId {
        self.newest += 1;
        let id = LockWorkflowId(self.newest);
        self.list.insert(id, lock_workflow);
        id
    }

    pub fn get(&mut self, id: LockWorkflowId) -> Option<&mut LockWorkflow> {
        self.list.get_mut(&id)
    }

    pub fn remove(&mut self, id: LockWorkflowId) -> Option<LockWorkflow> {
        self.list.remove(&id)
    }

    /// Returns whether there are events to process.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Returns the next event of the connection whose turn it is.
    pub fn next_event(&mut self) -> Option<(LockWorkflowId, LockEvent)> {
        self.events.pop()
    }

    /// Queues an event, unless its workflow has ended.
    pub fn push_event(&mut self, id: LockWorkflowId, event: LockEvent) {
        if let Some(lock_workflow) = self.get(id) {
            let connection = lock_workflow.connection;
            self.events.push(connection, (id, event));
        }
    }

    /// Returns whether this is an `Observe` call, which sends each new leader until its client ends
    /// the call.
    pub fn is_observe(&mut self, id: LockWorkflowId) -> bool {
        let lock_workflow = self.get(id);
        lock_workflow.is_some_and(|lock_workflow| lock_workflow.call_kind == CallKind::Observe)
    }

    /// Delivers the events of a workflow's watch; messages for its client are passed to
    /// `send_leader`.
    pub fn deliver(
        &mut self,
        id: LockWorkflowId,
        events: &[Event<'_>],
        header: &Header,
        send_leader: &mut dyn FnMut(&Header, &KeyValue<'_>),
    ) {
        let Some(lock_workflow) = self.get(id) else {
            return;
        };
        for event in events {
            if lock_workflow.ignores_events {
                return;
            }
            let event = match event.kind {
                EventKind::Delete => LockEvent::Changed,
                EventKind::Put if lock_workflow.is_following_leader() => {
                    send_leader(header, &event.kv);
                    continue;
                }
                EventKind::Put => {
                    let revision = event.kv.mod_revision;
                    let header = Header {
                        revision,
                        ..*header
                    };
                    send_leader(&header, &event.kv);
                    LockEvent::KeyCreated(event.kv.key.to_vec(), revision)
                }
            };
            lock_workflow.ignores_events = true;
            self.push_event(id, event);
            return;
        }
    }

    /// Tells a workflow that its watch was cancelled because its user has lost the permission. If the watch has already
    /// reported a change, no event is added: the workflow's next request to the store is checked, and is denied
    /// instead.
    pub fn deny_watch(&mut self, id: LockWorkflowId, error: quoin_protocol::api::AuthError) {
        let is_first = |of: &mut LockWorkflow| !std::mem::replace(&mut of.ignores_events, true);
        if self.get(id).is_some_and(is_first) {
            self.push_event(id, LockEvent::Denied(error));
        }
    }

    /// Removes and returns all workflows, without deleting their keys.
    pub fn end(&mut self) -> impl Iterator<Item = LockWorkflow> + use<> {
        self.events = FairQueue::default();
        std::mem::take(&mut self.list).into_values()
    }
}
