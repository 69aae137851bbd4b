//! Ends the watches whose users have lost the permission to read their keys.
//!
//! No event of a root is delivered before all watches have been checked by the users and roles of that
//! root. That may take several turns.
//!
//! A native watch is cancelled with the reason. etcd's Go client would close the channel of such a watch
//! without an error, so a call of etcd's API ends as a whole, with the code Unavailable. The client then
//! logs in and creates its watches again, and reports those that are refused.

use crate::front::access::check::{Moment, Refusal};
use crate::front::connections::clients::{Client, Clients};
use crate::front::connections::respond;
use crate::front::ids::{ConnectionId, WatchOwner};
use crate::front::locks::registry::LockWorkflows;
use crate::front::turn::PinnedRoot;
use crate::watch::Watches;
use quoin_etcd::{Code, Status};
use quoin_protocol::api::{AuthError, WatchCreate};
use quoin_state::audit::Call;
use quoin_state::auth::{AuthState, Class, Subject};
use quoin_state::limits;
use std::collections::VecDeque;

/// The progress of the check.
#[derive(Debug, Default)]
pub struct Review {
    /// The state by which all streams have been checked, except those below.
    state: AuthState,
    /// The streams to check, each with its connection.
    streams: VecDeque<(ConnectionId, u64)>,
    denied: VecDeque<Denial>,
}

/// Something that has to end for its user.
#[derive(Debug)]
struct Denial {
    connection: ConnectionId,
    stream: u64,
    /// `None` for the stream's call, which follows all its watches.
    watch: Option<i64>,
    error: AuthError,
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

    /// Has a call of etcd's API end, with all its watches, before the next events.
    pub fn end_call(
        &mut self,
        watches: &Watches<WatchOwner>,
        client: &mut Client<'_>,
        number: u64,
        error: AuthError,
    ) {
        let stream = client.connection.streams.get_mut(&number);
        if let Some(stream) = stream.filter(|stream| !stream.is_ending) {
            stream.is_ending = true;
            let all = watches.keys_of(stream.id).map(|(watch, ..)| Some(watch));
            self.denied.extend(all.chain([None]).map(|watch| Denial {
                connection: client.id,
                stream: number,
                watch,
                error,
            }));
        }
    }

    /// Continues the check by a root, within the limits of a turn. Returns whether it is complete.
    /// `is_compacted` says whether any history of that root is.
    pub fn run(
        &mut self,
        root: PinnedRoot<'_>,
        is_compacted: bool,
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
            if let Some(denial) = self.denied.pop_front() {
                if let Some(mut client) = clients.get(denial.connection) {
                    denial.carry_out(&mut client, is_compacted, watches, workflows);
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
        let is_watch_call = client.connection.calls.is_some()
            && !client.connection.lock_workflows.contains_key(&number);
        let mut call_error = None;
        let Some(stream) = client.connection.streams.get_mut(&number) else {
            return 0;
        };
        let caller = stream.caller.as_ref();
        let cleared = (client.shared.access).check(root, caller, Moment::Later, Class::User);
        let rights = cleared.ok().and_then(|authorization| authorization.rights);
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
                    Err(Refusal::Denied(error)) if is_watch_call => call_error = Some(error),
                    Err(Refusal::Denied(error)) => self.denied.push_back(Denial {
                        connection: client.id,
                        stream: number,
                        watch: Some(watch),
                        error,
                    }),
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
        if let Some(error) = call_error {
            self.end_call(watches, client, number, error);
        }
        checked
    }
}

impl Denial {
    /// Ends the watch or the call, and tells its client or its lock workflow why.
    fn carry_out(
        self,
        client: &mut Client<'_>,
        is_compacted: bool,
        watches: &mut Watches<WatchOwner>,
        workflows: &mut LockWorkflows,
    ) {
        let (number, error) = (self.stream, self.error);
        let Some(stream) = client.connection.streams.get(&number) else {
            return;
        };
        let is_ending = stream.is_ending;
        let Some(watch) = self.watch else {
            client.shared.access.counts.add_refusal(error);
            let status = Status::new(Code::Unavailable, error.message());
            return client.close_call(number, Some(status));
        };
        let progress = watches.progress_of(stream.id, watch);
        if !watches.cancel(stream.id, watch) {
            return;
        }
        let workflow = client.connection.lock_workflows.get(&number).copied();
        // The client resumes after the last revision that it has heard of, which may be compacted.
        // A login may help even against a missing permission: that of a certificate's user.
        if let Some(revision) = progress.filter(|_| workflow.is_none() && is_compacted) {
            let header = client.shared.header_at(revision);
            client.write(|to| respond::watch_progress(to, &header, number, &[watch]));
        }
        if is_ending {
            return;
        }
        client.shared.access.counts.add_refusal(error);
        if let Some(workflow) = workflow {
            return workflows.deny_watch(workflow, error);
        }
        let (header, reason) = (client.shared.header, error.message());
        client.write(|to| respond::watch_cancelled(to, &header, number, watch, 0, reason));
    }
}
