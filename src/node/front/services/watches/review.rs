//! Ends the watches whose users have lost the permission to read their keys.
//!
//! No event of a root is delivered before all watches have been checked by the users and roles of that
//! root. That may take several turns.
//!
//! A native watch is cancelled with the reason. etcd's Go client would close the channel of such a watch
//! without an error, so a call of etcd's API ends as a whole, with the code Unavailable. The client then
//! logs in and creates its watches again, and reports those that are refused. etcd's gRPC proxy would hide
//! those refusals from its clients, so its watches end one by one, as if for a compaction.
//!
//! The proxy sends the watches of all its clients with the token of one, and checks each client's own permission only
//! when its watch begins. So any revocation ends all watches of the proxy, whichever user it concerns.

use crate::access::check::Access;
use crate::access::check::{Moment, Refusal};
use crate::access::revocations::AuthDigest;
use crate::connections::clients::{Client, Clients};
use crate::connections::connection::Connection;
use crate::connections::protocol::Encoding;
use crate::connections::respond;
use crate::connections::watch_streams::WatchStream;
use crate::flow_control::turn::PinnedRoot;
use crate::requests::ids::{ConnectionId, WatchOwner};
use crate::services::lock_workflows::LockWorkflows;
use crate::watch::Watches;
use quoin_etcd::{Code, Status};
use quoin_protocol::api::{AuthError, WatchCreate};
use quoin_state::audit::Call;
use quoin_state::auth::{AuthState, Class, Subject};
use quoin_state::limits;
use quoin_storage::mvcc::{Error, Horizon};
use std::collections::VecDeque;

/// The progress of the check.
#[derive(Debug, Default)]
pub struct Review {
    /// The state of the auth store by which all streams have been checked, except those in `unchecked`.
    state: AuthState,
    unchecked: VecDeque<ClientStream>,
    denied: VecDeque<Denial>,
    /// The result of the last call of [`Review::digest`].
    digest: Option<AuthDigest>,
}

/// How far the check by a root has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum ReviewProgress {
    /// All watches that are left may receive the events of the root.
    Complete,
    /// The check takes more turns.
    Unfinished,
}

/// A watch stream by the number that it has on its connection. Either may have ended.
#[derive(Debug, Clone, Copy)]
struct ClientStream {
    connection: ConnectionId,
    number: u64,
}

/// Something that has to end for its user.
#[derive(Debug)]
struct Denial {
    stream: ClientStream,
    target: Target,
    error: AuthError,
}

/// What a denial ends.
#[derive(Debug, Clone, Copy)]
enum Target {
    /// The watch with this id.
    Watch(i64),
    /// The stream's call, which follows all its watches.
    Call,
}

impl Review {
    pub fn has_work(&self) -> bool {
        !self.unchecked.is_empty() || !self.denied.is_empty()
    }

    /// Has a stream checked before the next events, although the auth store has not changed.
    pub fn add(&mut self, owner: WatchOwner) {
        // While authentication is disabled, no stream needs a check. If it has been enabled since the last review,
        // `restart` queues all streams anyway.
        if self.state.is_enabled {
            self.unchecked.push_back(ClientStream {
                connection: owner.connection,
                number: owner.stream,
            });
        }
    }

