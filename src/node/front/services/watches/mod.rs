//! The watches of a front's connections: their requests, and their state as reported to the
//! replica. [`writer`] delivers the events.

mod buffers;
mod chunked_delivery;
mod large_revision;
mod messages;
pub mod queue_events;
mod review;
pub mod writer;

use crate::access::identity::Caller;
use crate::config::FrontConfig;
use crate::connections::clients::Client;
use crate::connections::connection::Connection;
use crate::connections::respond;
use crate::connections::watch_streams::{Turn, WatchStream};
use crate::flow_control::turn::TurnContext;
use crate::requests::ids::{ConnectionId, QueueId, WatchOwner};
use crate::waiting::waiter::RequestInfo;
use crate::watch::{StreamId, WatchConfig, WatchLimits, WatchTurnLimits, Watches};
use buffers::EventBuffers;
use queue_events::{QueueEvent, QueueEvents};
use quoin_etcd::client_library::ClientLibrary;
use quoin_node_base::messages::{FrontId, FrontMessage};
use quoin_node_base::watch_filter::WatchFilter;
use quoin_protocol::api::{
    self, AuthError, ClaimPrefixes, WatchCreate, WatchRefusal, WatchRequest,
};
use quoin_protocol::wire;
use quoin_state::limits;
use quoin_storage::mvcc::Horizon;
use review::{Review, ends_as_a_whole};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// The paused watch streams of a connection that continue together when its client has read.
const WATCH_STREAMS_RESUMED: usize = 256;
/// Unread watch output that each client may have, however much the others have.
const WATCH_OUTPUT_RESERVED: usize = 8 * limits::KIB;

/// Stands for the revision of the auth store if the permissions for a watch were not checked.
const UNCHECKED: u64 = 0;

/// The state of a front's watches, as reported to the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchState {
    /// Whether the front has watches.
    pub on: bool,
    /// The revision up to which all watches that keep up have received their events.
    pub seen: i64,
}

/// A measurement of how long the events of a new root take to reach the live watches.
#[derive(Debug, Clone, Copy)]
struct DeliveryTiming {
    published_ns: u64,
    /// The revision of the root, once a turn has read it.
    revision: Option<i64>,
}

/// The watches of a front.
#[derive(Debug)]
pub struct FrontWatches {
    matcher: Watches<WatchOwner>,
    /// Whether a newer root may have been published.
    published: bool,
    /// Whether watches were paused by the front's limit on output, and not by their connection's. Their own clients
    /// cannot end such a pause by reading, so the tick wakes all watches once the front is below the limit.
    starved: bool,
    /// The connections that had capacity for more waiting streams than [`FrontWatches::wake`] continues at a time.
    resuming: BTreeSet<ConnectionId>,
    /// The state last reported to the replica.
    reported: WatchState,
    /// The filter last reported to the replica.
    reported_filter: Option<Arc<WatchFilter>>,
    /// The turns in a row that have delivered no event; `None` if the front never sleeps, because it shares the
    /// replica's worker.
    idle_turns: Option<usize>,
    /// The newest compacted revision. Its purge may be waiting for this front's watches, so the front reports to the
    /// replica when they have received that revision.
    compacted: Option<i64>,
    timing: Option<DeliveryTiming>,
    review: Review,
    buffers: EventBuffers,
    queue_events: QueueEvents,
}

impl FrontWatches {
    pub fn new(config: &FrontConfig) -> FrontWatches {
        let idle_turns = config.has_own_worker.then_some(0);
        let config = WatchConfig {
            progress_interval_ns: config.watch_progress_ns,
            limits: config.watch_limits,
            turn: WatchTurnLimits::default(),
            seed: config.seed,
            hash_seed: config.hash_seed,
        };
        FrontWatches {
            matcher: Watches::new(config),
            published: false,
            starved: false,
            resuming: BTreeSet::new(),
            reported: WatchState { on: false, seen: 0 },
            reported_filter: None,
            idle_turns,
            compacted: None,
            timing: None,
            review: Review::default(),
            buffers: EventBuffers::default(),
            queue_events: QueueEvents::default(),
        }
    }

