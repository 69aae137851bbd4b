//! The watches of a front's connections: their requests, and their state as reported to the
//! replica. [`writer`] delivers the events.

mod review;
pub mod writer;

use super::access::identity::Caller;
use super::config::FrontConfig;
use super::connections::clients::Client;
use super::connections::connection::{Connection, WatchStream};
use super::connections::respond;
use super::ids::WatchOwner;
use super::requests::pending::RequestInfo;
use super::turn::TurnContext;
use crate::watch::{WatchConfig, WatchTurnLimits, Watches};
use quoin_protocol::api::{self, AuthError, WatchCreate, WatchRefusal, WatchRequest};
use quoin_protocol::wire;
use quoin_state::limits;
use review::Review;
use std::rc::Rc;

/// The state of a front's watches, as reported to the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchState {
    /// Whether the front has watches.
    pub on: bool,
    /// The revision up to which all watches that keep up have received their events.
    pub seen: i64,
}

/// The watches of a front.
#[derive(Debug)]
pub struct FrontWatches {
    pub registry: Watches<WatchOwner>,
    /// Whether a newer root may have been published.
    pub published: bool,
    /// Whether watches were paused by the front's limit, not by their connection's.
    pub starved: bool,
    /// The state last reported to the replica.
    reported: WatchState,
    /// The newest compacted revision, whose purge may be waiting for this front.
    pub compacted: i64,
    /// The current measurement of how long the events of a new root take to reach the live watches:
    /// when the root was published, and its revision once that has been read.
    pub timed: Option<(u64, Option<i64>)>,
    review: Review,
}

impl FrontWatches {
    pub fn new(config: &FrontConfig) -> FrontWatches {
        let config = WatchConfig {
            progress_interval_ns: config.watch_progress_ns,
            limits: config.watch_limits,
            turn: WatchTurnLimits::default(),
            seed: config.seed,
            hash_seed: config.hash_seed,
        };
        FrontWatches {
            registry: Watches::new(config),
            published: false,
            starved: false,
            reported: WatchState { on: false, seen: 0 },
            compacted: -1,
            timed: None,
            review: Review::default(),
        }
    }

    pub fn has_work(&self) -> bool {
        self.has_events() || self.update().is_some()
    }

    /// Returns whether there may be something to deliver.
    pub fn has_events(&self) -> bool {
        self.published || self.review.has_work() || self.registry.has_work()
    }

    /// Returns the state to report to the replica, if it has changed.
    fn update(&self) -> Option<WatchState> {
        let (on, seen) = (!self.registry.is_empty(), self.registry.delivered());
        let passed = self.reported.seen < self.compacted && seen >= self.compacted;
        (on != self.reported.on || on && passed).then_some(WatchState { on, seen })
    }

    /// Returns the state to report to the replica, if it has changed since the last call.
    pub fn take_state(&mut self) -> Option<WatchState> {
        let update = self.update()?;
        self.reported = update;
        Some(update)
    }

    /// Records that a newer root has been published.
    pub fn root_published(&mut self, now_ns: u64) {
        self.published = true;
        self.timed.get_or_insert((now_ns, None));
    }

    /// Returns when the timed revision was published, if all live watches have received it since
    /// the last call. Only one revision is timed at a time; those published in the meantime are
    /// not.
    pub fn take_delivered_since(&mut self) -> Option<u64> {
        let (since_ns, revision) = self.timed?;
        if self.registry.is_empty() {
            self.timed = None;
            return None;
        }
        if self.registry.head() < revision? {
            return None;
        }
        self.timed = None;
        Some(since_ns)
    }

    /// Serves a request on a watch stream.
    pub fn serve(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        request: &WatchRequest<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let (number, view) = (info.number, turn.view());
        let view = view.map_err(|error| client.shared.report_damage(error))?;
        let revision = view.horizon().revision;
        let header = client.shared.header_at(revision);
        match (request, client.connection.stream(number)) {
            (WatchRequest::Create(create), _) => {
                let permitted_at = info
                    .envelope
                    .auth_context()
                    .map_or(0, |auth_context| auth_context.revision);
                let owner = WatchOwner {
                    connection: client.id,
                    stream: number,
                    lock_workflow: None,
                };
                let made = self.create(client, owner, info.caller, permitted_at, create, revision);
                let (watch, reason) = match made {
                    Ok(watch) => (watch, ""),
                    Err(refusal) => (-1, refusal.reason()),
                };
                client.write(|to| respond::watch_created(to, &header, number, watch, reason));
            }
            (WatchRequest::Cancel { watch_id }, Some(stream)) => {
                if self.registry.cancel(stream, *watch_id) {
                    client.write(|connection| {
                        respond::watch_cancelled(connection, &header, number, *watch_id, 0, "");
                    });
                }
            }
            (WatchRequest::Progress, Some(stream)) => self.registry.request_progress(stream),
            (WatchRequest::Close, _) => {
                self.close(client.connection, number);
                client.write(|connection| {
                    wire::encode_watch_closed(&header, number, &mut connection.output);
                });
            }
            (WatchRequest::Cancel { .. } | WatchRequest::Progress, None) => {}
        }
        Ok(())
    }