    /// Returns the digest of a root. It is computed once for each revision of the auth store, and only for a proxy.
    pub fn digest(&mut self, root: PinnedRoot<'_>) -> Result<AuthDigest, Error> {
        match self.digest {
            Some(digest) if digest.revision == root.auth.revision => Ok(digest),
            _ => Ok(*self.digest.insert(AuthDigest::read(root)?)),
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
        let entry = client.connection.watches.get_mut(number);
        let Some(entry) = entry.filter(|entry| !entry.is_ending) else {
            return;
        };
        entry.is_ending = true;
        let stream = ClientStream {
            connection: client.id,
            number,
        };
        let all_watches = watches
            .keys_of(entry.id)
            .map(|keys| Target::Watch(keys.watch_id));
        let targets = all_watches.chain([Target::Call]);
        self.denied.extend(targets.map(|target| Denial {
            stream,
            target,
            error,
        }));
    }

    /// Continues the check by a root, which has this horizon, within the limits of a turn.
    pub fn run(
        &mut self,
        root: PinnedRoot<'_>,
        horizon: Horizon,
        watches: &mut Watches<WatchOwner>,
        workflows: &mut LockWorkflows,
        clients: &mut Clients,
    ) -> ReviewProgress {
        if self.state != root.auth {
            self.restart(root.auth, clients);
        }
        let mut cost = 0;
        while cost < limits::WATCH_REVIEWS_PER_TURN {
            cost += 1;
            if let Some(denial) = self.denied.pop_front() {
                if let Some(mut client) = clients.get(denial.stream.connection) {
                    denial.carry_out(&mut client, horizon, watches, workflows);
                }
            } else if let Some(stream) = self.unchecked.pop_front() {
                if let Some(mut client) = clients.get(stream.connection) {
                    cost += self.check(root, watches, &mut client, stream);
                    cost += self.check_proxy(root, watches, &mut client, stream);
                }
            } else {
                return ReviewProgress::Complete;
            }
        }
        ReviewProgress::Unfinished
    }

    /// Begins to check all streams by a new state of the auth store.
    fn restart(&mut self, state: AuthState, clients: &mut Clients) {
        self.state = state;
        self.unchecked.clear();
        if state.is_enabled {
            clients.for_each(|client| {
                for number in client.connection.watches.numbers() {
                    self.unchecked.push_back(ClientStream {
                        connection: client.id,
                        number,
                    });
                }
            });
        }
    }

    /// Checks the watches of a stream, unless its user has lost nothing; returns how many it has checked.
    fn check(
        &mut self,
        root: PinnedRoot<'_>,
        watches: &Watches<WatchOwner>,
        client: &mut Client<'_>,
        stream: ClientStream,
    ) -> usize {
        let ends_whole = ends_as_a_whole(client.connection, stream.number);
        let Some(entry) = client.connection.watches.get_mut(stream.number) else {
            return 0;
        };
        let mut call_error = None;
        let mut checked = 0;
        if may_have_lost_permissions(&mut client.shared.access, root, entry) {
            let address = client.connection.identity.address;
            for keys in watches.keys_of(entry.id) {
                checked += 1;
                let create = WatchCreate {
                    key: keys.key,
                    range_end: keys.range_end,
                    ..WatchCreate::default()
                };
                let class = Class::Keys(Subject::Watch(&create));
                let caller = entry.caller.as_ref();
                let Err(refusal) = client
                    .shared
                    .access
                    .check(root, caller, Moment::Later, class)
                else {
                    continue;
                };
                client
                    .shared
                    .audit_refusal(caller, address, Call("Watch", class), &refusal);
                match refusal {
                    Refusal::Denied(error) if ends_whole => call_error = Some(error),
                    Refusal::Denied(error) => {
                        let target = Target::Watch(keys.watch_id);
                        self.denied.push_back(Denial {
                            stream,
                            target,
                            error,
                        });
                    }
                    // The permissions cannot be read, so this watch must get no further events. Its connection is
                    // closed, because an unfinished review would hold up the events of all other watches.
                    Refusal::Damaged(error) => {
                        client.shared.report_damage(error);
                        client.abandon("the permissions for one of its watches are damaged");
                        return checked;
                    }
                }
            }
        }
        entry.permitted_at = root.auth.revision;
        if let Some(error) = call_error {
            self.end_call(watches, client, stream.number, error);
        }
        checked
    }

    /// Ends all watches of a proxy's stream if any user may have lost access; returns how many. Those that
    /// [`Review::check`] has denied end first, with their own reason.
    fn check_proxy(
        &mut self,
        root: PinnedRoot<'_>,
        watches: &Watches<WatchOwner>,
        client: &mut Client<'_>,
        stream: ClientStream,
    ) -> usize {
        let streams = &mut client.connection.watches;
        let is_proxy = streams.is_proxy(stream.number);
        let Some(entry) = streams.get_mut(stream.number).filter(|_| is_proxy) else {
            return 0;
        };
        let earlier = entry.proxy_digest.take();
        match self.digest(root) {
            Ok(digest) => entry.proxy_digest = Some(digest),
            Err(error) => {
                client.shared.report_damage(error);
            }
        }
        if let (Some(earlier), Some(digest)) = (earlier, entry.proxy_digest)
            && !digest.may_revoke_since(&earlier)
        {
            return 0;
        }
        let queued = self.denied.len();
        self.denied
            .extend(watches.keys_of(entry.id).map(|keys| Denial {
                stream,
                target: Target::Watch(keys.watch_id),
                error: AuthError::OldRevision,
            }));
        self.denied.len() - queued
    }
}

/// Returns whether a stream ends with all its watches if one of them is denied.
pub fn ends_as_a_whole(connection: &Connection, number: u64) -> bool {
    !connection.protocol.keeps_login()
        && !connection.lock_workflows.contains_key(&number)
        && !connection.watches.is_proxy(number)
}

/// Returns whether the user of a stream may have lost a permission since its watches were permitted.
fn may_have_lost_permissions(
    access: &mut Access,
    root: PinnedRoot<'_>,
    stream: &WatchStream,
) -> bool {
    let caller = stream.caller.as_ref();
    let verdict = access.check(root, caller, Moment::Later, Class::User);
    let permissions = verdict
        .ok()
        .and_then(|authorization| authorization.permissions);
    permissions.is_none_or(|permissions| permissions.restricted_revision > stream.permitted_at)
}

impl Denial {
    /// Ends the watch or the call, unless its stream has ended.
    fn carry_out(
        self,
        client: &mut Client<'_>,
        horizon: Horizon,
        watches: &mut Watches<WatchOwner>,
        workflows: &mut LockWorkflows,
    ) {
        let Some(stream) = client.connection.watches.get(self.stream.number) else {
            return;
        };
        let Target::Watch(watch) = self.target else {
            return self.close_call(client);
        };
        let is_call_ending = stream.is_ending;
        let progress = watches.progress_of(stream.id, watch);
        let Some(next) = watches.next_revision_of(stream.id, watch) else {
            return;
        };
        watches.cancel(stream.id, watch);
        // The client may log in and resume the watch, after the last revision that it has heard of. For a quiet watch,
        // that revision may be compacted, so the watch first gets its progress. This is done for every denial: a login
        // may help even against a missing permission, if the user came from a certificate.
        if let Some(revision) = progress
            && horizon.compacted > 0
        {
            self.report_progress(client, watch, revision);
        }
        if !is_call_ending {
            self.report_cancellation(client, watch, next, workflows);
        }
    }

