//! The replica's steps in a turn of its worker: its inputs, its two halves, and the delivery of its outputs.

use crate::front_steps::OwnFront;
use crate::host::{Host, ReplicaTurn};
use quoin_node_base::messages::{FrontId, FrontInput};
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_replica::{NextTurn, Replica};

/// The replica of a worker, with the outputs that it has not sent.
pub struct OwnReplica {
    pub replica: Replica,
    outputs: Vec<ReplicaOutput>,
    /// Fronts that must still be notified of a newer root, as soon as their inboxes have capacity.
    fronts_to_notify: Vec<FrontId>,
    /// What the replica has asked for at the end of its last turn.
    next: NextTurn,
}

impl OwnReplica {
    pub fn new(replica: Replica) -> OwnReplica {
        OwnReplica {
            replica,
            outputs: Vec::new(),
            fronts_to_notify: Vec::new(),
            next: NextTurn::NEVER,
        }
    }

    pub fn step(&mut self, input: ReplicaInput, now_ns: u64) {
        self.replica.step(now_ns, input, &mut self.outputs);
    }

    /// Accepts all messages of the front on the same worker.
    pub fn take_messages(&mut self, front: &mut OwnFront, now_ns: u64) {
        while let Some(message) = front.take_message() {
            self.step(message.into(), now_ns);
        }
    }

    /// Runs both halves of a turn, and sends all outputs. `front` is the one on the same worker.
    pub fn turn(
        &mut self,
        mut front: Option<&mut OwnFront>,
        now_ns: u64,
        host: &mut impl Host,
    ) -> NextTurn {
        if front
            .as_ref()
            .is_some_and(|own| own.front.is_turn_for_watches())
        {
            // The replica sits out this turn, so that the watches of this worker catch up.
            return NextTurn {
                now: true,
                ..self.next
            };
        }
        self.repeat_notices(host);
        let began_ns = host.now_ns();
        let purge_before = self.replica.purge_counts();

        // The log and the other members work on these outputs while the replica applies entries.
        self.replica.begin_turn(now_ns, &mut self.outputs);
        let had_outputs = !self.outputs.is_empty();
        self.send_outputs(front.as_deref_mut(), now_ns, host);

        self.next = self.replica.end_turn(now_ns, &mut self.outputs);
        let turn = ReplicaTurn {
            began_ns,
            has_worked: had_outputs || self.next.now || !self.outputs.is_empty(),
            purge_before,
        };
        host.record_replica_turn(&turn, &mut self.replica);
        self.send_outputs(front, now_ns, host);
        if let Some(pages) = self.replica.begin_load() {
            host.load_for_replica(pages);
        }
        self.next
    }

    fn send_outputs(
        &mut self,
        mut front: Option<&mut OwnFront>,
        now_ns: u64,
        host: &mut impl Host,
    ) {
        // A write waits longest for the other members, so their messages leave first.
        let for_peers = self
            .outputs
            .extract_if(.., |output| matches!(output, ReplicaOutput::Peer(_)));
        let messages = for_peers.filter_map(|output| match output {
            ReplicaOutput::Peer(message) => Some(*message),
            _ => None,
        });
        host.send_to_peers(messages, &self.replica);

        for output in self.outputs.drain(..) {
            let ReplicaOutput::Front(id, mut input) = output else {
                host.carry_out_for_replica(output);
                continue;
            };
            match &mut input {
                FrontInput::Replies(replies) => replies.applied_ns = host.now_ns(),
                // The size in the status includes the dirty pages, whose published number is from the last tick.
                FrontInput::Defragmented { .. } => host.publish_counts(&self.replica),
                _ => {}
            }
            match (&mut front, input) {
                (Some(own), input) if own.front.id() == id => own.step(input, now_ns, host),
                // Only responses may enter a full inbox. This notice is then sent later, once for all roots that are
                // published until then.
                (_, FrontInput::Published) => {
                    if !host.try_notify_front(id, FrontInput::Published) {
                        self.fronts_to_notify.push(id);
                    }
                }
                // The replica limits the total size of the pairs in its responses.
                (_, response) => host.respond_to_front(id, response),
            }
        }
    }

    /// Notifies the fronts that had no capacity for the notice of a newer root.
    fn repeat_notices(&mut self, host: &mut impl Host) {
        self.fronts_to_notify.sort_unstable();
        self.fronts_to_notify.dedup();
        self.fronts_to_notify
            .retain(|id| !host.try_notify_front(*id, FrontInput::Published));
    }
}
