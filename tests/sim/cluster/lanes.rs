//! The connections between members, above the [`Network`], with the faults of proxies and firewalls.
//! The server's own rules decide when a connection is probed and given up.

use super::member::Member;
use super::network::Network;
use super::order::Front;
use super::{MS, SECOND};
use quoin_replica::messages::ReplicaInput;
use quoin_replica::peer::liveness::{
    LaneSilence, LaneTimes, ReceivingEnd, SenderAction, SendingEnd,
};
use quoin_replica::peer::member_frame::Lane;
use quoin_replica::peer::message::PeerMessage;
use quoin_state::rng::Rng;
use std::collections::BTreeMap;

/// The time between two reviews of the connections, and between two attempts to open one.
const TICK_NS: u64 = 50 * MS;

/// After this long without a connection, the waiting messages are dropped.
const UNREACHABLE_NS: u64 = 500 * MS;

/// A fault of an open connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFault {
    /// It swallows all bytes in silence.
    Swallows,
    /// It was cut while it was idle. The sender notices that only after it has lost a message.
    Cut,
}

pub struct Lanes {
    lanes: Vec<LaneState>,
    /// The members whose messages pass only with at most this many bytes of data. A longer one holds up
    /// its connection for good.
    pub lengths_max: BTreeMap<u64, usize>,
    /// No connection can be opened before this time.
    pub refuses_until_ns: u64,
    /// A random fault happens once in this many seconds; never if 0.
    fault_s: u64,
    rng: Rng,
    reviewed_ns: u64,
    /// The connections that a sender has given up because they were silent.
    pub given_up: u64,
}

/// One lane of a running member to another member.
struct LaneState {
    from: Front,
    to: u64,
    lane: Lane,
    connection: Option<Connection>,
    silence: LaneSilence,
    /// The messages that wait for a connection, and for how long there has been none.
    waiting: Vec<PeerMessage>,
    unconnected_ns: u64,
}

struct Connection {
    receiver: Front,
    sending_end: SendingEnd,
    receiving_end: ReceivingEnd,
    /// Whether bytes were sent that the receiving end has not seen yet.
    has_bytes: bool,
    fault: Option<LinkFault>,
}

fn times() -> LaneTimes {
    LaneTimes::new(SECOND, 0)
}

impl Lanes {
    /// Returns lanes that have only the faults that a test causes.
    pub fn reliable() -> Lanes {
        Lanes {
            lanes: Vec::new(),
            lengths_max: BTreeMap::new(),
            refuses_until_ns: 0,
            fault_s: 0,
            rng: Rng::new(0),
            reviewed_ns: 0,
            given_up: 0,
        }
    }

    /// Returns lanes with random faults.
    pub fn faulty(seed: u64) -> Lanes {
        let mut rng = Rng::new(!seed);
        Lanes {
            fault_s: [30, 10, 4][rng.below(3) as usize],
            rng,
            ..Lanes::reliable()
        }
    }

    /// Causes no further faults. The members still have to replace the connections that have one.
    pub fn mend(&mut self) {
        self.fault_s = 0;
        self.lengths_max.clear();
    }

    /// Gives a fault to the open connections for whose sender, receiver and lane `is_hit` is true.
    pub fn inflict(&mut self, fault: LinkFault, mut is_hit: impl FnMut(u64, u64, Lane) -> bool) {
        for lane in &mut self.lanes {
            if let Some(connection) = &mut lane.connection
                && is_hit(lane.from.0, lane.to, lane.lane)
            {
                connection.fault = Some(fault);
            }
        }
    }

    /// Returns a message of this incarnation of a member if its connection passes it on to the
    /// network now.
    pub fn send(&mut self, from: Front, message: PeerMessage) -> Option<PeerMessage> {
        let length_max = self.lengths_max.get(&message.from).copied();
        self.lane(from, message.to, Lane::of(&message.body))
            .send(message, length_max)
    }

    fn lane(&mut self, from: Front, to: u64, lane: Lane) -> &mut LaneState {
        let is_wanted = |it: &LaneState| it.from == from && it.to == to && it.lane == lane;
        let at = self.lanes.iter().position(is_wanted).unwrap_or_else(|| {
            self.lanes.push(LaneState {
                from,
                to,
                lane,
                connection: None,
                silence: LaneSilence::new(times()),
                waiting: Vec::new(),
                unconnected_ns: 0,
            });
            self.lanes.len() - 1
        });
        &mut self.lanes[at]
    }

