//! The window of unanswered requests that the fronts of a member share.
//!
//! Each front *announces* its usage, by adding it to shared counters, after every turn, and in between before it has
//! grown by [`WINDOW_STEP_BYTES`]. So most small requests only read those counters. The window is not divided
//! among the fronts, so a busy front gets all that the others leave.
//!
//! A front whose clients wait joins a queue. While the window is more than half full, only the first front of
//! that queue admits large requests, for one turn. Otherwise the front that frees a part of the window would
//! always be the first to fill it again.

use quoin_node_base::messages::FrontId;
use quoin_state::limits::{self, FrontMemory};
use std::collections::VecDeque;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};

/// Bytes of requests that a front may admit before the other fronts learn of them.
const WINDOW_STEP_BYTES: usize = 16 * limits::KIB;
/// Like [`limits::CLUSTER_WINDOW_BYTES`], in requests.
const CLUSTER_WINDOW_REQUESTS: usize = limits::COMMANDS_IN_FLIGHT / 2;
/// Unanswered requests of one front at which further ones wait.
const FRONT_WINDOW_REQUESTS: usize = limits::REQUESTS.total - limits::REQUESTS.kept;

/// The state that all fronts share.
///
/// All accesses are sequentially consistent. So if one front joins the queue while another frees the window, at least
/// one sees what the other has done: the first finds capacity, or the second wakes it. With a weaker ordering, the
/// first could sleep although the window is free.
#[derive(Debug, Default)]
pub struct WriteWindow {
    bytes: AtomicUsize,
    requests: AtomicUsize,
    /// Each front is in it at most once.
    queue: Mutex<VecDeque<FrontId>>,
    /// The number of the queue's first front plus one, or 0. Requests read this instead of taking the lock.
    first: AtomicU16,
    /// Until when pipelines yield to a light writer of any front.
    light_writer_until_ns: AtomicU64,
    /// The number of fronts whose watches are far behind.
    pub(crate) fronts_far_behind: AtomicU16,
}

impl WriteWindow {
    /// Records a write of a light client. The shared time is renewed only when an eighth of its span has passed, so
    /// most calls only read it, and its cache line does not move between the fronts' cores.
    #[inline]
    pub(crate) fn note_light_writer(&self, now_ns: u64) {
        let span_ns = limits::LIGHT_CLIENT_MS * 1_000_000;
        if !self.has_light_writer(now_ns + span_ns * 7 / 8) {
            self.light_writer_until_ns.store(now_ns + span_ns, SeqCst);
        }
    }

    #[inline]
    pub(crate) fn has_light_writer(&self, now_ns: u64) -> bool {
        now_ns < self.light_writer_until_ns.load(SeqCst)
    }

    fn first(&self) -> Option<FrontId> {
        self.first.load(SeqCst).checked_sub(1).map(FrontId)
    }

    fn change_queue(&self, change: impl FnOnce(&mut VecDeque<FrontId>)) {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut queue);
        let first = queue.front().map_or(0, |front| front.0 + 1);
        self.first.store(first, SeqCst);
    }
}

/// Which limits on unanswered requests a front has reached.
#[derive(Debug, Clone, Copy, Default)]
pub struct Congestion {
    pub bytes: bool,
    /// Whether the bytes are so far beyond their limit that ordinary requests wait, too.
    pub is_severe: bool,
    pub requests: bool,
}

impl Congestion {
    pub fn is_any(self) -> bool {
        self.bytes || self.requests
    }

    /// Returns the limits that either of the two has reached.
    #[inline]
    fn or(self, other: Congestion) -> Congestion {
        Congestion {
            bytes: self.bytes || other.bytes,
            is_severe: self.is_severe || other.is_severe,
            requests: self.requests || other.requests,
        }
    }
}

/// An amount of unanswered requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    pub bytes: usize,
    pub requests: usize,
}

impl Usage {
    /// Returns which parts of a limit this usage has reached.
    #[inline]
    fn against(self, limit: Usage) -> Congestion {
        // The last request that was admitted below the limit may have exceeded it by its whole size. That is normal, so
        // the size of one large request does not count towards a severe congestion.
        let earlier_bytes = self.bytes.saturating_sub(limits::REQUEST_BYTES_DEFAULT);
        Congestion {
            bytes: self.bytes >= limit.bytes,
            is_severe: earlier_bytes >= limit.bytes + limit.bytes / 2,
            requests: self.requests >= limit.requests,
        }
    }
}

