//! What the threads and the replica's worker share about one other member.

use super::stream::PeerStream;
use crate::config::Url;
use crate::runtime::channels::queue::{self, QueueBounds, Receiver, Sender};
use crate::runtime::observability::metrics::PeerMetrics;
use quoin_node::peer::member_frame::Lane;
use quoin_transport::sync::lock;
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
}

/// The link to another member; see the module.
pub struct Link {
    /// The counters for the other member, and its id.
    pub metrics: Arc<PeerMetrics>,
    /// The URLs that it has named when it last connected; this member may have missed their change.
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
    pub fn new(member: u64, urls: Vec<Url>) -> (Arc<Link>, Receiver<()>) {
        let (changes, receiver) = queue::bounded(QueueBounds::items(1, 0));
        let link = Link {
            metrics: PeerMetrics::new(member),
            announced: Mutex::default(),
            urls: Mutex::new(urls),
            lanes: Default::default(),
            is_closed: AtomicBool::new(false),
            changes,
        };
        (Arc::new(link), receiver)
    }

    /// Returns the id of the other member.
    pub fn member(&self) -> u64 {
        self.metrics.member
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

/// What the threads report to the replica's worker.
pub enum LinkEvent {
    /// There is a new link. This precedes all other events about it.
    Added(Arc<Link>),
    /// The link to this member is closed.
    Removed(u64),
    /// Both ends of a new connection have introduced themselves.
    Opened(Box<PeerStream>, Registration),
    /// A lane to this member has no connection, and the attempt to open one has failed.
    Unreachable(u64, Lane),
}
