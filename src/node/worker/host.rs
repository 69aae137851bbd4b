//! What a worker needs from the program that runs it.

use crate::ticks::Tick;
use quoin_front::{Front, FrontOutput};
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage};
use quoin_replica::messages::ReplicaOutput;
use quoin_replica::peer::message::PeerMessage;
use quoin_replica::{PurgeCounts, Replica};
use quoin_storage::page::PageRange;

/// The other threads, the other members and the clock, as one worker sees them. No method may block.
pub trait Host {
    /// Reads the clock, which goes on during a turn. This serves only to measure.
    fn now_ns(&self) -> u64;

    /// Sends a message to the replica's worker; returns the message if that worker's inbox is full.
    fn try_send_to_replica(&mut self, message: FrontMessage) -> Result<(), FrontMessage>;

    /// Sends a notice to the front of another worker; returns false if that worker's inbox is full.
    fn try_notify_front(&mut self, front: FrontId, notice: FrontInput) -> bool;

    /// Sends a response to the front of another worker. Responses always fit into an inbox.
    fn respond_to_front(&mut self, front: FrontId, response: FrontInput);

    /// Sends messages of `replica` to the other members.
    fn send_to_peers(&mut self, messages: impl Iterator<Item = PeerMessage>, replica: &Replica);

    /// Reads pages into memory, and then sends `ReplicaInput::PagesLoaded`.
    fn load_for_replica(&mut self, pages: Vec<PageRange>);

    /// Carries out an output of the replica that is neither for a front nor for another member.
    fn carry_out_for_replica(&mut self, output: ReplicaOutput);

    /// Carries out an output of `front` that is neither a request for a turn nor for another front.
    fn carry_out_for_front(&mut self, output: FrontOutput, front: &mut Front, now_ns: u64);

    /// Records what the replica has applied in a turn. The outputs that follow from that are sent afterwards.
    fn record_replica_turn(&mut self, turn: &ReplicaTurn, replica: &mut Replica);

    /// Makes the counts of the replica known to the other workers.
    fn publish_counts(&mut self, replica: &Replica);

    /// Returns the current [`FrontInput::Time`] and [`FrontInput::Stats`].
    fn measurements(&self) -> impl Iterator<Item = FrontInput>;

    /// Does the host's own work for a tick of the clock.
    fn tick(&mut self, tick: &Tick, front: Option<&mut Front>, now_ns: u64);
}

/// The replica's part of a turn.
#[derive(Debug)]
pub struct ReplicaTurn {
    /// When it began, according to [`Host::now_ns`].
    pub began_ns: u64,
    /// Whether the replica had outputs, or has work left.
    pub has_worked: bool,
    /// The counts of the purge when it began.
    pub purge_before: PurgeCounts,
}
