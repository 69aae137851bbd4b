//! The inboxes of a node's workers, and what else their turns reach.

use quoin_front::{ConnectionId, Front, FrontOutput};
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage};
use quoin_replica::Replica;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_replica::peer::message::PeerMessage;
use quoin_storage::disk::PageFile;
use quoin_storage::mvcc::Horizon;
use quoin_storage::page::PageRange;
use quoin_storage::tree::Reader;
use quoin_worker::{Host, ReplicaTurn, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The host of all workers of a node.
pub struct Mail {
    pub now_ns: u64,
    pub for_replica: Vec<ReplicaInput>,
    /// The inboxes of the real fronts. A test stands in for the others, and finds their inputs in `outputs`.
    pub for_fronts: BTreeMap<FrontId, Vec<FrontInput>>,
    /// An inbox with this many messages accepts only responses.
    pub capacity: usize,
    /// How many messages have met a full inbox.
    pub refusals: u64,
    /// The outputs of the replica that are for no real front.
    pub outputs: Vec<ReplicaOutput>,
    /// The pages that the replica waits for.
    pub load: Option<Vec<PageRange>>,
    /// The connections that the runtime would wake.
    pub changed: BTreeSet<(FrontId, ConnectionId)>,
    /// The revision that was published when the log last got an append.
    pub revision_at_append: i64,
    reader: Reader,
    file: Arc<dyn PageFile>,
}

/// Reads pages into memory, as the threads that load them do.
pub fn load(file: &dyn PageFile, pages: &[PageRange]) -> bool {
    pages
        .iter()
        .all(|range| file.load(range.start.offset(), range.bytes()))
}

impl Mail {
    pub fn new(capacity: usize, reader: Reader, file: Arc<dyn PageFile>) -> Mail {
        Mail {
            now_ns: 0,
            for_replica: Vec::new(),
            for_fronts: BTreeMap::new(),
            capacity,
            refusals: 0,
            outputs: Vec::new(),
            load: None,
            changed: BTreeSet::new(),
            revision_at_append: 0,
            reader,
            file,
        }
    }

    pub fn is_replica_inbox_full(&self) -> bool {
        self.for_replica.len() >= self.capacity
    }

    /// Returns the inbox of a real front.
    pub fn inbox(&mut self, front: FrontId) -> &mut Vec<FrontInput> {
        self.for_fronts.get_mut(&front).expect("the front is real")
    }
}

impl Host for Mail {
    fn now_ns(&self) -> u64 {
        self.now_ns
    }

    fn try_send_to_replica(&mut self, message: FrontMessage) -> Result<(), FrontMessage> {
        if self.is_replica_inbox_full() {
            self.refusals += 1;
            return Err(message);
        }
        self.for_replica.push(message.into());
        Ok(())
    }

    fn try_notify_front(&mut self, front: FrontId, notice: FrontInput) -> bool {
        let inbox = self.for_fronts.get(&front);
        if inbox.is_some_and(|inbox| inbox.len() >= self.capacity) {
            self.refusals += 1;
            return false;
        }
        self.respond_to_front(front, notice);
        true
    }

    fn respond_to_front(&mut self, front: FrontId, response: FrontInput) {
        match self.for_fronts.get_mut(&front) {
            Some(inbox) => inbox.push(response),
            None => self.outputs.push(ReplicaOutput::Front(front, response)),
        }
    }

    fn send_to_peers(&mut self, messages: impl Iterator<Item = PeerMessage>, _: &Replica) {
        self.outputs
            .extend(messages.map(Box::new).map(ReplicaOutput::Peer));
    }

    fn load_for_replica(&mut self, pages: Vec<PageRange>) {
        assert!(self.load.replace(pages).is_none(), "one load at a time");
    }

    fn carry_out_for_replica(&mut self, output: ReplicaOutput) {
        if let ReplicaOutput::Append(_) = output {
            let horizon = Horizon::decode(self.reader.pin().user_data());
            self.revision_at_append = horizon.expect("a horizon").revision;
        }
        self.outputs.push(output);
    }

    /// The jobs of a front take no time.
    fn carry_out_for_front(&mut self, output: FrontOutput, front: &mut Front, _: u64) {
        let result = match output {
            FrontOutput::Password { job, .. } => FrontInput::Password(job.run(|| 0)),
            FrontOutput::LoadPages(pages) => FrontInput::PagesLoaded(load(&*self.file, &pages)),
            FrontOutput::Changed(connection) => {
                self.changed.insert((front.id(), connection));
                return;
            }
            _ => return,
        };
        self.inbox(front.id()).push(result);
    }

    fn record_replica_turn(&mut self, _: &ReplicaTurn, _: &mut Replica) {}

    fn publish_counts(&mut self, _: &Replica) {}

    fn measurements(&self) -> impl Iterator<Item = FrontInput> {
        std::iter::empty()
    }

    fn tick(&mut self, _: &Tick, _: Option<&mut Front>, _: u64) {}
}