/// Where a front is in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QueueState {
    Outside,
    Waiting,
    /// It has let its clients continue, and keeps its place for the turn in which they do.
    Admitting,
    /// This turn has admitted their requests, and its end leaves the queue.
    Served,
}

/// One front's part in the window. In its methods, `own` is the current usage of that front.
#[derive(Debug)]
pub struct WindowShare {
    window: Arc<WriteWindow>,
    front: FrontId,
    /// This member's part of the cluster's window.
    size: Usage,
    /// What the memory of one front allows.
    front_limit: Usage,
    announced: Usage,
    state: QueueState,
}

impl WindowShare {
    /// Creates the share of a front with the largest budgets, on a member that is alone.
    pub fn new(window: Arc<WriteWindow>, front: FrontId) -> WindowShare {
        let mut share = WindowShare {
            window,
            front,
            size: Usage::default(),
            front_limit: Usage::default(),
            announced: Usage::default(),
            state: QueueState::Outside,
        };
        share.resize(1, &FrontMemory::default());
        share
    }

    /// Sets the limits for a cluster with this number of members.
    pub fn resize(&mut self, members: usize, memory: &FrontMemory) {
        self.size = Usage {
            bytes: limits::CLUSTER_WINDOW_BYTES / members.max(1),
            requests: CLUSTER_WINDOW_REQUESTS / members.max(1),
        };
        self.front_limit = Usage {
            bytes: memory.scale_late(limits::CLUSTER_WINDOW_BYTES),
            requests: memory.scale(FRONT_WINDOW_REQUESTS),
        };
    }

    /// Returns the limits that keep this front from admitting requests.
    #[inline]
    pub fn congestion(&self, own: Usage) -> Congestion {
        let total = self.total(own);
        let mut shared = total.against(self.size);
        if self.other_first().is_some() {
            shared.bytes |= total.bytes >= self.size.bytes / 2;
            shared.requests |= total.requests >= self.size.requests / 2;
        }
        shared.or(own.against(self.front_limit))
    }

    #[inline]
    fn total(&self, own: Usage) -> Usage {
        Usage {
            bytes: self.window.bytes.load(SeqCst) - self.announced.bytes + own.bytes,
            requests: self.window.requests.load(SeqCst) - self.announced.requests + own.requests,
        }
    }

    /// Returns the first front of the queue, unless it is this one.
    #[inline]
    fn other_first(&self) -> Option<FrontId> {
        self.window.first().filter(|first| *first != self.front)
    }

    /// Announces a further request of `bytes`, if the usage would grow by a step with it. Returns whether it did.
    #[inline]
    pub fn announce_request(&mut self, own: Usage, bytes: usize) -> bool {
        let grown = Usage {
            bytes: own.bytes + bytes,
            requests: own.requests + 1,
        };
        let is_step = grown.bytes >= self.announced.bytes + WINDOW_STEP_BYTES;
        if is_step {
            self.announce(grown);
        }
        is_step
    }

    fn announce(&mut self, usage: Usage) {
        let before = std::mem::replace(&mut self.announced, usage);
        if usage != before {
            // If the usage has fallen, the differences wrap around, and so do the additions, which thereby subtract.
            let bytes = usage.bytes.wrapping_sub(before.bytes);
            let requests = usage.requests.wrapping_sub(before.requests);
            self.window.bytes.fetch_add(bytes, SeqCst);
            self.window.requests.fetch_add(requests, SeqCst);
        }
    }

    /// Records that a turn begins in which waiting connections resume.
    pub fn begin_turn(&mut self) {
        if self.state == QueueState::Admitting {
            self.state = QueueState::Served;
        }
    }

