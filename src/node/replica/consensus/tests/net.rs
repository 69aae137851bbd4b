//! Simulated members, their disks, and the messages between them.

use crate::consensus::lineage::Lineage;
use crate::consensus::{
    AppendRequest, CommittedData, EntryId, InitialState, LogEntry, PeerError, RaftCore,
    RaftCoreConfig, RaftMessage, RaftOutput, ReadConfirmed, RecoveredLog, Unapplied, bootstrap_log,
};
use bytes::Bytes;
use quoin_node_base::membership::Membership;
use quoin_state::command::{BatchBuilder, CommandKind, Incarnation};
use quoin_storage::log::{HardState, Terms};
use raft::eraftpb::MessageType;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The durable state of a member.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    pub hard_state: HardState,
    pub entries: Vec<LogEntry>,
    /// The state machine's checkpoint.
    pub applied: Vec<(u64, u64, Bytes)>,
    pub conf_state: Vec<u8>,
}

pub struct Node {
    pub core: RaftCore,
    pub disk: Disk,
    pub handled: RaftOutput,
    /// Appends that are requested and not yet durable.
    pub appends: VecDeque<AppendRequest>,
    /// The index, term and data of every applied entry.
    pub applied: Vec<(u64, u64, Bytes)>,
    pub conf_state: Vec<u8>,
    pub reads: Vec<ReadConfirmed>,
    /// Whether the node applies committed entries.
    pub applies: bool,
    /// Whether [`Net::settle`] makes the node's appends durable.
    pub disk_works: bool,
}

/// Returns a batch of one command that contains `text`.
pub fn batch(member: u64, sequence: u64, text: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Incarnation { member, boot: 1 }, 0, 1 << 20, 10);
    builder
        .push(sequence, CommandKind::Put, text.as_bytes())
        .unwrap();
    builder.take().unwrap().bytes
}

pub fn config(member: u64) -> RaftCoreConfig {
    RaftCoreConfig {
        tail_entries: 1000,
        ..RaftCoreConfig::new(member)
    }
}

/// Returns the terms of these entries, which follow `base`.
pub fn terms(base: EntryId, entries: &[LogEntry]) -> Terms {
    let mut terms = Terms::new(base);
    for &LogEntry { index, term, .. } in entries {
        terms.push(EntryId { index, term });
    }
    terms
}

pub fn summary(entries: &[LogEntry]) -> Unapplied {
    let mut unapplied = Unapplied::default();
    entries.iter().for_each(|entry| unapplied.add(entry));
    unapplied
}

pub fn start(disk: &Disk, initial_members: &[u64]) -> InitialState {
    let membership = match disk.conf_state.as_slice() {
        [] => Membership::initial(initial_members),
        bytes => Membership::decode(bytes).unwrap(),
    };
    let last = disk.applied.last();
    let mut lineage = Lineage::default();
    let applied = disk
        .applied
        .iter()
        .map(|(_, term, data)| (*term, &data[..]));
    lineage.follow(EntryId::default(), applied);
    InitialState {
        lineage,
        log: RecoveredLog {
            hard_state: disk.hard_state,
            terms: terms(EntryId::default(), &disk.entries),
            last_index: disk.entries.len() as u64,
            entries: disk.entries.clone(),
            unapplied: summary(&disk.entries[disk.applied.len()..]),
        },
        applied: last.map_or(EntryId::default(), |&(index, term, _)| EntryId {
            index,
            term,
        }),
        membership,
    }
}

impl Disk {
    /// Returns the disk of an initial member.
    pub fn bootstrapped() -> Disk {
        let (hard_state, entry) = bootstrap_log();
        Disk {
            hard_state,
            entries: vec![entry],
            ..Disk::default()
        }
    }
}

impl Node {
    pub fn new(config: RaftCoreConfig, disk: Disk, initial_members: &[u64], seed: u64) -> Node {
        let mut handled = RaftOutput::default();
        let start = start(&disk, initial_members);
        let conf_state = start.membership.encode();
        let core = RaftCore::new(config, start, seed, &mut handled).unwrap();
        let applied = disk.applied.clone();
        Node {
            core,
            disk,
            handled,
            appends: VecDeque::new(),
            applied,
            conf_state,
            reads: Vec::new(),
            applies: true,
            disk_works: true,
        }
    }

    /// Collects what is ready, and applies what is committed.
    pub fn turn(&mut self) -> Vec<RaftMessage> {
        self.core.collect_ready(&mut self.handled);
        while self.applies
            && let Some(entry) = self.handled.committed.pop_front()
        {
            let expected = self.applied.last().map_or(1, |(index, ..)| index + 1);
            assert_eq!(
                entry.index, expected,
                "entries are applied in order, each once"
            );
            let data = match entry.data {
                CommittedData::Empty => Bytes::new(),
                CommittedData::Batch(data) => data,
                CommittedData::Change(data) => {
                    self.conf_state = self.core.apply_change(&data).0;
                    data
                }
            };
            self.applied.push((entry.index, entry.term, data));
            self.core.applied(entry.index);
        }
        self.core.send_commit();
        self.core.collect_ready(&mut self.handled);
        self.appends.extend(self.handled.appends.drain(..));
        self.reads.append(&mut self.handled.reads);
        std::mem::take(&mut self.handled.messages)
    }

