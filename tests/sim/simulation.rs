//! A node, its disk, its clients and its faults, all from one seed.

mod bit_rot;

use super::MS;
use super::journal::{Command, Journal, OpState};
use super::node::{Node, Settings, Stopped, draw_fronts, incarnation};
use super::rules;
use super::values::value;
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage, Reply};
use quoin_node_base::waiters::Waiters;
use quoin_protocol::api::{
    AlarmAction, AlarmKind, AlarmRequest, CompactRequest, Compare, CompareTarget,
    DeleteRangeRequest, PutRequest, Request, RequestOp, Response, TxnRequest,
};
use quoin_protocol::wire;
use quoin_replica::CheckpointConfig;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_state::apply::OutcomeKind;
use quoin_state::command::{BatchBuilder, BatchFull, CommandKind};
use quoin_state::limits::APPLY_STEPS_PER_TURN;
use quoin_state::rng::Rng;
use quoin_storage::disk::sim::{Fault, SimDisk};
use quoin_storage::tree::TreeOptions;

/// The faults that may occur in a run.
#[derive(Debug, Clone, Copy)]
pub struct FaultConfig {
    /// The power fails once in this many steps.
    pub cut_in: u64,
    /// The process is killed once in this many steps.
    pub kill_in: u64,
    /// A disk operation fails once in this many steps.
    pub fault_in: u64,
    /// Size of the disk in bytes, if it is limited.
    pub capacity: Option<u64>,
    /// Bits are corrupted while the node is stopped, and reads fail while it starts.
    pub bit_rot: bool,
}

struct Front {
    builder: BatchBuilder,
    waiters: Waiters<usize>,
    local_reads: bool,
}

pub struct Simulation {
    rng: Rng,
    fault_config: FaultConfig,
    disk: SimDisk,
    node: Option<Node>,
    front_count: u16,
    fronts: Vec<Front>,
    pub journal: Journal,
    now_ns: u64,
    boot: u64,
    bootstrapped: bool,
    /// A fault was injected, so the node may stop.
    faulted: bool,
    drained: bool,
    trace: u64,
    keys: u64,
    pub starts: u64,
    pub replayed: u64,
    /// Number of copies of the files in which a bit was flipped.
    pub corrupted: u64,
    /// Number of those copies that were refused.
    pub refused: u64,
    /// Number of starts that ended because a read failed.
    pub read_failed: u64,
    segment_bytes: u64,
}

fn key(number: u64) -> Vec<u8> {
    match number {
        0 => vec![b'k'; 1500],
        n => format!("key-{n:04}").into_bytes(),
    }
}

impl Simulation {
    pub fn new(seed: u64, fault_config: FaultConfig) -> Simulation {
        let mut rng = Rng::new(seed);
        let disk = SimDisk::new(rng.next_u64());
        if let Some(capacity) = fault_config.capacity {
            disk.set_capacity(capacity);
        }
        let keys = [1, 5, 60, 2000][rng.below(4) as usize];
        let segment_bytes = [16, 32, 128][rng.below(3) as usize] * 4096;
        Simulation {
            rng,
            fault_config,
            disk,
            node: None,
            front_count: draw_fronts(seed),
            fronts: Vec::new(),
            journal: Journal::default(),
            now_ns: 1_000_000_000,
            boot: 0,
            bootstrapped: false,
            faulted: false,
            drained: false,
            trace: 0,
            keys,
            starts: 0,
            replayed: 0,
            corrupted: 0,
            refused: 0,
            read_failed: 0,
            segment_bytes,
        }
    }

    fn update_trace(&mut self, what: u64) {
        self.trace = (self.trace.rotate_left(5) ^ what).wrapping_mul(0x0000_0100_0000_01b3);
    }

    fn settings(&self) -> Settings {
        Settings {
            fronts: self.front_count,
            bootstrap: !self.bootstrapped,
            forced: None,
            segment_bytes: self.segment_bytes,
            checkpoint: CheckpointConfig {
                interval_ns: 300 * MS,
                log_bytes: 30_000,
                entries: 60,
                dirty_bytes: 300_000,
                dirty_bytes_pause: 600_000,
                retry_ns: 50 * MS,
                reserve_kept: 300_000,
            },
            in_flight_bytes: 60_000,
            per_turn: 40,
            steps_per_turn: [2, APPLY_STEPS_PER_TURN][self.boot as usize % 2],
            tree: TreeOptions {
                address_space_bytes: 256 << 20,
                dirty_bytes_max: 1 << 20,
                reserve_file_bytes: if self.fault_config.capacity.is_some() {
                    1 << 20
                } else {
                    0
                },
                write_buffer_bytes: [4 << 10, 64 << 10, 1 << 20][self.boot as usize % 3],
                ..TreeOptions::default()
            },
            ..rules::settings(self.boot)
        }
    }

