//! Tests starts with files that were corrupted while the node was stopped, and with a disk that
//! fails to read them. Either the start is refused with the position of the damage, or nothing is
//! lost.

use super::super::node::{Node, Stopped, TREE};
use super::{MS, Simulation};
use quoin_node_base::messages::{FrontId, FrontInput};
use quoin_replica::messages::ReplicaOutput;
use quoin_storage::disk::Disk;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::tree::{TreeError, check};

const PAGE: u64 = 4096;

impl Simulation {
    /// Flips one bit in a copy of the files of a node that was started and then stopped. The start
    /// has confirmed the newest batch of the log, so corruption cannot be mistaken for a torn
    /// write.
    pub(super) fn bit_rot(&mut self) {
        let mut disk = self.disk.kill();
        if self.rng.one_in(2) {
            disk = disk.crash();
        }
        let names = disk.list().expect("the power is on");
        let name = &names[self.rng.below(names.len() as u64) as usize];
        let bytes = disk.bytes(name).expect("listed just now");
        if bytes.is_empty() {
            return;
        }
        // Most bytes are zeros in unused blocks; flipping other bytes tests more.
        let mut byte = 0;
        for _ in 0..20 {
            byte = self.rng.below(bytes.len() as u64);
            if bytes[byte as usize] != 0 {
                break;
            }
        }
        let bit = self.rng.below(8) as u8;
        disk.flip_bit(name, byte, bit);
        self.corrupted += 1;
        let place = format!("bit {bit} of byte {byte} of {name}");
        if name == TREE
            && let Err(error) = check(&disk, TREE)
        {
            // Damage to a long value is reported with the value's first page.
            let at = byte / PAGE;
            let named = match error {
                TreeError::Corrupt { page, .. } => (0..4).any(|n| page.plus(n).number() == at),
                _ => false,
            };
            assert!(named, "{place}: {error}");
            self.refused += 1;
            return;
        }
        match self.start_and_check(&disk) {
            Ok(()) => {}
            Err(Stopped(why)) => {
                assert!(
                    name != TREE && why.contains(name.as_str()),
                    "{place}: {why}"
                );
                self.refused += 1;
            }
        }
    }

    /// Starts a node without faults, and compares its state with the journal once it has replayed
    /// its log.
    fn start_and_check(&mut self, disk: &SimDisk) -> Result<(), Stopped> {
        let (seed, mut now_ns) = (self.rng.next_u64(), self.now_ns);
        let mut node = Node::start(disk, &self.settings(), seed, now_ns)?;
        let mut leads = false;
        for _ in 0..1000 {
            now_ns += MS;
            for output in node.turn(now_ns)? {
                leads |= matches!(
                    output,
                    ReplicaOutput::Front(FrontId(0), FrontInput::RaftStatus(status))
                        if status.local_reads
                );
            }
            if leads {
                break;
            }
            node.log_step(10)?;
            node.checkpoint_step()?;
        }
        assert!(leads, "the node never leads");
        let (snapshot, horizon) = node.published();
        self.journal.clone().check_all(&snapshot, horizon);
        Ok(())
    }

    /// Makes the disk fail one of the next reads.
    pub(super) fn fail_a_read(&mut self) {
        let next = self.disk.reads() + 1;
        self.disk.fail_read_at(next + self.rng.below(16));
    }

    /// Records a failed start. The power was on, so the failed read must be the reason.
    pub(super) fn read_failed(&mut self, why: &str) {
        let names = self.disk.list().expect("the power is on");
        let named = names.iter().any(|name| why.contains(name.as_str()));
        assert!(named && why.contains("read"), "it refuses to start: {why}");
        self.read_failed += 1;
        self.disk = self.disk.kill();
    }
}