    /// Returns what matches events with the watches, for questions about them.
    pub fn matcher(&self) -> &Watches<WatchOwner> {
        &self.matcher
    }

    /// Replaces the limits for further watches and streams.
    pub fn set_limits(&mut self, limits: WatchLimits) {
        self.matcher.set_limits(limits);
    }

    /// Records the end of a turn of the front.
    pub fn end_turn(&mut self, now_ns: u64) {
        self.matcher.count_turn(now_ns);
    }

    /// Lets the watches that wait for pages look for them again.
    pub fn pages_loaded(&mut self) {
        self.matcher.pages_loaded();
    }

    pub fn has_work(&self) -> bool {
        self.has_events()
            || self.matcher.are_far_behind()
            || self.changed_state().is_some()
            || self.has_changed_filter()
    }

    /// Returns whether there may be something to deliver.
    pub fn has_events(&self) -> bool {
        self.published
            || !self.resuming.is_empty()
            || self.review.has_work()
            || self.matcher.has_work()
    }

    /// Returns the state to report to the replica, if it has changed.
    fn changed_state(&self) -> Option<WatchState> {
        let state = WatchState {
            on: !self.matcher.is_empty(),
            seen: self.matcher.delivered(),
        };
        let has_passed_compaction = self
            .compacted
            .is_some_and(|compacted| self.reported.seen < compacted && state.seen >= compacted);
        let has_changed = state.on != self.reported.on || (state.on && has_passed_compaction);
        has_changed.then_some(state)
    }

    /// Returns the state to report to the replica, if it has changed since the last call.
    pub fn take_state(&mut self) -> Option<WatchState> {
        let state = self.changed_state()?;
        self.reported = state;
        Some(state)
    }

    /// Returns whether the front has watches for which it is woken with every root.
    pub fn are_awake(&self) -> bool {
        !self.matcher.is_empty() && self.matcher.filter().is_none()
    }

    fn has_changed_filter(&self) -> bool {
        self.matcher.filter().map(Arc::as_ptr) != self.reported_filter.as_ref().map(Arc::as_ptr)
    }

    /// Returns the message that reports the filter of `front`, if that has changed since the last call.
    pub fn take_filter(&mut self, front: FrontId) -> Option<FrontMessage> {
        if !self.has_changed_filter() {
            return None;
        }
        self.reported_filter = self.matcher.filter().cloned();
        let filter = self.reported_filter.clone();
        Some(FrontMessage::FilterRoots { front, filter })
    }

    /// Records whether a turn has delivered events. After several turns without any, the front *sleeps*: it gives the
    /// replica a filter, and is woken only for roots that may match its watches.
    fn count_turn(&mut self, has_delivered: bool) {
        if let Some(idle_turns) = &mut self.idle_turns {
            *idle_turns = if has_delivered { 0 } else { *idle_turns + 1 };
            self.matcher.sleep_if_idle(*idle_turns);
            if self.matcher.filter().is_some() {
                *idle_turns = 0;
            }
        }
    }

    /// Records that a newer root has been published.
    pub fn root_published(&mut self, now_ns: u64) {
        self.published = true;
        self.timing.get_or_insert(DeliveryTiming {
            published_ns: now_ns,
            revision: None,
        });
    }

    /// Records the root from which a turn delivers events.
    fn note_root(&mut self, horizon: Horizon) {
        self.compacted = self.compacted.max(Some(horizon.compacted));
        if let Some(timing) = &mut self.timing {
            timing.revision.get_or_insert(horizon.revision);
        }
    }

    /// Returns when the timed revision was published, if all live watches have received it since
    /// the last call. Only one revision is timed at a time; those published in the meantime are
    /// not.
    pub fn take_delivered_since(&mut self) -> Option<u64> {
        let timing = self.timing?;
        if self.matcher.is_empty() {
            self.timing = None;
            return None;
        }
        if self.matcher.head() < timing.revision? {
            return None;
        }
        self.timing = None;
        Some(timing.published_ns)
    }

