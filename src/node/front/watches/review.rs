//! Ends the watches whose users have lost the permission to read their keys.
//!
//! No event of a root is delivered before all watches have been checked by the users and roles of that
//! root. That may take several turns.

use crate::api::{AuthError, WatchCreate};
use crate::audit::Call;
use crate::auth::{AuthState, Class, Subject};
use crate::limits;
use crate::node::front::access::check::{Moment, Refusal};
use crate::node::front::connections::clients::{Client, Clients};
use crate::node::front::connections::respond;
use crate::node::front::ids::{ConnectionId, WatchOwner};
use crate::node::front::locks::registry::LockWorkflows;
use crate::node::front::turn::PinnedRoot;
use crate::watch::Watches;
use std::collections::VecDeque;

/// The progress of the check.
#[derive(Debug, Default)]
pub struct Review {
    /// The state by which all streams have been checked, except those below.
    state: AuthState,
    /// The streams to check, each with its connection.
    streams: VecDeque<(ConnectionId, u64)>,
    /// The watches to cancel, each with its stream and the reason.
    denied: VecDeque<((ConnectionId, u64), i64, AuthError)>,
}

impl Review {
    pub fn has_work(&self) -> bool {
        !self.streams.is_empty() || !self.denied.is_empty()
    }

    /// Has a stream checked before the next events, although the auth store has not changed.
    pub fn add(&mut self, connection: ConnectionId, stream: u64) {
        // Otherwise nothing is checked, or all streams are because the state has changed.
        if self.state.is_enabled {
            self.streams.push_back((connection, stream));
        }
    }

    /// Continues the check by a root, within the limits of a turn. Returns whether it is complete.
    pub fn run(
        &mut self,
        root: PinnedRoot<'_>,
        watches: &mut Watches<WatchOwner>,
        workflows: &mut LockWorkflows,
        clients: &mut Clients,
    ) -> bool {
        if std::mem::replace(&mut self.state, root.auth) != root.auth {
            self.streams.clear();
            if root.auth.is_enabled {
                clients.for_each(|client| {
                    let numbers = client.connection.streams.keys();
                    self.streams
                        .extend(numbers.map(|number| (client.id, *number)));
                });
            }
        }
        let mut cost = 0;
        while cost < limits::WATCH_REVIEWS_PER_TURN {
            cost += 1;
            if let Some(((id, number), watch, error)) = self.denied.pop_front() {
                if let Some(mut client) = clients.get(id) {
                    cancel(&mut client, number, watch, error, watches, workflows);
                }
            } else if let Some(&(id, number)) = self.streams.front() {
                if let Some(mut client) = clients.get(id) {
                    cost += self.check(root, watches, &mut client, number);
                }
                self.streams.pop_front();
            } else {
                return true;
            }
        }
        false
    }

    /// Checks the watches of a stream, unless its user has lost nothing; returns how many it has checked.
    fn check(
        &mut self,
        root: PinnedRoot<'_>,
        watches: &Watches<WatchOwner>,
        client: &mut Client<'_>,
        number: u64,
    ) -> usize {
        let Some(stream) = client.connection.streams.get_mut(&number) else {
            return 0;
        };
        let caller = stream.caller.as_ref();
        let cleared = (client.shared.access).check(root, caller, Moment::Later, Class::User);
        let rights = cleared.ok().and_then(|clearance| clearance.rights);
        let mut checked = 0;
        if rights.is_none_or(|rights| rights.restricted_revision > stream.permitted_at) {
            for (watch, key, range_end) in watches.keys_of(stream.id) {
                checked += 1;
                let create = WatchCreate {
                    key,
                    range_end,
                    ..WatchCreate::default()
                };
                let class = Class::Keys(Subject::Watch(&create));
                let verdict = client
                    .shared
                    .access
                    .check(root, caller, Moment::Later, class);
                if let Err(refusal) = &verdict {
                    let address = client.connection.identity.address;
                    (client.shared).audit_refusal(caller, address, Call("Watch", class), refusal);
                }
                match verdict {
                    Ok(_) => {}
                    Err(Refusal::Denied(error)) => {
                        self.denied.push_back(((client.id, number), watch, error))
                    }
                    // Nobody knows whether this watch may go on, but others need not wait for it.
                    Err(Refusal::Damaged(error)) => {
                        client.shared.report_damage(error);
                        client.abandon("the rights for one of its watches are damaged");
                        return checked;
                    }
                }
            }
        }
        stream.permitted_at = root.auth.revision;
        checked
    }
}

/// Ends a watch, and tells its client or its lock workflow why.
fn cancel(
    client: &mut Client<'_>,
    number: u64,
    watch: i64,
    error: AuthError,
    watches: &mut Watches<WatchOwner>,
    workflows: &mut LockWorkflows,
) {
    let stream = client.connection.stream(number);
    if !stream.is_some_and(|stream| watches.cancel(stream, watch)) {
        return;
    }
    client.shared.access.counts.add_refusal(error);
    if let Some(workflow) = client.connection.lock_workflows.get(&number) {
        return workflows.deny_watch(*workflow, error);
    }
    let header = client.shared.header;
    let reason = respond::watch_denial(client.connection, error);
    client.write(|to| respond::watch_cancelled(to, &header, number, watch, 0, &reason));
}
