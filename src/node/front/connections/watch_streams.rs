//! The watch streams of one connection.

use super::open_revisions::OpenRevisions;
use crate::access::identity::Caller;
use crate::access::revocations::AuthDigest;
use crate::watch::StreamId;
use quoin_etcd::client_library::ClientLibrary;
use quoin_node_base::waiters::WaiterId;
use std::collections::BTreeMap;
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
    /// Whether the front is ending this call of etcd's API, because the call's user is refused. The client's further
    /// messages are then ignored, because it would apply the responses to them to watches that have missed events.
    pub is_ending: bool,
    /// Whether this native stream ends when the cluster has no leader. For etcd's API, see
    /// `HttpCalls::requires_leader`.
    pub requires_leader: bool,
}

/// The watch streams of a connection, by their *numbers*: the ids in their frames.
#[derive(Debug, Default)]
pub struct WatchStreams {
    streams: BTreeMap<u64, WatchStream>,
    /// Whether the watches wait until the client has read more.
    is_blocked: bool,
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
        self.open_revisions.close(number);
        Some(stream.id)
    }

    /// Closes all streams, and passes their ids to `on_close`.
    pub fn close_all(&mut self, mut on_close: impl FnMut(StreamId)) {
        for (number, stream) in std::mem::take(&mut self.streams) {
            on_close(stream.id);
            self.open_revisions.close(number);
        }
    }

    /// Records that the watches wait until the client has read more.
    pub fn block(&mut self) {
        self.is_blocked = true;
    }

    pub fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Ends the wait; returns the streams that the caller has to wake.
    pub fn unblock(&mut self) -> impl Iterator<Item = StreamId> {
        self.is_blocked = false;
        self.ids()
    }
}