    /// Serves a request on a watch stream.
    pub fn serve(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        request: &WatchRequest<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let number = info.number;
        let view = turn
            .view()
            .map_err(|error| client.shared.report_damage(error))?;
        let header = client.shared.header_at(view.horizon().revision);
        match (request, client.connection.watches.id_of(number)) {
            (WatchRequest::Create(create), stream) => {
                let is_first = stream.is_none_or(|id| self.matcher.keys_of(id).next().is_none());
                self.serve_create(client, info, create, &header);
                if is_first && client.connection.watches.is_proxy(number) {
                    self.record_digest(client, number, turn);
                }
            }
            (WatchRequest::Cancel { watch_id }, Some(stream)) => {
                let existed = self.matcher.cancel(stream, *watch_id);
                if existed {
                    client.write(|to| {
                        respond::watch_cancelled(
                            to,
                            &header,
                            number,
                            *watch_id,
                            respond::NOT_COMPACTED,
                            "",
                        );
                    });
                }
            }
            (WatchRequest::Progress, Some(stream)) => self.matcher.request_progress(stream),
            (WatchRequest::Close, _) => {
                self.close(client.connection, number);
                client.write(|connection| {
                    wire::encode_watch_closed(&header, number, connection.output.buffer());
                });
            }
            (WatchRequest::Cancel { .. } | WatchRequest::Progress, None) => {}
        }
        Ok(())
    }

    /// Records the users and roles with which the watches of a proxy's stream begin.
    fn record_digest(&mut self, client: &mut Client<'_>, number: u64, turn: &mut TurnContext<'_>) {
        if let Some(stream) = client.connection.watches.get_mut(number) {
            let root = turn.root().ok().filter(|root| root.auth.is_enabled);
            // If the users are damaged, the next review reports that, and ends the watches.
            stream.proxy_digest = root.and_then(|root| self.review.digest(root).ok());
        }
    }

    /// Creates a watch at the revision of `header`, and responds with its id or a refusal.
    fn serve_create(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        create: &WatchCreate<'_>,
        header: &api::Header,
    ) {
        let auth_context = info.envelope.auth_context();
        let permitted_at = auth_context.map_or(UNCHECKED, |context| context.revision);
        let owner = WatchOwner {
            connection: client.id,
            stream: info.number,
            lock_workflow: None,
        };
        let created = self.create(
            client,
            owner,
            info.caller,
            permitted_at,
            create,
            header.revision,
        );
        match created {
            Ok(watch) => client.write(|to| respond::watch_created(to, header, info.number, watch)),
            Err(refusal) => self.refuse(client, info.number, create, header, refusal),
        }
    }

    /// Reports why a watch was not created.
    ///
    /// etcd has no limit on watches, and among its client libraries only clientv3 reliably reports a refusal to the
    /// application. So when the limit is reached, the other libraries get the two messages with which etcd answers a
    /// watch whose start is compacted, which they do report.
    fn refuse(
        &mut self,
        client: &mut Client<'_>,
        number: u64,
        create: &WatchCreate<'_>,
        header: &api::Header,
        why: WatchRefusal,
    ) {
        let library = client.connection.watches.libraries.get(&number);
        if why == WatchRefusal::TooMany
            && library.is_some_and(|library| *library != ClientLibrary::ClientV3)
        {
            return self.refuse_as_compacted(client, number, create, header, why.reason());
        }
        client.write(|to| respond::watch_refused(to, header, number, why.reason()));
    }

    /// Refuses a watch with the two messages for a compacted start. These need an id, so a watch that can get none is
    /// refused in the ordinary way.
    fn refuse_as_compacted(
        &mut self,
        client: &mut Client<'_>,
        number: u64,
        create: &WatchCreate<'_>,
        header: &api::Header,
        reason: &str,
    ) {
        let stream = client.connection.watches.id_of(number);
        let watch = stream.and_then(|id| self.matcher.choose_id(id, create.watch_id).ok());
        let Some(watch) = watch else {
            return client.write(|to| respond::watch_refused(to, header, number, reason));
        };
        let start = match create.start_revision {
            ..=0 => header.revision + 1,
            start => start,
        };
        client.write(|to| {
            respond::watch_created(to, header, number, watch);
            respond::watch_compacted(to, header, number, watch, start, reason);
        });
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
        let stream = match client.connection.watches.get_mut(owner.stream) {
            Some(stream) => {
                self.update_caller(stream, owner, caller, permitted_at);
                stream.id
            }
            None => self.open_stream(client.connection, owner, caller, permitted_at)?,
        };
        self.matcher
            .create(stream, create, revision, client.shared.now_ns())
    }

