//! Sends messages to one other member.

use super::connection::connect;
use super::failure::PeerFailure;
use super::local::LocalMember;
use super::process::Process;
use super::receive::receive;
use super::senders::{LaneSender, Link, QueuedMessage, encode};
use super::stream::PeerStream;
use crate::config::Url;
use crate::logger;
use crate::logger::{Field, Level};
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::Receiver;
use crate::runtime::machine::os;
use crate::runtime::machine::spawn::start_thread;
use quoin_node::messages::{PeerBody, PeerMessage, RefusedWrites, ReplicaInput};
use quoin_node::peer::member_frame::{Lane, Purpose};
use quoin_protocol::api::Error;
use quoin_state::limits;
use quoin_transport::sync::lock;
use std::mem::{self, Discriminant};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The pause after a failed attempt to connect.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// How often the connection is checked while there is nothing to send: it should already be open
/// when this member needs votes.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// If the other member has not connected to this one for so long, it probably cannot, and this one
/// opens the connection for it.
const REVERSE_AFTER: Duration = Duration::from_secs(2);

/// One connection to another member; see the module.
pub struct OutgoingPeer {
    pub local: Arc<LocalMember>,
    pub process: Arc<Process>,
    pub link: Arc<Link>,
    pub lane: Lane,
    pub messages: Receiver<QueuedMessage>,
}

/// What the thread knows about its connection.
struct State {
    stream: Option<Arc<PeerStream>>,
    /// The URLs of the other member when the connection was opened.
    urls: Vec<Url>,
    /// The URLs of the last attempt to connect.
    tried: Vec<Url>,
    /// That attempt, while it runs beside a connection that is still in use.
    replacement: Option<JoinHandle<Result<Dialled, PeerFailure>>>,
    retry_at: Instant,
    /// The kinds of failures at these URLs that the log already has.
    logged: Vec<Discriminant<PeerFailure>>,
    /// Whether the last attempt has shown that the other member's process has ended.
    had_ended: bool,
    /// When to open a connection for the other member to send on; `None` if it cannot use one.
    reverse_at: Option<Instant>,
}

impl State {
    /// Notes the URLs of a new attempt to connect.
    fn begin_attempt(&mut self, urls: &[Url]) {
        if self.tried != urls {
            (self.tried, self.logged) = (urls.to_vec(), Vec::new());
        }
    }
}

/// Messages are written when they have this many bytes, so that the buffer never holds a whole backlog.
const WRITE_BYTES: usize = 256 << 10;

/// A new connection to send on.
struct Dialled {
    stream: PeerStream,
    /// Whether the release of the other member can send on a connection that this one opens.
    can_reverse: bool,
}

fn dial(urls: &[Url], local: &LocalMember, to: u64, lane: Lane) -> Result<Dialled, PeerFailure> {
    let opened = connect(urls, local, to)?;
    Ok(Dialled {
        can_reverse: opened.welcome.is_some(),
        stream: opened.state(local, Purpose::Send(lane))?,
    })
}

impl OutgoingPeer {
    /// Runs until the other member has left the cluster.
    pub fn run(self) {
        let (mut waiting, mut bytes) = (Vec::new(), Vec::new());
        let metrics = &self.link.metrics;
        let mut state = State {
            stream: None,
            urls: Vec::new(),
            tried: Vec::new(),
            replacement: None,
            retry_at: Instant::now(),
            logged: Vec::new(),
            had_ended: false,
            reverse_at: None,
        };
        while !self.link.is_closed.load(Ordering::Relaxed) {
            let timeout = match &state.stream {
                Some(_) => CHECK_EVERY,
                None => state.retry_at.saturating_duration_since(Instant::now()),
            };
            self.wait(state.stream.as_ref(), timeout, &mut waiting);
            // The replica may have sent a part of the first message. A new connection begins with a
            // whole one.
            let is_same = self.review(&mut state);
            let first = waiting.first().filter(|_| is_same);
            let mut sent_bytes = first.map_or(0, |first| first.sent_bytes);
            let takes_part = self.local.directories.takes_part();
            let Some(stream) = state.stream.as_deref().filter(|_| takes_part) else {
                let failures = waiting.len() as u64;
                metrics.failures.fetch_add(failures, Ordering::Relaxed);
                for queued in waiting.drain(..) {
                    self.refuse(*queued.message);
                }
                continue;
            };
            bytes.clear();
            let count = waiting.len();
            let written = (1..)
                .zip(waiting.drain(..))
                .try_for_each(|(number, queued)| {
                    encode(&queued.message, metrics, &mut bytes);
                    if number < count && bytes.len() < WRITE_BYTES {
                        return Ok(());
                    }
                    let unsent = &bytes[std::mem::take(&mut sent_bytes)..];
                    (metrics.sent_bytes).fetch_add(unsent.len() as u64, Ordering::Relaxed);
                    stream.write_all(unsent).map(|()| bytes.clear())
                });
            if let Err(error) = written {
                crate::log_warn!(
                    "the connection to member {:x} broke: {error}",
                    metrics.member
                );
                state.stream = None;
            }
            self.review_reverse(&mut state);
        }
        *lock(&self.sender().idle) = None;
    }

