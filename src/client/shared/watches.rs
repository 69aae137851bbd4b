//! The watches of a stream, without a socket: which requests a new connection needs, and how the
//! server's replies are interpreted.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use super::heartbeat::Heartbeat;
use super::leader_check::{CHECK_ID, LeaderCheck};
use super::login::{ConnectionLogin, LOGIN_ID};
use super::probe::PROBE_ID;
use crate::{
    ClientError,
    raw::{Connection, RawReply},
};
use quoin_protocol::api::{AuthError, Error, OwnedEvent, WatchCreate, WatchRequest};
use quoin_protocol::wire::{Reply, Unencodable};

/// The id of the connection's only watch stream.
const STREAM: u64 = 1;
/// The maximum number of watches that are requested before the server has answered. It is small
/// enough that client and server never both wait for the other to read.
const REQUESTED_MAX: usize = 256;

/// The id of a watch within its stream. It stays the same when the client reconnects, and is never
/// reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(i64);

/// A message of a watch stream.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchMessage {
    /// A watch has been created. It receives every event from its start revision on or, if it has
    /// none, every event after `revision`.
    Created {
        /// The watch.
        watch: WatchId,
        /// The store's current revision.
        revision: i64,
    },
    /// Keys have changed. The events of one revision always arrive together.
    Events {
        /// The watches that match all of these events.
        watches: Vec<WatchId>,
        /// The events in the order of their revisions; never empty.
        events: Vec<OwnedEvent>,
    },
    /// These watches have received every event up to a revision.
    Progress {
        /// The watches.
        watches: Vec<WatchId>,
        /// The revision up to which the watches have received every event.
        revision: i64,
    },
    /// A watch has ended; nothing more follows for it.
    Ended {
        /// The watch.
        watch: WatchId,
        /// Why the watch ended.
        reason: WatchEnd,
    },
}

/// Why a watch ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEnd {
    /// The user cancelled the watch.
    Cancelled,
    /// Events that the watch had not received were compacted. Read the current state; a new watch
    /// may start at `revision` or later.
    Compacted {
        /// The oldest revision at which a watch can start.
        revision: i64,
    },
    /// The server refused or ended the watch, or one revision has more events than the client may
    /// hold ([`crate::raw::Options::reply_bytes_max`]).
    Refused {
        /// The reason.
        reason: String,
    },
}

impl WatchEnd {
    /// Returns why the server has refused or ended the watch for its user, if it has.
    pub fn auth_error(&self) -> Option<AuthError> {
        match self {
            WatchEnd::Refused { reason } => AuthError::from_message(reason),
            _ => None,
        }
    }
}

/// A watch as the user created it, and its progress.
#[derive(Debug)]
struct Entry {
    key: Vec<u8>,
    range_end: Vec<u8>,
    /// The request without `key`, `range_end` and `start_revision`.
    create: WatchCreate<'static>,
    /// The first revision that has not been delivered; 0 until the server has reported where the
    /// watch starts.
    next: i64,
    /// Whether the server has confirmed the watch, on any connection.
    created: bool,
    /// Whether the server has confirmed the watch on this connection.
    active: bool,
    /// Whether the user has cancelled the watch. It is then not requested on another connection.
    cancelled: bool,
    /// The first fragments of a revision whose remaining events have not arrived yet.
    fragments: Vec<OwnedEvent>,
    /// How often the watch has been requested again for lack of a valid token, since it was last confirmed.
    logins: u32,
}

/// The watches of a stream.
#[derive(Debug, Default)]
pub struct Watches {
    entries: BTreeMap<i64, Entry>,
    last_id: i64,
    /// Watches still to be requested on this connection.
    to_request: VecDeque<i64>,
    /// Watches that were requested and not yet confirmed, in the order of the requests.
    requested: VecDeque<i64>,
    /// Watches that were requested on this connection and are still to be cancelled.
    to_cancel: Vec<i64>,
    request_progress: bool,
    /// Whether the last request for progress was the application's. A reply does not name its request.
    shows_progress: bool,
    /// How many requests for progress may still get a reply.
    unanswered_progress: u32,
    pub check: LeaderCheck,
    /// `None` if this connection never logs in.
    login: Option<ConnectionLogin>,
    undelivered: VecDeque<WatchMessage>,
    /// The size of the held fragments in bytes.
    fragment_bytes: usize,
    /// The number of connections that have been opened.
    pub connections: u64,
}

