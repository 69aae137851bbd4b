//! The real fronts of a node.

use super::Node;
use super::mail::Mail;
use crate::MS;
use quoin_front::watch::WatchLimits;
use quoin_front::{Front, FrontConfig};
use quoin_node_base::messages::FrontId;
use quoin_state::apply::validate::Limits;
use quoin_worker::Worker;
use std::sync::Arc;

/// Returns the settings of a front in this incarnation of a member.
pub fn front_config(front: FrontId, member_id: u64, boot: u64, seed: u64) -> FrontConfig {
    FrontConfig {
        history_id: quoin_etcd::ids::HistoryId::from_random(member_id),
        front,
        has_own_worker: true,
        cluster_id: 77,
        member_id,
        boot,
        limits: Limits {
            request_bytes: 700 << 10,
            ..Limits::default()
        },
        quota_bytes: None,
        watch_limits: WatchLimits::default(),
        watch_progress_ns: 400 * MS,
        seed,
        hash_seed: boot,
        version: "0",
        election_ns: 1_000 * MS,
        members: Arc::default(),
        has_no_store: false,
        is_detached: false,
        awaits_members: false,
        awaited_bump: None,
        snapshot_format: Default::default(),
        // So a store has both forms.
        compress_values: !seed.is_multiple_of(3),
        watches_slow_writers: true,
        auth: quoin_front::AuthConfig::new(quoin_front::login::tokens::Secret([7; 32])),
        window: Arc::default(),
    }
}

/// A front with a worker of its own.
pub struct FrontWorker {
    worker: Worker,
    /// When it has asked for its next turn.
    turn_ns: u64,
    tick_ns: u64,
}

impl FrontWorker {
    pub fn new(front: Front) -> FrontWorker {
        FrontWorker {
            worker: Worker::new(Some(front), None),
            turn_ns: 0,
            tick_ns: 0,
        }
    }
}

/// Passes the inbox of a worker's front to that front, if it has one.
pub fn take_inbox(worker: &mut Worker, mail: &mut Mail) {
    let Some(id) = worker.front().map(Front::id) else {
        return;
    };
    for input in std::mem::take(mail.inbox(id)) {
        worker.step_front(input, mail.now_ns, mail);
    }
}

impl Node {
    /// Returns a real front, so that its clients can send and receive.
    pub fn front(&mut self, id: FrontId) -> &mut Front {
        let worker = match self.front_workers.get_mut(&id) {
            Some(own) => &mut own.worker,
            None => &mut self.worker,
        };
        let front = worker.front_mut().filter(|front| front.id() == id);
        front.expect("the front is real")
    }

    /// Runs a turn of a front's worker if the runtime would wake it, and returns whether it did. A front on the replica's
    /// worker has its turns in [`Node::turn`] instead.
    pub fn run_front(&mut self, id: FrontId, now_ns: u64) -> bool {
        let Some(own) = self.front_workers.get_mut(&id) else {
            return false;
        };
        // A connection asks for a turn if it has left work.
        if own.worker.front().is_some_and(Front::has_work) {
            own.worker.record_activity();
        } else if self.mail.inbox(id).is_empty() && now_ns < own.turn_ns.min(own.tick_ns) {
            return false;
        }
        self.mail.now_ns = now_ns;
        take_inbox(&mut own.worker, &mut self.mail);
        let next = own.worker.turn(now_ns, &mut self.mail);
        own.turn_ns = if next.now {
            now_ns
        } else {
            next.timer_ns.unwrap_or(u64::MAX)
        };
        own.tick_ns = own.worker.plan_tick(next.at_ns).unwrap_or(own.tick_ns);
        true
    }
}