    /// Opens, probes and closes connections, if that is due. Returns the messages that have waited for
    /// a new one, and pass it.
    pub fn step(
        &mut self,
        members: &mut [Member],
        network: &Network,
        now_ns: u64,
    ) -> Vec<PeerMessage> {
        if now_ns < self.reviewed_ns + TICK_NS {
            return Vec::new();
        }
        self.reviewed_ns = now_ns;
        if self.fault_s > 0 {
            self.cause_fault(members, now_ns);
        }
        let mut passed = Vec::new();
        self.lanes.retain_mut(|lane| {
            let is_sender = |member: &Member| member.is_up() && member.front() == lane.from;
            let Some(sender) = members.iter().position(is_sender) else {
                return false;
            };
            if !members[sender].runs(now_ns) {
                return true;
            }
            let receiver = members
                .iter()
                .find(|member| member.id == lane.to && member.is_up());
            let process = receiver.map(Member::front);
            let answers = receiver.is_some_and(|member| member.runs(now_ns))
                && network.connects(lane.from.0, lane.to);
            lane.connection
                .take_if(|connection| Some(connection.receiver) != process);
            let sender = &mut members[sender];
            if lane.connection.is_some() {
                self.given_up += u64::from(lane.review(answers));
            } else if let Some(process) =
                process.filter(|_| answers && now_ns >= self.refuses_until_ns)
            {
                let length_max = self.lengths_max.get(&sender.id).copied();
                passed.extend(lane.connect(process, length_max, sender));
            } else {
                lane.fail_to_connect(sender);
            }
            lane.report_silence(sender);
            true
        });
        passed
    }

    fn cause_fault(&mut self, members: &[Member], now_ns: u64) {
        if self.rng.one_in(10 * SECOND / TICK_NS) {
            self.lengths_max.clear();
        }
        if !self.rng.one_in(self.fault_s * SECOND / TICK_NS) {
            return;
        }
        let mut rng = Rng::new(self.rng.next_u64());
        let share = 1 + rng.below(4);
        match rng.below(4) {
            0 => self.inflict(LinkFault::Swallows, |_, _, _| rng.one_in(share)),
            1 => {
                let member = &members[rng.below(members.len() as u64) as usize];
                self.lengths_max.insert(member.id, 1_400);
            }
            _ => self.inflict(LinkFault::Cut, |_, _, _| rng.one_in(share)),
        }
        if rng.one_in(3) {
            self.refuses_until_ns = now_ns + rng.below(2 * UNREACHABLE_NS);
        }
    }
}

impl LaneState {
    fn send(&mut self, message: PeerMessage, length_max: Option<usize>) -> Option<PeerMessage> {
        let Some(connection) = &mut self.connection else {
            self.waiting.push(message);
            return None;
        };
        if length_max.is_some_and(|max| message.body.data_bytes() > max) {
            connection.fault.get_or_insert(LinkFault::Swallows);
        }
        match connection.fault {
            None => {
                connection.has_bytes = true;
                return Some(message);
            }
            Some(LinkFault::Swallows) => {}
            Some(LinkFault::Cut) => self.connection = None,
        }
        None
    }

    /// Opens a connection, and returns the waiting messages that pass it.
    fn connect(
        &mut self,
        receiver: Front,
        length_max: Option<usize>,
        sender: &mut Member,
    ) -> Vec<PeerMessage> {
        self.unconnected_ns = 0;
        self.connection = Some(Connection {
            receiver,
            sending_end: SendingEnd::new(times()),
            receiving_end: ReceivingEnd::new(times()),
            has_bytes: false,
            fault: None,
        });
        if self.lane == Lane::Data {
            sender.send(ReplicaInput::Reconnected { member: self.to });
        }
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let kept = waiting.filter(|message| !message.body.is_repeated_in_order());
        kept.filter_map(|message| self.send(message, length_max))
            .collect()
    }

    fn fail_to_connect(&mut self, sender: &mut Member) {
        self.unconnected_ns += TICK_NS;
        if self.unconnected_ns >= UNREACHABLE_NS {
            for refusal in self
                .waiting
                .drain(..)
                .filter_map(PeerMessage::refuse_unsent)
            {
                sender.send(ReplicaInput::Peer(Box::new(refusal)));
            }
        }
    }

    /// Exchanges probes and receipts; `answers` says that the receiver runs and can be reached. Returns
    /// whether the sender has given the connection up.
    fn review(&mut self, answers: bool) -> bool {
        let connection = self.connection.as_mut().expect("it is connected");
        let action = connection.sending_end.review(TICK_NS);
        let is_probed = action == Some(SenderAction::Probe);
        let is_given_up = action == Some(SenderAction::GiveUp);
        if is_given_up || is_probed && connection.fault == Some(LinkFault::Cut) {
            self.connection = None;
            return is_given_up;
        }
        connection.receiving_end.review(TICK_NS);
        if is_probed {
            connection.receiving_end.probe_arrived();
            connection.has_bytes = true;
        }
        let arrives = answers && connection.fault.is_none() && connection.has_bytes;
        if arrives {
            connection.has_bytes = false;
            if connection.receiving_end.bytes_arrived() {
                connection.sending_end.receipt_arrived();
                self.silence.receipt_arrived();
            }
        }
        false
    }

    fn report_silence(&mut self, sender: &mut Member) {
        if let (Lane::Data, Some(is_silent)) = (self.lane, self.silence.review(TICK_NS)) {
            let member = self.to;
            sender.send(ReplicaInput::LaneSilent { member, is_silent });
        }
    }
}