impl Watches {
    pub fn add(&mut self, create: &WatchCreate<'_>) -> WatchId {
        self.last_id += 1;
        let id = self.last_id;
        let entry = Entry {
            key: create.key.to_vec(),
            range_end: create.range_end.to_vec(),
            next: create.start_revision,
            create: WatchCreate {
                key: &[],
                range_end: &[],
                start_revision: 0,
                watch_id: id,
                // The fragments are joined here.
                fragment: true,
                ..*create
            },
            created: false,
            active: false,
            cancelled: false,
            fragments: Vec::new(),
            logins: 0,
        };
        self.entries.insert(id, entry);
        self.to_request.push_back(id);
        WatchId(id)
    }

    pub fn cancel(&mut self, watch: WatchId) {
        let Some(entry) = self.entries.get_mut(&watch.0) else {
            return;
        };
        if std::mem::replace(&mut entry.cancelled, true) {
            return;
        }
        if let Some(at) = self.to_request.iter().position(|id| *id == watch.0) {
            self.to_request.remove(at);
            self.end(watch.0, WatchEnd::Cancelled);
        } else {
            self.to_cancel.push(watch.0);
        }
    }

    pub fn request_progress(&mut self) {
        self.request_progress = true;
    }

    /// Records that a connection was opened: all watches must be requested again.
    pub fn connected(&mut self, login: Option<ConnectionLogin>) {
        self.connections += 1;
        self.to_cancel.clear();
        let cancelled = self.entries.iter().filter(|(_, entry)| entry.cancelled);
        for id in cancelled.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.end(id, WatchEnd::Cancelled);
        }
        self.requested.clear();
        self.unanswered_progress = 0;
        self.check = LeaderCheck::new(login.is_some());
        self.login = login;
        self.to_request = self.entries.keys().copied().collect();
        self.fragment_bytes = 0;
        for entry in self.entries.values_mut() {
            entry.active = false;
            entry.fragments = Vec::new();
        }
    }

    /// Returns whether the watches to request should wait for the token of another connection.
    pub fn waits_for_token(&self, now: Instant) -> bool {
        !self.to_request.is_empty()
            && self
                .login
                .as_ref()
                .is_some_and(|login| login.should_wait(now))
    }

    /// Queues the requests that can be sent now.
    pub fn send(&mut self, connection: &mut Connection, now: Instant) -> Result<(), Unencodable> {
        if let Some(login) = &mut self.login
            && !self.to_request.is_empty()
        {
            login.send_if_due(now, |login| connection.login(login, LOGIN_ID))?;
        }
        while self.requested.len() < REQUESTED_MAX
            && let Some(id) = self.to_request.pop_front()
        {
            let Some(entry) = self.entries.get(&id) else {
                continue;
            };
            let create = WatchCreate {
                key: &entry.key,
                range_end: &entry.range_end,
                start_revision: entry.next,
                ..entry.create
            };
            self.requested.push_back(id);
            connection.watch_with_leader(&WatchRequest::Create(create), STREAM)?;
        }
        for watch_id in self.to_cancel.drain(..) {
            connection.watch(&WatchRequest::Cancel { watch_id }, STREAM)?;
        }
        if self.request_progress && self.to_request.is_empty() {
            (self.request_progress, self.shows_progress) = (false, true);
            self.unanswered_progress = self.unanswered_progress.saturating_add(1);
            connection.watch(&WatchRequest::Progress, STREAM)?;
        }
        Ok(())
    }

    /// Asks for the progress of all watches, so that an idle one need not resume at a revision that is long
    /// compacted. The application does not see the reply.
    pub fn request_own_progress(&mut self, connection: &mut Connection) -> Result<(), Unencodable> {
        // A request of the application may be unanswered, and this one would hide its reply. So this one is left
        // out, but only once, because the server may have dropped or merged the other.
        if self.shows_progress && std::mem::take(&mut self.unanswered_progress) > 0 {
            return Ok(());
        }
        (self.shows_progress, self.unanswered_progress) = (false, 1);
        connection.watch(&WatchRequest::Progress, STREAM)
    }

    pub fn next_message(&mut self) -> Option<WatchMessage> {
        self.undelivered.pop_front()
    }

    pub fn has_message(&self) -> bool {
        !self.undelivered.is_empty()
    }

    /// Returns the watches that exist on the server. A progress report for the whole stream applies
    /// only to these: others may start at an earlier revision.
    fn active(&self) -> impl Iterator<Item = i64> {
        let active = self.entries.iter().filter(|(_, entry)| entry.active);
        active.map(|(id, _)| *id)
    }

    fn end(&mut self, id: i64, reason: WatchEnd) {
        if let Some(entry) = self.entries.remove(&id) {
            self.fragment_bytes -= bytes(&entry.fragments);
            let watch = WatchId(id);
            self.undelivered
                .push_back(WatchMessage::Ended { watch, reason });
        }
    }

    /// Processes received replies until there is a message to deliver; returns whether there was
    /// any reply other than that to a login or a ping.
    pub fn take(
        &mut self,
        connection: &mut Connection,
        heartbeat: &mut Heartbeat,
        fragment_bytes_max: usize,
        now: Instant,
    ) -> Result<bool, ClientError> {
        let mut received = false;
        while !self.has_message()
            && let Some(reply) = connection.next_reply()?
        {
            // A server without a leader accepts the login and refuses the stream. If that counted as
            // being served, the client would reconnect without pauses.
            received |= !matches!(reply.id, LOGIN_ID | PROBE_ID);
            match (reply.id, &mut self.login) {
                (LOGIN_ID, Some(login)) => {
                    let token = match &reply.body {
                        Reply::Refused(refusal) => Err(refusal.into()),
                        _ => Ok(connection.take_token()),
                    };
                    login.record_reply(token, now);
                }
                (CHECK_ID, _) => self.check.record_reply(&reply.body)?,
                (PROBE_ID, _) => heartbeat.record_reply(&reply.body, now)?,
                _ => {
                    heartbeat.record_message(&reply.body);
                    self.handle_reply(&reply, fragment_bytes_max)?;
                }
            }
        }
        Ok(received)
    }

    /// Processes one reply. The fragments of unfinished revisions may hold `fragment_bytes_max`
    /// bytes.
    fn handle_reply(
        &mut self,
        reply: &RawReply<'_>,
        fragment_bytes_max: usize,
    ) -> Result<(), ClientError> {
        match &reply.body {
            Reply::GoingAway { .. } => Err(ClientError::stopping()),
            Reply::Refused(refusal) => Err(refusal.into()),
            _ if reply.id != STREAM => Err(ClientError::WrongReply),
            Reply::WatchCreated { watch_id, reason } => {
                let id = self.requested.pop_front().ok_or(ClientError::WrongReply)?;
                self.created(id, *watch_id, reason, reply.header.revision)
            }
            Reply::WatchEvents {
                watch_ids,
                events,
                fragment,
            } => self.events(
                watch_ids.iter().collect(),
                events.to_vec(),
                *fragment,
                fragment_bytes_max,
            ),
            Reply::WatchProgress { watch_ids } if watch_ids.is_empty() => {
                self.unanswered_progress = self.unanswered_progress.saturating_sub(1);
                let (ids, is_shown) = (self.active().collect(), self.shows_progress);
                self.progress(ids, reply.header.revision, |_| is_shown);
                Ok(())
            }
            Reply::WatchProgress { watch_ids } => {
                let ids = watch_ids.iter().collect();
                self.progress(ids, reply.header.revision, |it| it.create.progress_notify);
                Ok(())
            }
            Reply::WatchCancelled {
                watch_id,
                compact_revision,
                reason,
            } => {
                let reason = match (*compact_revision, *reason) {
                    (0, "") => WatchEnd::Cancelled,
                    (0, reason) => return self.refused(*watch_id, reason),
                    (revision, _) => WatchEnd::Compacted { revision },
                };
                self.end(*watch_id, reason);
                Ok(())
            }
            _ => Err(ClientError::WrongReply),
        }
    }

    /// Ends a watch that the server has refused or cancelled, or requests it again if a login may help. An
    /// error ends the connection.
    fn refused(&mut self, id: i64, reason: &str) -> Result<(), ClientError> {
        let mut reason = reason.to_owned();
        if let Some(error) = AuthError::from_message(&reason).filter(|error| error.needs_login())
            && let Some(login) = &mut self.login
            && let Some(entry) = self.entries.get_mut(&id)
        {
            match login.record_refusal() {
                _ if entry.cancelled => {
                    self.end(id, WatchEnd::Cancelled);
                    return Ok(());
                }
                // The password has not been checked, so the watch may continue on another connection.
                Some(failure) if failure.auth_error().is_none() => {
                    return Err(failure.root().clone());
                }
                Some(failure) => reason = failure.to_string(),
                None if login.account().may_repeat(error, entry.logins) => {
                    entry.logins += 1;
                    entry.active = false;
                    self.fragment_bytes -= bytes(&std::mem::take(&mut entry.fragments));
                    self.to_request.push_back(id);
                    return Ok(());
                }
                None => {}
            }
        }
        self.end(id, WatchEnd::Refused { reason });
        Ok(())
    }

    fn created(
        &mut self,
        id: i64,
        confirmed_id: i64,
        reason: &str,
        revision: i64,
    ) -> Result<(), ClientError> {
        if confirmed_id == -1 {
            return self.refused(id, reason);
        }
        if confirmed_id != id {
            return Err(ClientError::WrongReply);
        }
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.active = true;
            entry.logins = 0;
            if entry.next == 0 {
                entry.next = revision + 1;
            }
            if !std::mem::replace(&mut entry.created, true) {
                let watch = WatchId(id);
                self.undelivered
                    .push_back(WatchMessage::Created { watch, revision });
            }
        }
        Ok(())
    }

    fn events(
        &mut self,
        ids: Vec<i64>,
        events: Vec<OwnedEvent>,
        fragment: bool,
        fragment_bytes_max: usize,
    ) -> Result<(), ClientError> {
        let Some(last) = events.last().map(|event| event.kv.mod_revision) else {
            return Err(ClientError::WrongReply);
        };
        let first = events[0].kv.mod_revision;
        // Watches that were cancelled in the meantime receive nothing more.
        let ids = ids.into_iter().filter(|id| self.entries.contains_key(id));
        let ids: Vec<i64> = ids.collect();
        if fragment {
            let more_bytes = bytes(&events);
            for id in ids {
                if self.fragment_bytes + more_bytes > fragment_bytes_max {
                    // The watch ends, as it does if a revision is too large for the server. On
                    // another connection it would receive the same events again.
                    let reason = Error::ResponseTooLarge.message().to_owned();
                    self.to_cancel.push(id);
                    self.end(id, WatchEnd::Refused { reason });
                } else if let Some(entry) = self.entries.get_mut(&id) {
                    self.fragment_bytes += more_bytes;
                    entry.fragments.extend(events.iter().cloned());
                }
            }
            return Ok(());
        }
        let mut whole = Vec::new();
        let mut others = Vec::new();
        for id in ids {
            let Some(entry) = self.entries.get_mut(&id) else {
                continue;
            };
            if entry.next > first {
                return Err(ClientError::WrongReply);
            }
            entry.next = last + 1;
            let mut fragments = std::mem::take(&mut entry.fragments);
            if fragments.is_empty() {
                whole.push(WatchId(id));
            } else {
                self.fragment_bytes -= bytes(&fragments);
                fragments.extend(events.iter().cloned());
                others.push((WatchId(id), fragments));
            }
        }
        for (watch, events) in others {
            let watches = vec![watch];
            self.undelivered
                .push_back(WatchMessage::Events { watches, events });
        }
        if !whole.is_empty() {
            let watches = whole;
            self.undelivered
                .push_back(WatchMessage::Events { watches, events });
        }
        Ok(())
    }

    /// Records a report of progress. The application receives only those that it has asked for; the
    /// server also sends one before a watch has to be resumed.
    fn progress(&mut self, ids: Vec<i64>, revision: i64, is_shown: impl Fn(&Entry) -> bool) {
        let mut watches = Vec::new();
        for id in ids {
            if let Some(entry) = self.entries.get_mut(&id) {
                entry.next = entry.next.max(revision + 1);
                if is_shown(entry) {
                    watches.push(WatchId(id));
                }
            }
        }
        if !watches.is_empty() {
            let undelivered = WatchMessage::Progress { watches, revision };
            self.undelivered.push_back(undelivered);
        }
    }
}

fn bytes(events: &[OwnedEvent]) -> usize {
    let pair = |kv: &quoin_protocol::api::OwnedKeyValue| kv.key.len() + kv.value.len();
    let one = |event: &OwnedEvent| {
        size_of::<OwnedEvent>() + pair(&event.kv) + event.prev_kv.as_ref().map_or(0, pair)
    };
    events.iter().map(one).sum()
}
