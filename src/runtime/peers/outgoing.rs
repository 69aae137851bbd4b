//! Sends messages to one other member.

use super::connection::connect;
use super::failure::PeerFailure;
use super::local::LocalMember;
use super::process::Process;
use super::receive::receive;
use super::senders::{LaneSender, Link, QueuedMessage, encode};
use super::stream::PeerStream;
use crate::api::Error;
use crate::config::Url;
use crate::limits;
use crate::node::messages::{PeerBody, PeerMessage, RefusedWrites, ReplicaInput};
use crate::node::peer::member_frame::{Lane, Purpose};
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::Receiver;
use crate::runtime::machine::os;
use crate::runtime::machine::spawn::start_thread;
use crate::sync::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;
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
    retry_at: Instant,
    /// Whether the last attempt to connect has succeeded.
    was_reachable: bool,
    /// Whether the last attempt has shown that the other member's process has ended.
    had_ended: bool,
    /// When to open a connection for the other member to send on; `None` if it cannot use one.
    reverse_at: Option<Instant>,
}

impl OutgoingPeer {
    /// Runs until the other member has left the cluster.
    pub fn run(self) {
        let (mut waiting, mut bytes) = (Vec::new(), Vec::new());
        let metrics = &self.link.metrics;
        let mut state = State {
            stream: None,
            urls: Vec::new(),
            retry_at: Instant::now(),
            was_reachable: true,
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
            let sent_bytes = first.map_or(0, |first| first.sent_bytes);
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
            for queued in waiting.drain(..) {
                encode(&queued.message, metrics, &mut bytes);
            }
            let unsent = &bytes[sent_bytes..];
            (metrics.sent_bytes).fetch_add(unsent.len() as u64, Ordering::Relaxed);
            if let Err(error) = stream.write_all(unsent) {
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
        let is_current =
            |stream: &Arc<PeerStream>| stream.is_open() && *lock(&self.link.urls) == state.urls;
        state.stream = state.stream.take().filter(is_current);
        // The other member offers a connection only if it has none, whatever this one believes.
        let offered = lock(&self.sender().offered).take();
        // A founder that still waits must go on dialling, because only the answer to its own hello
        // confirms that its directory is recorded.
        let offered = offered.filter(|_| self.local.directories.takes_part());
        if state.stream.is_some() && offered.is_none() {
            return true;
        }
        self.set_connected(false);
        state.urls = self.link.urls();
        let stream =
            offered.or_else(|| (Instant::now() >= state.retry_at).then(|| self.connect(state))?);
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

    /// Tries to connect to the other member. Of several failures in a row, only the first is logged.
    fn connect(&self, state: &mut State) -> Option<PeerStream> {
        let member = self.link.member();
        let connected = connect(&state.urls, &self.local, member).and_then(|opened| {
            state.reverse_at = opened.welcome.map(|_| Instant::now() + REVERSE_AFTER);
            opened.state(&self.local, Purpose::Send(self.lane))
        });
        state.retry_at = Instant::now() + RETRY_AFTER;
        let was_reachable = std::mem::replace(&mut state.was_reachable, connected.is_ok());
        let has_ended = connected.as_ref().is_err_and(PeerFailure::is_ended);
        let had_ended = std::mem::replace(&mut state.had_ended, has_ended);
        if let (Lane::Urgent, Err(failure)) = (self.lane, &connected) {
            if has_ended && !had_ended && self.sender().incoming.load(Ordering::Relaxed) == 0 {
                self.process
                    .pass_on(ReplicaInput::MemberEnded { member }, 0);
            }
            if was_reachable {
                let urls: Vec<String> = state.urls.iter().map(ToString::to_string).collect();
                crate::log_warn!(
                    "member {member:x} cannot be reached at {}: {failure}",
                    urls.join(" or ")
                );
            }
        }
        connected.ok()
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
