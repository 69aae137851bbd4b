//! The front's steps in a turn of its worker: its inputs, its messages for the replica, and its outputs.

use crate::host::Host;
use quoin_front::{Front, FrontOutput};
use quoin_node_base::messages::{FrontInput, FrontMessage};
use quoin_replica::NextTurn;

/// The front of a worker, with the messages that it has not been able to send.
pub struct OwnFront {
    pub front: Front,
    /// Empty between turns; it stays, so that a turn allocates no memory for it.
    outputs: Vec<FrontOutput>,
    /// The next message, while the replica's inbox is full. The front keeps all further ones.
    unsent: Option<FrontMessage>,
    /// How many statuses without local reads the front has processed and not yet confirmed.
    local_reads_ended: u32,
}

impl OwnFront {
    pub fn new(front: Front) -> OwnFront {
        OwnFront {
            front,
            outputs: Vec::new(),
            unsent: None,
            local_reads_ended: 0,
        }
    }

    pub fn step(&mut self, input: FrontInput, now_ns: u64, host: &impl Host) {
        match input {
            FrontInput::RaftStatus(status) if !status.local_reads => self.local_reads_ended += 1,
            FrontInput::Defragmented { .. } => self.measure(now_ns, host),
            _ => {}
        }
        self.front.at(now_ns).step(input);
    }

    /// Tells the front the time of day, and the size of the store.
    pub fn measure(&mut self, now_ns: u64, host: &impl Host) {
        for input in host.measurements() {
            self.front.at(now_ns).step(input);
        }
    }

    pub fn begin_turn(&mut self, now_ns: u64) {
        self.front.at(now_ns).begin_turn();
    }

    /// Returns the next message for the replica.
    pub fn take_message(&mut self) -> Option<FrontMessage> {
        if self.unsent.is_none() && self.local_reads_ended > 0 {
            self.local_reads_ended -= 1;
            let front = self.front.id();
            return Some(FrontMessage::LocalReadsEnded { front });
        }
        self.unsent.take().or_else(|| self.front.take_message())
    }

    /// Sends messages to the replica's worker until its inbox is full.
    pub fn send_messages(&mut self, host: &mut impl Host) {
        while let Some(message) = self.take_message() {
            if let Err(message) = host.try_send_to_replica(message) {
                self.unsent = Some(message);
                return;
            }
        }
    }

    /// Ends the front's turn, and carries out its outputs.
    pub fn end_turn(&mut self, now_ns: u64, host: &mut impl Host) -> NextTurn {
        let mut next = NextTurn::NEVER;
        self.front.at(now_ns).end_turn(&mut self.outputs);
        for output in self.outputs.drain(..) {
            match output {
                FrontOutput::TurnAt(at_ns) => next.timer_ns = next.timer_ns.or(Some(at_ns)),
                FrontOutput::WindowOpened(other) => {
                    // A front whose inbox is full has a turn anyway.
                    host.try_notify_front(other, FrontInput::WindowOpened);
                }
                output => host.carry_out_for_front(output, &mut self.front, now_ns),
            }
        }
        next.now = self.unsent.is_some() || self.local_reads_ended > 0 || self.front.has_work();
        next
    }
}