    /// Starts a node on the disk's contents. The power may fail during recovery, again and again.
    fn start(&mut self) {
        self.boot += 1;
        let mut cuts_left = 4;
        loop {
            self.starts += 1;
            let before = self.disk.operations();
            let nested = self.fault_config.cut_in > 0 && cuts_left > 0 && self.rng.one_in(3);
            if nested {
                cuts_left -= 1;
                self.disk.cut_at(before + 1 + self.rng.below(12));
            }
            let read_fails = self.fault_config.bit_rot && self.rng.one_in(4);
            if read_fails {
                self.fail_a_read();
            }
            let seed = self.rng.next_u64();
            match Node::start(&self.disk, &self.settings(), seed, self.now_ns) {
                Ok(node) => {
                    self.replayed += node.replayed;
                    // A planned power failure that has not happened during the recovery will happen
                    // at a later operation.
                    self.faulted |= nested;
                    self.node = Some(node);
                    break;
                }
                Err(Stopped(_)) if self.disk.is_cut() => self.disk = self.disk.crash(),
                Err(Stopped(why)) => {
                    assert!(read_fails, "the node refuses to start: {why}");
                    self.read_failed(&why);
                }
            }
        }
        if self.fault_config.bit_rot && self.bootstrapped && self.rng.one_in(2) {
            self.bit_rot();
        }
        self.fronts = (0..self.front_count)
            .map(|front| Front {
                builder: BatchBuilder::new(incarnation(self.boot), front, 8000, 30),
                waiters: Waiters::new(500, self.now_ns),
                local_reads: false,
            })
            .collect();
    }

    /// Ends the process; the state of its disk depends on whether the power failed, too.
    fn end_process(&mut self, power: bool) {
        self.node = None;
        self.journal.mark_unknown();
        self.disk = if power || self.disk.is_cut() {
            self.disk.crash()
        } else {
            self.disk.kill()
        };
        self.faulted = false;
        self.update_trace(0xdead);
    }

    pub fn step(&mut self) {
        if self.node.is_none() {
            self.start();
        }
        self.inject_faults();
        let done = match self.rng.below(100) {
            0..=29 => {
                self.submit();
                Ok(())
            }
            30..=44 => {
                self.propose();
                Ok(())
            }
            45..=69 => self.turn(),
            70..=84 => {
                let most = 1 + self.rng.below(6) as usize;
                self.node().log_step(most).map(|_| ())
            }
            85..=93 => self.node().checkpoint_step().map(|_| ()),
            94..=95 => self.node().log_idle(),
            _ => {
                self.now_ns += self.rng.below(120) * MS;
                Ok(())
            }
        };
        if let Err(Stopped(why)) = done {
            if !self.faulted && !self.disk.is_cut() {
                // A read that was to fail in a start may fail in the replay instead.
                assert!(
                    self.fault_config.bit_rot && why.starts_with("read of log-"),
                    "the node stopped: {why}"
                );
                self.read_failed(&why);
            }
            self.end_process(self.disk.is_cut() || self.faulted);
        } else if self.node.is_some() && self.rng.one_in(4) {
            self.read();
        }
    }

    fn node(&mut self) -> &mut Node {
        self.node.as_mut().expect("the node runs")
    }

    fn inject_faults(&mut self) {
        let next = self.disk.operations() + 1;
        if self.fault_config.cut_in > 0 && self.rng.one_in(self.fault_config.cut_in) {
            self.disk.cut_at(next + self.rng.below(20));
            self.faulted = true;
        }
        if self.fault_config.fault_in > 0 && self.rng.one_in(self.fault_config.fault_in) {
            let faults = [
                Fault::Eio,
                Fault::ShortWrite,
                Fault::FailedSync,
                Fault::NoSpace,
            ];
            let fault = faults[self.rng.below(4) as usize];
            self.disk.fail_at(next + self.rng.below(20), fault);
            self.faulted = true;
        }
        if self.fault_config.kill_in > 0 && self.rng.one_in(self.fault_config.kill_in) {
            self.end_process(false);
            self.start();
        }
    }

