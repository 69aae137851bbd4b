//! The network between members.

use super::{MS, SECOND};
use quoin_replica::peer::member_frame::Lane;
use quoin_replica::peer::message::PeerMessage;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The bytes of a message besides its entries or writes.
const HEADER_BYTES: usize = 100;

/// The bandwidth from one member to another.
struct Bandwidth {
    bytes_per_second: u64,
    /// When the last byte so far has left.
    free_ns: u64,
}

impl Bandwidth {
    /// Returns when a message has left. Urgent ones are short, and have a connection of their own.
    fn transmit(&mut self, message: &PeerMessage, now_ns: u64) -> u64 {
        if Lane::of(&message.body) == Lane::Urgent {
            return now_ns;
        }
        let bytes = (HEADER_BYTES + message.body.data_bytes()) as u64;
        self.free_ns = self.free_ns.max(now_ns) + bytes * SECOND / self.bytes_per_second;
        self.free_ns
    }
}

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
    /// The time that every message takes, besides its random delay.
    latency_ns: u64,
    /// The pairs of sender and receiver whose bandwidth is limited.
    bandwidths: BTreeMap<(u64, u64), Bandwidth>,
}

impl Network {
    pub fn new(rng: &mut Rng) -> Network {
        Network {
            lost_in: [0, 100, 20, 5][rng.below(4) as usize],
            doubled_in: [0, 50, 5][rng.below(3) as usize],
            delay_ms: [1, 5, 50, 300][rng.below(4) as usize],
            ..Network::reliable(0)
        }
    }

    /// Returns a network without faults, in which every message takes this long.
    pub fn reliable(latency_ns: u64) -> Network {
        Network {
            in_flight: BTreeMap::new(),
            sent: 0,
            lost_in: 0,
            doubled_in: 0,
            delay_ms: 0,
            cut: BTreeSet::new(),
            latency_ns,
            bandwidths: BTreeMap::new(),
        }
    }

    /// Limits the bandwidth from one member to another.
    pub fn limit(&mut self, from: u64, to: u64, bytes_per_second: u64) {
        let bandwidth = Bandwidth {
            bytes_per_second,
            free_ns: 0,
        };
        self.bandwidths.insert((from, to), bandwidth);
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
        let bandwidth = self.bandwidths.get_mut(&(message.from, message.to));
        let left_ns = bandwidth.map_or(now_ns, |it| it.transmit(&message, now_ns));
        self.add(message, left_ns + self.latency_ns + delay_ns);
    }

    fn add(&mut self, message: PeerMessage, due_ns: u64) {
        self.sent += 1;
        self.in_flight.insert((due_ns, self.sent), message);
    }

    /// Returns when the next message arrives.
    pub fn next_due_ns(&self) -> Option<u64> {
        self.in_flight.keys().next().map(|(due_ns, _)| *due_ns)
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