    /// Records who creates another watch on a stream. All its watches need this caller's permissions.
    fn update_caller(
        &mut self,
        stream: &mut WatchStream,
        owner: WatchOwner,
        caller: Option<&Rc<Caller>>,
        permitted_at: u64,
    ) {
        let user = |caller: Option<&Rc<Caller>>| caller.and_then(|caller| caller.user());
        if permitted_at != UNCHECKED && user(stream.caller.as_ref()) != user(caller) {
            // A native connection has logged in as another user. The stream's earlier watches were permitted for the
            // previous user, so they have to be checked again.
            stream.permitted_at = UNCHECKED;
            self.review.add(owner);
        }
        stream.permitted_at = stream.permitted_at.min(permitted_at);
        stream.caller = caller.cloned();
    }

    fn open_stream(
        &mut self,
        connection: &mut Connection,
        owner: WatchOwner,
        caller: Option<&Rc<Caller>>,
        permitted_at: u64,
    ) -> Result<StreamId, WatchRefusal> {
        let same_client = connection.watches.ids().next();
        // Only native streams are limited here. A call of etcd's API has already passed the limit on calls, which can
        // also free places by ending leaked streams.
        if !connection.protocol.has_call_streams()
            && !self.matcher.has_capacity_for_stream(same_client)
        {
            return Err(WatchRefusal::TooMany);
        }
        let id = self.matcher.open(owner, same_client);
        let stream = WatchStream {
            id,
            caller: caller.cloned(),
            permitted_at,
            proxy_digest: None,
            stalled: false,
            turn: Turn::default(),
            is_ending: false,
            requires_leader: false,
        };
        connection.watches.open(owner.stream, stream);
        if owner.lock_workflow.is_some() {
            self.review.add(owner);
        }
        Ok(id)
    }

    /// Refuses a new watch for its user.
    pub fn deny(
        &mut self,
        client: &mut Client<'_>,
        number: u64,
        create: &WatchCreate<'_>,
        error: AuthError,
    ) {
        // The stream began before authentication was enabled, so its client may have a password but no token. The whole
        // call ends, which makes the client log in and create its watches again; see `review`.
        let stream = client.connection.watches.get(number);
        let is_unchecked = stream.is_some_and(|stream| stream.permitted_at == UNCHECKED);
        if is_unchecked && ends_as_a_whole(client.connection, number) {
            return self.review.end_call(&self.matcher, client, number, error);
        }
        client.shared.access.counts.add_refusal(error);
        let header = client.shared.header;
        let reason = respond::watch_denial(client.connection, error);
        // The proxy sets both options on every watch, so other users of grpc-go mostly get etcd's refusal.
        if client.connection.watches.is_proxy(number) && create.prev_kv && create.progress_notify {
            // The proxy would drop a refusal, and leave its client's watch open without events.
            self.prepare_proxy_denial(client, number, error);
            return self.refuse_as_compacted(client, number, create, &header, &reason);
        }
        client.write(|to| respond::watch_refused(to, &header, number, &reason));
    }

    /// Opens a proxy's stream, so that a denied watch gets an id of its own. If the stream's token is no longer valid,
    /// this ends its other watches: the proxy keeps the stream and the token for as long as it has any.
    fn prepare_proxy_denial(&mut self, client: &mut Client<'_>, number: u64, error: AuthError) {
        let owner = WatchOwner {
            connection: client.id,
            stream: number,
            lock_workflow: None,
        };
        match client.connection.watches.get_mut(number) {
            // The stream gets no caller, because the token has not been admitted. No limit applies to such a call.
            None => _ = self.open_stream(client.connection, owner, None, UNCHECKED),
            Some(_) if error == AuthError::PermissionDenied => {}
            Some(stream) => {
                stream.proxy_digest = None;
                self.review.add(owner);
            }
        }
    }