    /// Announces the usage at the end of a turn, and moves this front through the queue. Returns another front
    /// that has to be woken, because its clients can continue.
    pub fn end_turn(&mut self, own: Usage, has_waiters: bool) -> Option<FrontId> {
        let has_freed = own.bytes < self.announced.bytes || own.requests < self.announced.requests;
        self.announce(own);
        let needs_window = self.needs_window(own, has_waiters);
        let leaves = match self.state {
            QueueState::Outside | QueueState::Admitting => false,
            QueueState::Waiting => !needs_window,
            QueueState::Served => true,
        };
        let front = self.front;
        if leaves {
            self.window
                .change_queue(|queue| queue.retain(|other| *other != front));
            self.state = QueueState::Outside;
        }
        if needs_window && self.state == QueueState::Outside {
            self.window.change_queue(|queue| queue.push_back(front));
            self.state = QueueState::Waiting;
        }
        let has_capacity = !self.total(own).against(self.size).is_any();
        self.other_first()
            .filter(|_| has_capacity && (has_freed || leaves))
    }

    /// Records that the front lets its waiting clients continue, if it has any.
    pub fn begin_admitting(&mut self) {
        if self.state == QueueState::Waiting {
            self.state = QueueState::Admitting;
        }
    }

    /// Returns whether [`WindowShare::end_turn`] has to follow without further input.
    pub fn has_work(&self, own: Usage, has_waiters: bool) -> bool {
        match self.state {
            QueueState::Outside => self.needs_window(own, has_waiters),
            QueueState::Waiting => false,
            QueueState::Admitting | QueueState::Served => true,
        }
    }

    /// Returns whether this front belongs in the queue. A front at its own limit does not, although its clients wait:
    /// it could admit nothing in its turn, and would hold up the fronts behind it.
    fn needs_window(&self, own: Usage, has_waiters: bool) -> bool {
        has_waiters && !own.against(self.front_limit).is_any()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_state::limits::MIB;
    use quoin_state::rng::Rng;

    const MEMBERS: usize = 3;

    /// A front whose clients always have another put of 1 MiB, and which runs only when it is woken.
    struct BusyFront {
        share: WindowShare,
        own: Usage,
        is_awake: bool,
        are_clients_waiting: bool,
        admitted: usize,
    }

    impl BusyFront {
        fn turn(&mut self) -> Option<FrontId> {
            self.share.begin_turn();
            while !self.are_clients_waiting && !self.share.congestion(self.own).is_any() {
                assert!(self.share.announce_request(self.own, MIB));
                self.own.bytes += MIB;
                self.own.requests += 1;
                self.admitted += 1;
            }
            let woken = self.share.end_turn(self.own, true);
            self.are_clients_waiting = self.share.congestion(self.own).is_any();
            if !self.are_clients_waiting {
                self.share.begin_admitting();
                // A turn for events comes first.
                assert_eq!(self.share.end_turn(self.own, true), None);
            }
            self.is_awake = self.share.has_work(self.own, true);
            woken
        }
    }

    #[test]
    fn any_number_of_fronts_fill_the_window_and_take_turns() {
        for count in [1, 2, 26, 58] {
            let window = Arc::new(WriteWindow::default());
            let mut fronts = Vec::from_iter((0..count).map(|number| {
                let mut share = WindowShare::new(Arc::clone(&window), FrontId(number));
                share.resize(MEMBERS, &FrontMemory::default());
                BusyFront {
                    share,
                    own: Usage::default(),
                    is_awake: true,
                    are_clients_waiting: false,
                    admitted: 0,
                }
            }));
            let mut rng = Rng::new(count.into());
            let mut choose = |fronts: &[BusyFront], fits: fn(&BusyFront) -> bool| {
                let fitting = Vec::from_iter((0..fronts.len()).filter(|at| fits(&fronts[*at])));
                (!fitting.is_empty()).then(|| fitting[rng.below(fitting.len() as u64) as usize])
            };
            for _ in 0..20 * count {
                while let Some(at) = choose(&fronts, |front| front.is_awake) {
                    if let Some(FrontId(woken)) = fronts[at].turn() {
                        fronts[usize::from(woken)].is_awake = true;
                    }
                }
                let puts: usize = fronts.iter().map(|front| front.own.requests).sum();
                assert_eq!(puts, (limits::CLUSTER_WINDOW_BYTES / MEMBERS).div_ceil(MIB));
                let answered = choose(&fronts, |front| front.own.requests > 0).unwrap();
                fronts[answered].own.bytes -= MIB;
                fronts[answered].own.requests -= 1;
                fronts[answered].is_awake = true;
            }
            assert!(fronts.iter().all(|front| front.admitted >= 19), "{count}");
        }
    }
}