    fn sender(&self) -> &LaneSender {
        &self.link.lanes[self.lane as usize]
    }

    /// Replaces the connection if that is needed and possible. Returns whether the old one stays.
    fn review(&self, state: &mut State) -> bool {
        if state.stream.take_if(|stream| !stream.is_open()).is_some() {
            state.logged.clear();
        }
        // The other member offers a connection only if it has none, whatever this one believes.
        let offered = lock(&self.sender().offered).take();
        // A founder that still waits must go on dialling, because only the answer to its own hello
        // confirms that its directory is recorded.
        let offered = offered.filter(|_| self.local.directories.takes_part());
        let urls = self.link.urls();
        let stream = if offered.is_some() {
            offered
        } else if state.stream.is_some() {
            let Some(replacement) = self.find_replacement(state, &urls) else {
                return true;
            };
            Some(replacement)
        } else {
            self.set_connected(false);
            self.reconnect(state, &urls)
        };
        (state.urls, state.replacement) = (urls, None);
        self.set_connected(false);
        let limit_ms = match self.lane {
            Lane::Urgent => limits::PEER_STALL_MS,
            Lane::Data => limits::PEER_DATA_STALL_MS,
        };
        let limited = |stream: &PeerStream| {
            stream
                .limit_sending(Duration::from_millis(limit_ms))
                .is_ok()
        };
        state.stream = stream.filter(limited).map(Arc::new);
        if state.stream.is_some() {
            self.set_connected(true);
        }
        false
    }

    /// Returns a connection to the other member's URLs, if they have changed and work. Operators change
    /// them before the member listens there, so the old connection stays until then. An attempt may
    /// take seconds, and has a thread of its own, so that no heartbeat waits for it.
    fn find_replacement(&self, state: &mut State, urls: &[Url]) -> Option<PeerStream> {
        if state.tried != urls {
            state.replacement = None;
        }
        state.begin_attempt(urls);
        if let Some(attempt) = state.replacement.take_if(|attempt| attempt.is_finished()) {
            let dialled = attempt.join().expect("a panic ends the process");
            return self.end_attempt(state, dialled);
        }
        if state.urls != urls && state.replacement.is_none() && Instant::now() >= state.retry_at {
            let (urls, local) = (urls.to_vec(), Arc::clone(&self.local));
            let (member, lane) = (self.link.member(), self.lane);
            let thread = thread::Builder::new().name("quoin-peer-out".to_owned());
            state.replacement = thread.spawn(move || dial(&urls, &local, member, lane)).ok();
            // If there is no thread, this is tried again.
            state.retry_at = Instant::now() + RETRY_AFTER;
        }
        None
    }

    /// Tries to connect to the other member, unless the last attempt was just now.
    fn reconnect(&self, state: &mut State, urls: &[Url]) -> Option<PeerStream> {
        if Instant::now() < state.retry_at {
            return None;
        }
        let member = self.link.member();
        state.begin_attempt(urls);
        let dialled = dial(urls, &self.local, member, self.lane);
        let has_ended = dialled.as_ref().is_err_and(PeerFailure::is_ended);
        let had_ended = mem::replace(&mut state.had_ended, has_ended);
        let has_incoming = self.sender().incoming.load(Ordering::Relaxed) > 0;
        if self.lane == Lane::Urgent && has_ended && !had_ended && !has_incoming {
            self.process
                .pass_on(ReplicaInput::MemberEnded { member }, 0);
        }
        self.end_attempt(state, dialled)
    }

