//! What the threads and the replica's worker share about one other member.

use super::stream::PeerStream;
use crate::config::Url;
use crate::runtime::channels::queue::{self, QueueBounds, Receiver, Sender};
use crate::runtime::observability::metrics::PeerMetrics;
use quoin_etcd::ids::MemberId;
use quoin_replica::peer::liveness::LaneTimes;
use quoin_replica::peer::member_frame::Lane;
use quoin_transport::sync::lock;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// Which way the messages of a connection go, whichever member has opened it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From this member to the other one.
    Outgoing,
    /// From the other member to this one.
    Incoming,
}

/// The connections of one lane.
#[derive(Default)]
struct LaneState {
    outgoing: AtomicUsize,
    incoming: AtomicUsize,
    /// The URLs that the other member had when the newest outgoing connection was opened.
    opened_for: Mutex<Vec<Url>>,
    /// The position of the URL that is tried first; it may exceed their number.
    preferred_url: AtomicUsize,
}

/// The link to another member.
pub struct Link {
    /// The counters for the other member, and its id.
    pub metrics: Arc<PeerMetrics>,
    /// The URLs that the other member named as its own when it last connected. This member may have
    /// missed a change of these URLs, so it also tries them when it fetches a snapshot.
    pub announced: Mutex<Vec<Url>>,
    /// Where the other member can be reached.
    urls: Mutex<Vec<Url>>,
    lanes: [LaneState; 2],
    is_closed: AtomicBool,
    /// Wakes the dialler.
    changes: Sender<()>,
}

impl Link {
    /// Returns a link, and a queue that reports when its connections or its URLs change.
    pub fn new(member: MemberId, urls: Vec<Url>) -> (Arc<Link>, Receiver<()>) {
        let (changes, receiver) = queue::bounded(QueueBounds::items(1, 0));
        let link = Link {
            metrics: PeerMetrics::new(member.0),
            announced: Mutex::default(),
            urls: Mutex::new(urls),
            lanes: Default::default(),
            is_closed: AtomicBool::new(false),
            changes,
        };
        (Arc::new(link), receiver)
    }

    /// Returns the id of the other member.
    pub fn member(&self) -> MemberId {
        MemberId(self.metrics.member)
    }

    /// Returns where the other member can be reached.
    pub fn urls(&self) -> Vec<Url> {
        lock(&self.urls).clone()
    }

    /// Sets where the other member can be reached.
    pub fn set_urls(&self, urls: Vec<Url>) {
        let mut current = lock(&self.urls);
        if *current != urls {
            *current = urls;
            self.report_change();
        }
    }

    /// Returns the URLs in the order in which a lane tries them.
    pub fn in_preferred_order(&self, lane: Lane, urls: &[Url]) -> Vec<Url> {
        let preferred = self.lanes[lane as usize]
            .preferred_url
            .load(Ordering::Relaxed);
        let mut urls = urls.to_vec();
        let first = preferred.checked_rem(urls.len()).unwrap_or(0);
        urls.rotate_left(first);
        urls
    }

    /// Makes a lane try the URL at this position first, because the other member has answered there.
    pub fn prefer_url(&self, lane: Lane, position: usize) {
        self.lanes[lane as usize]
            .preferred_url
            .store(position, Ordering::Relaxed);
    }

    /// Makes a lane try another URL first, because the last one has passed the introduction, but not
    /// the messages.
    pub fn prefer_next_url(&self, lane: Lane) {
        self.lanes[lane as usize]
            .preferred_url
            .fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether a lane has a connection in this direction.
    pub fn is_connected(&self, lane: Lane, direction: Direction) -> bool {
        self.connections(lane, direction).load(Ordering::Acquire) > 0
    }

    /// Returns whether this member can send on a lane, and has opened that connection while the other
    /// member had these URLs.
    pub fn is_connected_for(&self, lane: Lane, urls: &[Url]) -> bool {
        self.is_connected(lane, Direction::Outgoing)
            && *lock(&self.lanes[lane as usize].opened_for) == urls
    }

    /// Returns whether the other member no longer belongs to the cluster.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Records that the other member no longer belongs to the cluster.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.report_change();
    }

    fn connections(&self, lane: Lane, direction: Direction) -> &AtomicUsize {
        let lane = &self.lanes[lane as usize];
        match direction {
            Direction::Outgoing => &lane.outgoing,
            Direction::Incoming => &lane.incoming,
        }
    }

    fn report_change(&self) {
        // If the queue is full, the dialler wakes anyway.
        let _ = self.changes.try_send(());
    }
}

/// Counts a connection of a link until it is dropped.
pub struct Registration {
    pub link: Arc<Link>,
    pub lane: Lane,
    pub direction: Direction,
}

impl Registration {
    /// Counts a connection to send on, which was opened while the other member had these URLs.
    pub fn outgoing(link: &Arc<Link>, lane: Lane, urls: Vec<Url>) -> Registration {
        *lock(&link.lanes[lane as usize].opened_for) = urls;
        Registration::new(link, lane, Direction::Outgoing)
    }

    /// Counts a connection to receive on.
    pub fn incoming(link: &Arc<Link>, lane: Lane) -> Registration {
        Registration::new(link, lane, Direction::Incoming)
    }

    fn new(link: &Arc<Link>, lane: Lane, direction: Direction) -> Registration {
        let connections = link.connections(lane, direction);
        connections.fetch_add(1, Ordering::AcqRel);
        link.report_change();
        Registration {
            link: Arc::clone(link),
            lane,
            direction,
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let connections = self.link.connections(self.lane, self.direction);
        connections.fetch_sub(1, Ordering::AcqRel);
        self.link.report_change();
    }
}

/// A connection whose two ends have introduced themselves.
pub struct OpenConnection {
    pub stream: PeerStream,
    pub registration: Registration,
    /// The interval between receipts that the other member has announced.
    pub receipt_interval_ns: NonZeroU64,
}

impl OpenConnection {
    /// Returns the times of the connection.
    pub fn agreed_times(&self, own: LaneTimes) -> LaneTimes {
        own.agreed_with(self.receipt_interval_ns.get())
    }
}

/// What the threads report to the replica's worker.
pub enum LinkEvent {
    /// There is a new link. This precedes all other events about it.
    Added(Arc<Link>),
    /// The link to this member is closed.
    Removed(MemberId),
    /// There is a new connection.
    Opened(Box<OpenConnection>),
    /// A lane to this member has no connection, and the attempts to open one keep failing.
    Unreachable(MemberId, Lane),
}
