//! The watch streams of one connection.

use super::open_revisions::OpenRevisions;
use crate::access::identity::Caller;
use crate::access::revocations::AuthDigest;
use crate::watch::StreamId;
use quoin_etcd::client_library::ClientLibrary;
use quoin_node_base::waiters::WaiterId;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A watch stream of a connection.
#[derive(Debug)]
pub struct WatchStream {
    pub id: StreamId,
    /// The creator of its newest watch. All its watches need this caller's permissions.
    pub caller: Option<Rc<Caller>>,
    /// The revision of the auth store by which all its watches were permitted; 0 if there is none.
    pub permitted_at: u64,
    /// For a stream of etcd's gRPC proxy, the users and roles by which the proxy has permitted its clients' watches;
    /// `None` if the next review has to end them all.
    pub proxy_digest: Option<AuthDigest>,
    /// Whether the client has stopped reading; nothing more is written to the stream until the
    /// client continues.
    pub stalled: bool,
    pub turn: Turn,
    /// Whether the front is ending this call of etcd's API, because the call's user is refused. The client's further
    /// messages are then ignored, because it would apply the responses to them to watches that have missed events.
    pub is_ending: bool,
    /// Whether this native stream ends when the cluster has no leader. For etcd's API, see
    /// `HttpCalls::requires_leader`.
    pub requires_leader: bool,
}

/// When a stream last had its turn at the connection's output. Only [`WatchStreams`] changes it.
#[derive(Debug, Default, Clone, Copy)]
pub struct Turn {
    number: u64,
    is_waiting: bool,
}

/// The watch streams of a connection, by their *numbers*: the ids in their frames.
#[derive(Debug, Default)]
pub struct WatchStreams {
    streams: BTreeMap<u64, WatchStream>,
    /// The streams that wait until the client has read more, each with its last turn. The stream whose turn is longest
    /// ago continues first, so busy streams cannot starve a quiet one.
    waiting: BTreeSet<(u64, u64)>,
    last_turn: u64,
    /// The revisions that streams have received only in part. Closing a stream drops its open revision, and the
    /// messages that wait for the end of it.
    pub open_revisions: OpenRevisions,
    /// For each call, the waiter of its last message that has had to wait for a barrier. While that is unanswered,
    /// later messages of the call wait, too, so that they keep their order. This is not a field of [`WatchStream`],
    /// because the call may have no stream yet.
    pub parked_messages: BTreeMap<u64, WaiterId>,
    /// The client library behind each gRPC call, where the call names one. Libraries differ in which ends of a watch
    /// they report to their applications, so the front chooses the form of such a response by it.
    pub libraries: BTreeMap<u64, ClientLibrary>,
}

impl WatchStreams {
    pub fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    pub fn get(&self, number: u64) -> Option<&WatchStream> {
        self.streams.get(&number)
    }

    pub fn get_mut(&mut self, number: u64) -> Option<&mut WatchStream> {
        self.streams.get_mut(&number)
    }

    /// Returns whether a call is a watch stream of etcd's gRPC proxy.
    pub fn is_proxy(&self, number: u64) -> bool {
        self.libraries.get(&number) == Some(&ClientLibrary::Proxy)
    }

    /// Returns a stream's id in the watch registry.
    pub fn id_of(&self, number: u64) -> Option<StreamId> {
        self.get(number).map(|stream| stream.id)
    }

    /// Returns the ids of all streams in the watch registry.
    pub fn ids(&self) -> impl Iterator<Item = StreamId> {
        self.streams.values().map(|stream| stream.id)
    }

    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.streams.keys().copied()
    }

    /// Returns the numbers of the native streams that end when the cluster has no leader.
    pub fn requiring_leader(&self) -> Vec<u64> {
        let streams = self.streams.iter();
        streams
            .filter_map(|(number, stream)| stream.requires_leader.then_some(*number))
            .collect()
    }

    pub fn open(&mut self, number: u64, stream: WatchStream) {
        self.streams.insert(number, stream);
    }

    /// Closes a stream; returns its id if it was open.
    pub fn close(&mut self, number: u64) -> Option<StreamId> {
        let stream = self.streams.remove(&number)?;
        self.waiting.remove(&(stream.turn.number, number));
        self.open_revisions.close(number);
        Some(stream.id)
    }

    /// Closes all streams, and passes their ids to `on_close`.
    pub fn close_all(&mut self, mut on_close: impl FnMut(StreamId)) {
        self.waiting.clear();
        for (number, stream) in std::mem::take(&mut self.streams) {
            on_close(stream.id);
            self.open_revisions.close(number);
        }
    }

    /// Gives a stream its turn if the connection `has_capacity`, and lets it wait for one otherwise. Returns whether
    /// the stream may write now. A stalled stream does neither, because it waits only for itself.
    #[inline]
    pub fn take_turn(&mut self, number: u64, has_capacity: bool) -> bool {
        let Some(stream) = self.streams.get_mut(&number) else {
            return has_capacity;
        };
        if stream.stalled {
            return false;
        }
        match (stream.turn.is_waiting, has_capacity) {
            // It keeps its place, because only its live watches may be writing now.
            (true, _) => {}
            (false, true) => {
                self.last_turn += 1;
                stream.turn.number = self.last_turn;
            }
            (false, false) => self.wait(number),
        }
        has_capacity
    }

    /// Lets a stream wait for its turn.
    pub fn wait(&mut self, number: u64) {
        if let Some(WatchStream { turn, .. }) = self.streams.get_mut(&number) {
            turn.is_waiting = true;
            self.waiting.insert((turn.number, number));
        }
    }

    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Ends the wait of the stream whose turn is next. The caller has to wake it.
    pub fn next_waiting(&mut self) -> Option<StreamId> {
        let (_, number) = self.waiting.pop_first()?;
        let stream = self.streams.get_mut(&number).expect("it is open");
        stream.turn.is_waiting = false;
        Some(stream.id)
    }
}