    fn key(&mut self) -> Vec<u8> {
        key(self.rng.below(self.keys))
    }

    /// Lets a client make a request.
    fn submit(&mut self) {
        let front = self.rng.below(u64::from(self.front_count)) as usize;
        let key = self.key();
        let ask = match self.rng.below(20) {
            0..=11 => Command::Put { key },
            12..=14 if !self.journal.is_deleting(&key) => Command::Delete { key },
            15..=18 => {
                let other = [&b"other-"[..], &key].concat();
                let right = self.journal.mod_revision(&key);
                let expected = if self.rng.one_in(4) { 1 } else { right };
                Command::Swap {
                    keys: [key, other],
                    expected,
                }
            }
            // An operator disarms the alarm that a full disk has raised.
            19 if self.fault_config.capacity.is_some() && self.rng.one_in(2) => Command::Disarm,
            19 if self.journal.published > 1 => Command::Compact {
                revision: 1 + self.rng.below(self.journal.published as u64) as i64,
                physical: self.rng.one_in(2),
            },
            _ => return,
        };
        let number = self.journal.submit(ask.clone());
        let mut body = Vec::new();
        let kind = encode(&ask, number, &mut body);
        let deadline = self.now_ns + 5_000 * MS;
        let Ok(waiter) = self.fronts[front].waiters.insert(deadline, number) else {
            self.journal.record_outcome(number, OpState::Refused, false);
            return;
        };
        if let Err(BatchFull) = self.fronts[front].builder.push(waiter.0, kind, &body) {
            self.send_batch(front);
            let pushed = self.fronts[front].builder.push(waiter.0, kind, &body);
            pushed.expect("an empty batch takes anything");
        }
    }

    fn propose(&mut self) {
        for front in 0..self.fronts.len() {
            self.send_batch(front);
        }
    }

    fn send_batch(&mut self, front: usize) {
        if let Some(batch) = self.fronts[front].builder.take() {
            self.node().send(FrontMessage::Propose(batch));
        }
    }

    fn turn(&mut self) -> Result<(), Stopped> {
        let now_ns = self.now_ns;
        let out = self.node().turn(now_ns)?;
        self.observe();
        for output in out {
            match output {
                ReplicaOutput::Front(FrontId(front), input) => {
                    self.front(usize::from(front), input)
                }
                ReplicaOutput::Ready => {}
                ReplicaOutput::Drained => self.drained = true,
                other => panic!("a sole voter has no use for {other:?}"),
            }
        }
        Ok(())
    }

    fn front(&mut self, front: usize, input: FrontInput) {
        match input {
            FrontInput::Replies(replies) => {
                let list = replies.list.into_iter();
                list.for_each(|reply| self.reply(front, reply));
                let taken = FrontMessage::ResponsesReceived {
                    front: FrontId(front as u16),
                    bytes: replies.response_bytes,
                };
                self.node().send(taken);
            }
            FrontInput::RaftStatus(status) => {
                assert!(
                    !status.needs_snapshot && !status.is_behind,
                    "there is no other member"
                );
                self.update_trace(status.term);
                if status.local_reads && front == 0 {
                    // All of the log is applied by now.
                    self.bootstrapped = true;
                    let node = self.node.as_ref().expect("the node runs");
                    let (snapshot, horizon) = node.published();
                    self.journal.check_all(&snapshot, horizon);
                    self.journal.resolve_unknown();
                }
                self.fronts[front].local_reads = status.local_reads;
            }
            FrontInput::Published => unreachable!("nobody watches here"),
            FrontInput::MembersChanged(..)
            | FrontInput::PurgeHeld
            | FrontInput::Defragmented { .. } => {
                unreachable!("nobody takes snapshots here")
            }
            FrontInput::ReadReady { ok, .. } => assert!(ok),
            FrontInput::Leases(answers) => panic!("nobody has asked: {answers:?}"),
            FrontInput::Stats { .. }
            | FrontInput::PagesLoaded(_)
            | FrontInput::Time { .. }
            | FrontInput::Password(_)
            | FrontInput::AuditPage(_)
            | FrontInput::Tick
            | FrontInput::WindowOpened
            | FrontInput::Stop => {
                unreachable!("only workers send these")
            }
        }
    }

