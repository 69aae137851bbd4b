//! The network between members.

use super::{MS, SECOND};
use quoin_node::messages::PeerMessage;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The messages in flight, and the faults of the network.
pub struct Network {
    /// The messages by arrival time, and by a number that makes this key unique.
    in_flight: BTreeMap<(u64, u64), PeerMessage>,
    sent: u64,
    /// One message in this many is lost, and one is delivered twice; 0 for none.
    lost_in: u64,
    doubled_in: u64,
    /// The longest delay of a message in milliseconds. Delays are random, so messages overtake each
    /// other. If it is 0, messages arrive in the next step, in the order in which they were sent.
    delay_ms: u64,
    /// Pairs of sender and receiver between which nothing arrives.
    cut: BTreeSet<(u64, u64)>,
}

impl Network {
    pub fn new(rng: &mut Rng) -> Network {
        Network {
            in_flight: BTreeMap::new(),
            sent: 0,
            lost_in: [0, 100, 20, 5][rng.below(4) as usize],
            doubled_in: [0, 50, 5][rng.below(3) as usize],
            delay_ms: [1, 5, 50, 300][rng.below(4) as usize],
            cut: BTreeSet::new(),
        }
    }

    pub fn send(&mut self, message: PeerMessage, now_ns: u64, rng: &mut Rng) {
        let is_lost = self.lost_in > 0 && rng.one_in(self.lost_in);
        if is_lost || self.cut.contains(&(message.from, message.to)) {
            return;
        }
        if self.doubled_in > 0 && rng.one_in(self.doubled_in) {
            // A copy may be very late.
            let late_ns = rng.below(3 * SECOND);
            self.add(message.clone(), now_ns + late_ns);
        }
        let delay_ns = rng.below(self.delay_ms * MS + 1);
        self.add(message, now_ns + delay_ns);
    }

    fn add(&mut self, message: PeerMessage, due_ns: u64) {
        self.sent += 1;
        self.in_flight.insert((due_ns, self.sent), message);
    }

    /// Returns the messages that have arrived.
    pub fn take_due(&mut self, now_ns: u64) -> Vec<PeerMessage> {
        let later = self.in_flight.split_off(&(now_ns + 1, 0));
        let due = std::mem::replace(&mut self.in_flight, later);
        let arrives = |message: &PeerMessage| !self.cut.contains(&(message.from, message.to));
        due.into_values().filter(arrives).collect()
    }

    /// Drops the messages in flight.
    pub fn lose_all(&mut self) {
        self.in_flight.clear();
    }

    /// Blocks all messages from one member to another.
    pub fn cut(&mut self, from: u64, to: u64) {
        self.cut.insert((from, to));
    }

    /// Returns whether two members can reach each other.
    pub fn connects(&self, one: u64, other: u64) -> bool {
        !self.cut.contains(&(one, other)) && !self.cut.contains(&(other, one))
    }

    /// Ends all partitions.
    pub fn join(&mut self) {
        self.cut.clear();
    }

    /// Makes the network reliable and fast. Messages then stay in order, as on the connections of
    /// real members: a leader ignores forwarded writes that a later batch has overtaken.
    pub fn mend(&mut self) {
        self.join();
        (self.lost_in, self.doubled_in, self.delay_ms) = (0, 0, 0);
    }
}