    /// Makes the oldest append durable.
    pub fn sync_one(&mut self) -> bool {
        let Some(append) = self.appends.pop_front() else {
            return false;
        };
        if let Some(hard_state) = append.hard_state {
            self.disk.hard_state = hard_state;
        }
        if let Some(first) = append.entries.first() {
            self.disk.entries.retain(|entry| entry.index < first.index);
            self.disk.entries.extend(append.entries);
        }
        self.core.persisted(append.number, &mut self.handled);
        true
    }

    /// Makes the state machine durable.
    pub fn checkpoint(&mut self) {
        self.disk.applied.clone_from(&self.applied);
        self.disk.conf_state.clone_from(&self.conf_state);
    }

    /// Returns the applied texts in order.
    pub fn texts(&self) -> Vec<String> {
        texts(&self.applied)
    }
}

pub fn texts(applied: &[(u64, u64, Bytes)]) -> Vec<String> {
    let mut all = Vec::new();
    for (_, _, data) in applied {
        if let Ok(batch) = quoin_state::command::Batch::decode(data) {
            let bodies = batch
                .commands()
                .filter(|c| c.kind == CommandKind::Put)
                .map(|c| String::from_utf8(c.body.to_vec()).unwrap());
            all.extend(bodies);
        }
    }
    all
}

/// Members and the network between them.
pub struct Net {
    pub nodes: BTreeMap<u64, Node>,
    pub initial_members: Vec<u64>,
    pub wire: VecDeque<RaftMessage>,
    /// Pairs of members that cannot communicate, with the lower id first.
    pub cuts: BTreeSet<(u64, u64)>,
    /// Messages of this type are lost.
    pub lost: Option<MessageType>,
    pub seed: u64,
    /// Whether a disk has gone back. Otherwise no log may diverge.
    pub has_old_disks: bool,
}

impl Net {
    pub fn new(members: &[u64], seed: u64) -> Net {
        let node = |&id: &u64| {
            (
                id,
                Node::new(config(id), Disk::bootstrapped(), members, seed + id),
            )
        };
        Net {
            nodes: members.iter().map(node).collect(),
            initial_members: members.to_vec(),
            wire: VecDeque::new(),
            cuts: BTreeSet::new(),
            lost: None,
            seed,
            has_old_disks: false,
        }
    }

    pub fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub fn cut(&mut self, a: u64, b: u64) {
        self.cuts.insert((a.min(b), a.max(b)));
    }

    pub fn isolate(&mut self, id: u64) {
        for other in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.cut(id, other);
        }
    }

    pub fn deliver(&mut self, message: RaftMessage) {
        let (from, to) = (message.message.from, message.to());
        let is_lost = self.lost == Some(message.message.get_msg_type());
        if is_lost || self.cuts.contains(&(from.min(to), from.max(to))) {
            return;
        }
        if let Some(node) = self.nodes.get_mut(&to) {
            match node.core.step(message) {
                // The sender has not learnt yet that it was removed.
                Ok(()) | Err(PeerError::NotAMember(_)) => {}
                Err(error) => panic!("{error:?}"),
            }
            if !self.has_old_disks && node.core.diverged_messages() > 0 {
                let own = node.core.summary();
                for other in self.nodes.values().map(|other| other.core.summary()) {
                    let conflict = own.conflict_with(&other);
                    assert!(conflict.is_none_or(|index| index > other.committed));
                }
            }
        }
    }

    /// Collects, syncs and delivers until there is nothing left to do.
    pub fn settle(&mut self) {
        for _ in 0..10_000 {
            let mut moved = false;
            for node in self.nodes.values_mut() {
                let out = node.turn();
                moved |= !out.is_empty();
                self.wire.extend(out);
                moved |= node.disk_works && node.sync_one();
            }
            while let Some(message) = self.wire.pop_front() {
                self.deliver(message);
                moved = true;
            }
            if !moved {
                return;
            }
        }
        panic!("the members never come to rest");
    }

    pub fn tick(&mut self, times: usize) {
        for _ in 0..times {
            self.nodes.values_mut().for_each(|node| node.core.tick());
            self.settle();
        }
    }

    pub fn leaders(&self) -> Vec<u64> {
        let leads = |(id, node): (&u64, &Node)| node.core.is_leader().then_some(*id);
        self.nodes.iter().filter_map(leads).collect()
    }

    /// Advances the time until there is one leader, and all members that can reach it follow it.
    pub fn elect(&mut self) -> u64 {
        for _ in 0..200 {
            self.tick(1);
            let newest = self.nodes.iter().max_by_key(|(_, node)| node.core.term());
            let (_, newest) = newest.unwrap();
            let leader = newest.core.leader();
            if leader != 0 && self.leaders().contains(&leader) {
                return leader;
            }
        }
        panic!("no leader");
    }

    /// Like [`Net::elect`], but waits for another leader than `old`.
    pub fn elect_other(&mut self, old: u64) -> u64 {
        (0..200)
            .map(|_| self.elect())
            .find(|new| *new != old)
            .expect("another leader")
    }

    pub fn propose(&mut self, id: u64, sequence: u64, text: &str) {
        let data = batch(id, sequence, text);
        self.node(id).core.propose(std::iter::once(data)).unwrap();
    }

    /// Restarts a member on an older copy of its disk.
    pub fn roll_back(&mut self, id: u64, disk: Disk) {
        self.has_old_disks = true;
        self.node(id).disk = disk;
        self.restart(id);
    }

    /// Discards everything of a member that is not durable, and restarts it.
    pub fn restart(&mut self, id: u64) {
        self.seed += 1000;
        let disk = self.node(id).disk.clone();
        let node = Node::new(config(id), disk, &self.initial_members, self.seed + id);
        self.nodes.insert(id, node);
    }
}
