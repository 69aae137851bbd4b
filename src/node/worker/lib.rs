//! A worker: a front, the replica or both, and the turn that moves everything between them and the other threads.
//!
//! A worker does no I/O. Its driver, which is the runtime or a simulation, passes in what has arrived, and calls
//! [`Worker::turn`]. The turn sends everything that has accumulated through a [`Host`]: one proposal to the replica,
//! one message to each other worker, one wake-up to each connection that has something to send.
//!
//! This file has the order of a turn. `front_steps` and `replica_steps` have the steps of the two parts.

#![forbid(unsafe_code)]

mod front_steps;
mod host;
mod replica_steps;
mod ticks;

pub use host::{Host, ReplicaTurn};
pub use ticks::Tick;

use front_steps::OwnFront;
use quoin_front::Front;
use quoin_node_base::messages::FrontInput;
use quoin_replica::messages::ReplicaInput;
use quoin_replica::peer::message::PeerBody;
use quoin_replica::{NextTurn, Replica};
use replica_steps::OwnReplica;
use ticks::Ticks;

/// The state machines that one thread runs.
pub struct Worker {
    front: Option<OwnFront>,
    replica: Option<OwnReplica>,
    ticks: Ticks,
}

impl Worker {
    /// Creates a worker, which needs at least one of the two parts.
    pub fn new(front: Option<Front>, replica: Option<Replica>) -> Worker {
        assert!(front.is_some() || replica.is_some(), "a worker has work");
        Worker {
            front: front.map(OwnFront::new),
            replica: replica.map(OwnReplica::new),
            ticks: Ticks::default(),
        }
    }

    /// Returns the front, if the worker has one.
    #[inline]
    pub fn front(&self) -> Option<&Front> {
        self.front.as_ref().map(|own| &own.front)
    }

    /// Returns the front, so that its connections can receive and send between turns.
    #[inline]
    pub fn front_mut(&mut self) -> Option<&mut Front> {
        self.front.as_mut().map(|own| &mut own.front)
    }

    /// Returns the replica, if it runs on this worker.
    pub fn replica(&self) -> Option<&Replica> {
        self.replica.as_ref().map(|own| &own.replica)
    }

    /// Passes an input to the front. A turn has to follow.
    pub fn step_front(&mut self, input: FrontInput, now_ns: u64, host: &impl Host) {
        self.ticks.record_activity();
        let front = self.front.as_mut().expect("the worker has a front");
        front.step(input, now_ns, host);
    }

    /// Passes an input to the replica. A turn has to follow.
    pub fn step_replica(&mut self, input: ReplicaInput, now_ns: u64) {
        if !is_heartbeat(&input) {
            self.ticks.record_activity();
        }
        let replica = self.replica.as_mut().expect("the worker has the replica");
        replica.step(input, now_ns);
    }

    /// Passes on everything that has accumulated, and works for a bounded time. Returns when the next turn is needed if
    /// nothing arrives.
    ///
    /// The front's requests come first and its responses last. So a replica on the same worker orders a write in the turn
    /// in which it arrives, and the front answers it in the turn in which it is applied.
    pub fn turn(&mut self, now_ns: u64, host: &mut impl Host) -> NextTurn {
        if let Some(tick) = self.ticks.begin_turn(now_ns) {
            self.tick(&tick, now_ns, host);
        }
        let mut next = NextTurn::NEVER;
        if let Some(front) = &mut self.front {
            front.begin_turn(now_ns);
            match &mut self.replica {
                Some(replica) => replica.take_messages(front, now_ns),
                None => front.send_messages(host),
            }
        }
        if let Some(replica) = &mut self.replica {
            next = replica.turn(self.front.as_mut(), now_ns, host);
        }
        if let Some(front) = &mut self.front {
            next = next.min(front.end_turn(now_ns, host));
        }
        next
    }

    fn tick(&mut self, tick: &Tick, now_ns: u64, host: &mut impl Host) {
        host.tick(tick, self.front_mut(), now_ns);
        if let Some(front) = &mut self.front {
            if tick.begins_second {
                front.measure(now_ns, host);
            }
            front.step(FrontInput::Tick, now_ns, host);
        }
        if let Some(replica) = self.replica() {
            host.publish_counts(replica);
        }
    }

    /// Records that a client has asked for a turn, so that the clock ticks at its usual interval.
    pub fn record_activity(&mut self) {
        self.ticks.record_activity();
    }

    /// Returns when the next tick of the clock needs a turn, if that has changed. Call this after each turn; `needed_ns`
    /// is [`NextTurn::at_ns`], or the time of a connection's timer if that is earlier.
    pub fn plan_tick(&mut self, needed_ns: u64) -> Option<u64> {
        self.ticks.end_turn(needed_ns)
    }
}

/// Returns whether an input is a heartbeat or the response to one, which an idle cluster sends, too.
fn is_heartbeat(input: &ReplicaInput) -> bool {
    let ReplicaInput::Peer(message) = input else {
        return false;
    };
    matches!(&message.body, PeerBody::Raft(it) if it.is_heartbeat() || it.is_heartbeat_response())
}