    /// Closes a stream of a connection, if it is open, and its watches.
    pub fn close(&mut self, connection: &mut Connection, number: u64) {
        if let Some(id) = connection.watches.close(number) {
            self.matcher.close(id);
        }
    }

    /// Closes all watch streams of a connection.
    pub fn close_all(&mut self, connection: &mut Connection) {
        connection.watches.close_all(|id| self.matcher.close(id));
    }

    /// Ends the native streams of a connection that require a leader, each with an error.
    pub fn end_without_leader(&mut self, client: &mut Client<'_>) {
        for number in client.connection.watches.requiring_leader() {
            self.close(client.connection, number);
            client.refuse(number, api::Error::NoLeader);
        }
    }

    /// Records whether the client of a call has stopped reading its messages. Until it reads again,
    /// nothing more is written for the call's watches.
    pub fn set_stalled(&mut self, client: &mut Client<'_>, number: u64, stalled: bool) {
        if let Some(stream) = client.connection.watches.get_mut(number) {
            stream.stalled = stalled;
            if !stalled {
                client.connection.watches.wait(number);
                self.wake(client);
            }
        }
    }

    /// Continues the next waiting streams of a connection, if its client has read enough. The first may already use up
    /// its capacity, so further ones follow only with the next delivery.
    pub fn wake(&mut self, client: &mut Client<'_>) {
        if !client.connection.watches.has_waiting() || output_budget(client) == 0 {
            return;
        }
        let watches = &mut client.connection.watches;
        let waiting = std::iter::from_fn(|| watches.next_waiting());
        for id in waiting.take(WATCH_STREAMS_RESUMED) {
            self.matcher.wake(id);
        }
        if watches.has_waiting() {
            self.resuming.insert(client.id);
        }
    }

    // ---- queues with waiters

    /// Begins to report the items of a queue that are created after `revision`, and its marks that are deleted. That
    /// must be the revision of the newest root.
    pub fn watch_queue(
        &mut self,
        queue: QueueId,
        prefixes: ClaimPrefixes<'_>,
        revision: i64,
        now_ns: u64,
    ) -> Result<StreamId, WatchRefusal> {
        queue_events::open_stream(&mut self.matcher, queue, prefixes, revision, now_ns)
    }

    /// Undoes [`FrontWatches::watch_queue`].
    pub fn unwatch_queue(&mut self, stream: StreamId) {
        self.matcher.close(stream);
    }

    pub fn has_queue_events(&self) -> bool {
        !self.queue_events.is_empty()
    }

    pub fn next_queue_event(&mut self) -> Option<(QueueId, QueueEvent)> {
        self.queue_events.pop()
    }

    /// Drops the events of all queues, and frees their memory.
    pub fn drop_queue_events(&mut self) {
        self.queue_events = QueueEvents::default();
    }
}

/// Returns how many bytes watches may write to a connection now. The more unread bytes all clients
/// have together, the less each may have, so that a thousand stalled clients do not hold a thousand
/// times the limit of one.
pub fn output_budget(client: &Client<'_>) -> usize {
    let (budgets, output) = (&client.shared.budgets, &client.connection.output);
    // A client with unread output leaves half of the front's budget to those that have read theirs.
    let half = budgets.limits.scale(limits::WATCH_OUTPUT_PER_FRONT) / 2;
    let yields = budgets.watch_bytes() >= half && output.backlog() > 0;
    if yields || output.watch_backlog() >= limits::WATCH_OUTPUT_PER_CONNECTION {
        return 0;
    }
    let unsent_bytes = budgets.used().output_bytes;
    let free = limits::WATCH_OUTPUT_SHARED.saturating_sub(unsent_bytes);
    let share = (free / limits::WATCH_OUTPUT_DIVISOR).max(WATCH_OUTPUT_RESERVED);
    // Bytes that the client has not read yet count against its share.
    share.saturating_sub(output.watch_backlog())
}
