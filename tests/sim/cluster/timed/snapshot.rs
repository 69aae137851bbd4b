//! One snapshot from the leader of a timed cluster to its third member, at a limited rate.

use super::machine::Machine;
use super::{LEADER, THIRD};
use crate::SECOND;
use crate::node::CLUSTER;
use quoin_replica::cluster::snapshot::SnapshotSource;
use quoin_replica::messages::{ReplicaInput, TransferStage};

/// The transfer; it begins when the member needs it.
pub struct SnapshotTransfer {
    bytes_per_second: u64,
    source: Option<SnapshotSource>,
    stream: Vec<u8>,
    /// When the last part has arrived.
    next_ns: u64,
    pub is_installed: bool,
}

impl SnapshotTransfer {
    pub fn new(bytes_per_second: u64) -> SnapshotTransfer {
        SnapshotTransfer {
            bytes_per_second,
            source: None,
            stream: Vec::new(),
            next_ns: 0,
            is_installed: false,
        }
    }

    /// Takes the next step, if it is due.
    pub fn step(&mut self, machines: &mut [Machine], now_ns: u64) {
        let [leader, third] = machines.get_disjoint_mut([LEADER, THIRD]).expect("two");
        let (Some(sender), Some(receiver)) = (&mut leader.node, &third.node) else {
            return;
        };
        if self.is_installed || now_ns < self.next_ns {
            return;
        }
        let counts = receiver.replica().counts();
        match &mut self.source {
            None if counts.needs_snapshot => {
                let begun = SnapshotSource::begin(
                    &sender.reader,
                    CLUSTER.0,
                    leader.id,
                    counts.snapshot_min,
                );
                self.source = begun.expect("the store is sound");
                sender.send(ReplicaInput::SendingSnapshot(TransferStage::Begun));
            }
            None => {}
            Some(source) if source.remaining() > 0 => {
                let before = source.remaining();
                let read = source.step(&sender.reader, &mut self.stream);
                read.expect("the store is sound");
                let (member, bytes) = (third.id, before - source.remaining());
                self.next_ns = now_ns + bytes * SECOND / self.bytes_per_second;
                sender.send(ReplicaInput::SnapshotProgress { member, bytes });
            }
            Some(_) => {
                sender.send(ReplicaInput::SendingSnapshot(TransferStage::Sent));
                third.install(&self.stream, now_ns);
                self.is_installed = true;
            }
        }
    }
}