    /// The urgent lane stands for both in the metrics and in the log.
    fn set_connected(&self, is_connected: bool) {
        if self.lane == Lane::Urgent {
            self.link.metrics.set_connected(is_connected);
        }
        if self.lane == Lane::Urgent && is_connected {
            // Start scripts wait for etcd's words.
            crate::log_info!(
                "established TCP streaming connection with remote peer: connected to member {:x}",
                self.link.member()
            );
        }
    }

    /// Opens a connection on which the other member can send, if it has not opened one for long.
    fn review_reverse(&self, state: &mut State) {
        let Some(reverse_at) = &mut state.reverse_at else {
            return;
        };
        let (now, has_incoming) = (
            Instant::now(),
            self.sender().incoming.load(Ordering::Relaxed) > 0,
        );
        if !has_incoming && now < *reverse_at {
            return;
        }
        *reverse_at = now + REVERSE_AFTER;
        if has_incoming {
            return;
        }
        let (local, process) = (Arc::clone(&self.local), Arc::clone(&self.process));
        let (link, lane) = (Arc::clone(&self.link), self.lane);
        // If this fails, it is tried again later.
        let _ = start_thread("quoin-peer-in", &[], move || {
            os::prefer_short_slices(limits::SLICE_NS);
            let connected = connect(&link.urls(), &local, link.member());
            if let Ok(stream) =
                connected.and_then(|opened| opened.state(&local, Purpose::Receive(lane)))
            {
                receive(stream, &link, lane, &local, &process);
            }
        });
    }

    /// Waits for messages, for at most `timeout`. Until one arrives, the replica may send short
    /// messages itself.
    fn wait(
        &self,
        connection: Option<&Arc<PeerStream>>,
        timeout: Duration,
        waiting: &mut Vec<QueuedMessage>,
    ) {
        let takes_part = self.local.directories.takes_part();
        {
            let mut idle = lock(&self.sender().idle);
            if self.messages.take(waiting) {
                return;
            }
            *idle = connection.filter(|_| takes_part).cloned();
        }
        if !self.messages.wait_take(waiting, Some(timeout)) {
            // The connection is checked next, and may be replaced. The replica may have sent a part
            // of a message until now; its rest belongs to this connection.
            let mut idle = lock(&self.sender().idle);
            *idle = None;
            self.messages.take(waiting);
        }
    }

    /// Notes the result of an attempt. Of several failures in a row, the first of each kind is logged.
    fn end_attempt(
        &self,
        state: &mut State,
        dialled: Result<Dialled, PeerFailure>,
    ) -> Option<PeerStream> {
        state.retry_at = Instant::now() + RETRY_AFTER;
        match dialled {
            Ok(dialled) => {
                state.reverse_at = dialled.can_reverse.then(|| Instant::now() + REVERSE_AFTER);
                state.logged.clear();
                Some(dialled.stream)
            }
            Err(failure) => {
                let kind = mem::discriminant(&failure);
                if self.lane == Lane::Urgent && !state.logged.contains(&kind) {
                    state.logged.push(kind);
                    self.log_failure(state, &failure);
                }
                None
            }
        }
    }

    fn log_failure(&self, state: &State, failure: &PeerFailure) {
        let urls: Vec<String> = state.tried.iter().map(ToString::to_string).collect();
        let (member, urls) = (self.link.member(), urls.join(" or "));
        let kept = match state.stream {
            Some(_) => "; the open connection stays until its new URL works",
            None => "",
        };
        let fields: &[_] = match failure {
            // Start scripts wait for etcd's field, and then delete the data. So, as in etcd, only the
            // side that has dialled logs it.
            PeerFailure::OtherCluster { .. } => &[("error", Field::Text("cluster ID mismatch"))],
            _ => &[],
        };
        logger::log_with(
            Level::Warn,
            concat!(file!(), ":", line!()),
            format_args!("member {member:x} cannot be reached at {urls}: {failure}{kept}"),
            fields,
        );
    }

    /// Answers clients whose writes were never sent. All other messages are sent again anyway.
    fn refuse(&self, message: PeerMessage) {
        if let PeerBody::Writes(writes) = message.body {
            let refused = PeerMessage {
                // From this member itself, because the writes have not reached the leader.
                to: message.from,
                body: PeerBody::WritesRefused(RefusedWrites {
                    id: writes.id,
                    error: Error::NoLeader,
                }),
                ..message
            };
            let input = ReplicaInput::Peer(Box::new(refused));
            // If the replica is busy, the clients are answered when their time is up.
            let _ = self.process.replica.try_send(WorkerInput::Replica(input));
        }
    }
}