    fn close_call(&self, client: &mut Client<'_>) {
        client.shared.access.counts.add_refusal(self.error);
        let status = Status::new(Code::Unavailable, self.error.message());
        client.close_call(self.stream.number, Some(status));
    }

    /// Sends the last progress of a watch, unless it belongs to a lock workflow.
    fn report_progress(&self, client: &mut Client<'_>, watch: i64, revision: i64) {
        let number = self.stream.number;
        if !client.connection.lock_workflows.contains_key(&number) {
            let header = client.shared.header_at(revision);
            client.write(|to| respond::watch_progress(to, &header, number, &[watch]));
        }
    }

    /// Reports why a watch has ended before the revision `next`, to its lock workflow or else to its client.
    fn report_cancellation(
        &self,
        client: &mut Client<'_>,
        watch: i64,
        next: i64,
        workflows: &mut LockWorkflows,
    ) {
        let number = self.stream.number;
        client.shared.access.counts.add_refusal(self.error);
        if let Some(&workflow) = client.connection.lock_workflows.get(&number) {
            return workflows.deny_watch(workflow, self.error);
        }
        let header = client.shared.header;
        let reason = self.error.message();
        client.write(|to| {
            if to.protocol.encoding() == Encoding::Etcd {
                respond::watch_compacted(to, &header, number, watch, next, reason);
            } else {
                respond::watch_cancelled(
                    to,
                    &header,
                    number,
                    watch,
                    respond::NOT_COMPACTED,
                    reason,
                );
            }
        });
    }
}