    fn reply(&mut self, front: usize, reply: Reply) {
        let number = self.fronts[front].waiters.take(reply.waiter);
        let number = number.expect("an answer to somebody who waits");
        let revision = reply.outcome.revision;
        let (state, unchanged) = match reply.outcome.kind {
            OutcomeKind::HeaderOnly => (OpState::Acked(revision), false),
            OutcomeKind::Done(response) => {
                let unchanged = match *response {
                    Response::DeleteRange(delete) => delete.deleted == 0,
                    Response::Txn(txn) => !txn.succeeded,
                    Response::Alarm(_) => true,
                    _ => false,
                };
                (OpState::Acked(revision), unchanged)
            }
            OutcomeKind::Failed(error) if error.has_unknown_outcome() => (OpState::Unknown, false),
            OutcomeKind::Session(_) => panic!("nobody has asked for a session"),
            OutcomeKind::Failed(_) | OutcomeKind::Denied(_) | OutcomeKind::Unchecked(_) => {
                (OpState::Refused, false)
            }
        };
        self.update_trace(number as u64);
        self.journal.record_outcome(number, state, unchanged);
    }

    /// Records what is published, but only once the old log is completely applied: before that,
    /// past states appear one after the other.
    fn observe(&mut self) {
        if !self.fronts.iter().all(|front| front.local_reads) {
            return;
        }
        let node = self.node.as_ref().expect("the node runs");
        let (snapshot, horizon) = node.published();
        self.journal.observe(&snapshot, horizon);
    }

    fn read(&mut self) {
        let key = self.key();
        let node = self.node.as_ref().expect("the node runs");
        if self.fronts[0].local_reads {
            let (snapshot, horizon) = node.published();
            self.journal.check_read(&snapshot, horizon, &key);
        }
    }

    /// Stops the node in an orderly way without further faults, starts it again, and checks
    /// everything.
    pub fn finish(&mut self) -> u64 {
        self.fault_config = FaultConfig {
            cut_in: 0,
            kill_in: 0,
            fault_in: 0,
            capacity: self.fault_config.capacity,
            bit_rot: false,
        };
        if self.faulted && self.node.is_some() {
            self.end_process(true);
        }
        if self.node.is_none() {
            self.start();
        }
        self.propose();
        self.node().send(ReplicaInput::Drain);
        self.drained = false;
        for _ in 0..10_000 {
            self.now_ns += MS;
            self.turn().expect("nothing fails any more");
            self.node().log_step(3).expect("nothing fails any more");
            self.node()
                .checkpoint_step()
                .expect("nothing fails any more");
            if self.drained {
                break;
            }
        }
        assert!(self.drained, "the node never drains");
        let left = self
            .journal
            .ops
            .iter()
            .filter(|op| op.state == OpState::Waiting)
            .count();
        let purging = self.node().replica().state_machine().has_purge_work();
        assert!(
            left == 0 || purging,
            "{left} operations were never answered"
        );
        self.end_process(false);
        let report = quoin_storage::tree::check(&self.disk, super::node::TREE);
        report.expect("the tree file is sound");
        let before = self.replayed;
        self.start();
        assert_eq!(
            self.replayed, before,
            "after an orderly stop nothing is replayed"
        );
        for _ in 0..1000 {
            self.now_ns += MS;
            self.turn().expect("nothing fails any more");
            self.node().log_step(3).expect("nothing fails any more");
        }
        assert!(
            self.fronts.iter().all(|front| front.local_reads),
            "the node never leads"
        );
        self.node = None;
        self.trace ^ self.journal.hash() ^ self.disk.operations()
    }
}

fn encode(ask: &Command, number: usize, body: &mut Vec<u8>) -> CommandKind {
    let value = value(number);
    let put = |key| PutRequest::new(key, &value);
    let request = match ask {
        Command::Put { key } => Request::Put(put(key)),
        Command::Delete { key } => Request::DeleteRange(DeleteRangeRequest::new(key, b"")),
        Command::Swap {
            keys: [key, other],
            expected,
        } => Request::Txn(TxnRequest {
            compare: vec![Compare::equal(key, CompareTarget::Mod(*expected))],
            success: vec![RequestOp::Put(put(key)), RequestOp::Put(put(other))],
            failure: Vec::new(),
        }),
        Command::Disarm => Request::Alarm(AlarmRequest {
            action: AlarmAction::Deactivate,
            member_id: 1,
            alarm: Some(AlarmKind::NoSpace),
        }),
        Command::Compact { revision, physical } => Request::Compact(CompactRequest {
            revision: *revision,
            physical: *physical,
        }),
    };
    let kind = wire::encode_body(&request, body).expect("a small request");
    CommandKind::from_wire(kind).expect("a write")
}
