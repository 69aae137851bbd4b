//! Clients that watch through the real fronts of the members. When their member stops, and now and
//! then without a reason, they continue on another one.

use super::member::{Member, WATCH_FRONT};
use super::order;
use crate::node::end_front_turn;
use crate::watching::client::{Spec, Watcher};
use crate::watching::front_config;
use crate::watching::history::History;
use quoin_front::Front;
use quoin_node_base::messages::FrontInput;
use quoin_state::rng::Rng;

pub struct Watches {
    /// For each member, its process and the front of that process.
    fronts: Vec<Option<(order::Front, Front)>>,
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
            fronts: (0..members).map(|_| None).collect(),
            watchers: vec![watcher(false), watcher(true)],
            history: History::default(),
        }
    }

    /// Runs the front of a member, to which the replica has sent `inputs`. Clients connect to it,
    /// receive events and leave.
    pub fn run(&mut self, member: &mut Member, inputs: Vec<FrontInput>, rng: &mut Rng) {
        let (at, now_ns) = (member.place, member.clock_ns);
        let process = member.front();
        if at >= self.fronts.len() {
            self.fronts.resize_with(at + 1, || None);
        }
        let slot = &mut self.fronts[at];
        let has_ended = |(of, _): &(order::Front, Front)| *of != process || !member.is_up();
        if slot.as_ref().is_some_and(has_ended) {
            *slot = None;
            let clients = self.watchers.iter_mut();
            let lost = clients.filter(|watcher| watcher.front() == at);
            lost.for_each(|watcher| watcher.drop_connection(None));
        }
        let Some(node) = &member.node else {
            return;
        };
        let (snapshot, horizon) = node.published();
        self.history.read_events(&snapshot, horizon);
        drop(snapshot);
        let (_, front) = slot.get_or_insert_with(|| {
            let config = front_config(WATCH_FRONT, process.0, process.1, process.1);
            (process, Front::new(config, node.another_reader(), now_ns))
        });
        for input in inputs {
            front.step(input, now_ns);
        }
        front.step(FrontInput::Tick, now_ns);
        front.begin_turn(now_ns);
        while let Some(message) = front.take_message() {
            member.send(message);
        }
        end_front_turn(front, member.node.as_ref(), now_ns);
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
