//! Clients that watch through the real fronts of the members. When their member stops, and now and
//! then without a reason, they continue on another one.

use super::member::{Member, WATCH_FRONT};
use super::order;
use crate::watching::client::{Spec, Watcher};
use crate::watching::history::History;
use quoin_state::rng::Rng;

pub struct Watches {
    /// For each member, the process that the clients may be connected to.
    processes: Vec<Option<order::Front>>,
    watchers: Vec<Watcher>,
    history: History,
}

impl Watches {
    /// Creates two clients that watch all keys, one of them with the previous pairs.
    pub fn new(members: usize) -> Watches {
        let watcher = |prev_kv| {
            let mut watcher = Watcher::new(0);
            let all = Spec {
                key: vec![0],
                range_end: vec![0],
                prev_kv,
                no_put: false,
                no_delete: false,
                fragment: false,
                progress: true,
            };
            watcher.watch(all, None, 1);
            watcher
        };
        Watches {
            processes: vec![None; members],
            watchers: vec![watcher(false), watcher(true)],
            history: History::default(),
        }
    }

    /// Lets clients connect to a member, receive events and leave.
    pub fn run(&mut self, member: &mut Member, rng: &mut Rng) {
        let (at, now_ns) = (member.place, member.clock_ns);
        let process = member.is_up().then(|| member.front());
        if at >= self.processes.len() {
            self.processes.resize(at + 1, None);
        }
        let earlier = std::mem::replace(&mut self.processes[at], process);
        if earlier.is_some() && earlier != process {
            let clients = self.watchers.iter_mut();
            let lost = clients.filter(|watcher| watcher.front() == at);
            lost.for_each(|watcher| watcher.drop_connection(None));
        }
        let Some(node) = &mut member.node else {
            return;
        };
        let (snapshot, horizon) = node.published();
        self.history.read_events(&snapshot, horizon);
        drop(snapshot);
        let front = node.front(WATCH_FRONT);
        for watcher in &mut self.watchers {
            if !watcher.is_connected() && rng.one_in(4) {
                watcher.move_to(at);
                watcher.connect(front, now_ns);
            }
            if watcher.front() == at {
                watcher.send_requests(front, usize::MAX, now_ns);
                watcher.receive_responses(front, usize::MAX, now_ns, &self.history);
                if rng.one_in(1_000) {
                    watcher.drop_connection(Some(&mut *front));
                }
            }
        }
    }

    /// Returns whether every client has received all events.
    pub fn are_complete(&self) -> bool {
        let mut watchers = self.watchers.iter();
        watchers.all(|watcher| watcher.has_all(&self.history))
    }

    /// Returns how many events the clients have received.
    pub fn events(&self) -> u64 {
        self.watchers
            .iter()
            .map(|watcher| watcher.counts.events)
            .sum()
    }
}