    /// Creates a watch on the stream of `owner`, which is opened if it does not exist. `revision`
    /// is the store's current revision. The watch is for `caller`, and was permitted by the revision
    /// `permitted_at` of the auth store; 0 if it was not checked.
    pub fn create(
        &mut self,
        client: &mut Client<'_>,
        owner: WatchOwner,
        caller: Option<&Rc<Caller>>,
        permitted_at: u64,
        create: &WatchCreate<'_>,
        revision: i64,
    ) -> Result<i64, WatchRefusal> {
        let streams = &mut client.connection.streams;
        let is_full = streams.len() >= limits::WATCH_STREAMS_PER_CONNECTION;
        let id = match streams.get_mut(&owner.stream) {
            Some(stream) => {
                let user = |caller: Option<&Rc<Caller>>| caller.and_then(|caller| caller.user());
                if permitted_at != 0 && user(stream.caller.as_ref()) != user(caller) {
                    // A native connection has logged in as another user.
                    stream.permitted_at = 0;
                    self.review.add(client.id, owner.stream);
                }
                stream.permitted_at = stream.permitted_at.min(permitted_at);
                stream.caller = caller.cloned();
                stream.id
            }
            None if is_full => {
                return Err(WatchRefusal::TooMany);
            }
            None => {
                let beside = streams.values().next().map(|open| open.id);
                let id = self.registry.open(owner, beside)?;
                streams.insert(
                    owner.stream,
                    WatchStream {
                        id,
                        caller: caller.cloned(),
                        permitted_at,
                        stalled: false,
                        is_ending: false,
                        requires_leader: false,
                    },
                );
                if owner.lock_workflow.is_some() {
                    self.review.add(client.id, owner.stream);
                }
                id
            }
        };
        (self.registry).create(id, create, revision, client.shared.now_ns)
    }

    /// Refuses a new watch for its user.
    pub fn deny(&mut self, client: &mut Client<'_>, number: u64, error: AuthError) {
        // Authentication has only just been enabled, so the client may have a password and no token.
        let stream = client.connection.streams.get(&number);
        if client.connection.calls.is_some() && stream.is_some_and(|of| of.permitted_at == 0) {
            return self.review.end_call(&self.registry, client, number, error);
        }
        client.shared.access.counts.add_refusal(error);
        let header = client.shared.header;
        let reason = respond::watch_denial(client.connection, error);
        client.write(|connection| respond::watch_created(connection, &header, number, -1, &reason));
    }

    /// Closes a stream of a connection, if it is open, and its watches.
    pub fn close(&mut self, connection: &mut Connection, number: u64) {
        if let Some(stream) = connection.streams.remove(&number) {
            self.registry.close(stream.id);
        }
    }

    /// Closes all watch streams of a connection.
    pub fn close_all(&mut self, connection: &mut Connection) {
        for stream in std::mem::take(&mut connection.streams).into_values() {
            self.registry.close(stream.id);
        }
    }

    /// Ends the native streams of a connection that require a leader, each with an error.
    pub fn end_without_leader(&mut self, client: &mut Client<'_>) {
        let streams = client.connection.streams.iter();
        let ending = streams.filter(|(_, stream)| stream.requires_leader);
        for number in ending.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.close(client.connection, number);
            client.refuse(number, api::Error::NoLeader);
        }
    }

    /// Records whether the client of a call has stopped reading its messages. Until it reads again,
    /// nothing more is written for the call's watches.
    pub fn set_stalled(&mut self, connection: &mut Connection, number: u64, stalled: bool) {
        if let Some(stream) = connection.streams.get_mut(&number) {
            stream.stalled = stalled;
            if !stalled {
                self.registry.wake(stream.id);
            }
        }
    }

    /// Continues the watches of a connection if its client has read enough.
    pub fn wake(&mut self, client: &mut Client<'_>) {
        if client.connection.watch_blocked && output_budget(client) > 0 {
            client.connection.watch_blocked = false;
            for stream in client.connection.streams.values() {
                self.registry.wake(stream.id);
            }
        }
    }
}

/// Returns how many bytes watches may write to a connection now. The more unread bytes all clients
/// have together, the less each may have, so that a thousand stalled clients do not hold a thousand
/// times the limit of one.
pub fn output_budget(client: &Client<'_>) -> usize {
    if client.connection.blocks_watches() {
        return 0;
    }
    let unsent_bytes = client.shared.budgets.output_bytes;
    let free = limits::WATCH_OUTPUT_SHARED.saturating_sub(unsent_bytes);
    let share = (free / limits::WATCH_OUTPUT_DIVISOR).max(limits::WATCH_OUTPUT_RESERVED);
    // Bytes that the client has not read yet count against its share.
    share.saturating_sub(client.connection.watch_backlog())
}
