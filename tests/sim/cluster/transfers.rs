//! Snapshots between members: the real sender, receiver and installation, with what the threads of a
//! server do around them.

use super::SECOND;
use super::member::{Member, Role};
use super::network::Network;
use super::order::Front;
use crate::node::CLUSTER;
use quoin_etcd::cluster::MemberRequest;
use quoin_etcd::ids::MemberId;
use quoin_node_base::messages::FrontMessage;
use quoin_replica::cluster::snapshot::SnapshotSource;
use quoin_replica::messages::{ReplicaInput, TransferStage};
use quoin_state::rng::Rng;

/// A snapshot on its way.
struct Transfer {
    /// The processes at both ends.
    from: Front,
    to: Front,
    /// `None` until the sender holds its purge.
    source: Option<SnapshotSource>,
    stream: Vec<u8>,
    /// When the next part is sent.
    next_ns: u64,
}

#[derive(Default)]
pub struct Transfers {
    running: Vec<Transfer>,
    /// The snapshots that members have stored.
    pub count: u64,
}

/// Returns the entry that a snapshot for this member must contain; `None` if it needs none.
fn need(member: &Member) -> Option<u64> {
    match member.role {
        Role::Joining => Some(0),
        Role::Repairing(log_base, _) => Some(log_base),
        Role::Serving if member.is_up() => {
            let counts = member.replica().counts();
            counts.needs_snapshot.then_some(counts.snapshot_min)
        }
        Role::Serving | Role::Gone => None,
    }
}

impl Transfers {
    /// Lets some member ask for a snapshot, and continues those that have begun.
    pub fn step(&mut self, members: &mut [Member], network: &Network, now_ns: u64, rng: &mut Rng) {
        let [from, to] = [(); 2].map(|()| rng.below(members.len() as u64) as usize);
        if rng.one_in(4) && from != to && network.connects(members[from].id, members[to].id) {
            self.begin(members, from, to, now_ns);
        }
        for mut transfer in std::mem::take(&mut self.running) {
            let find = |process| members.iter().position(|member| member.front() == process);
            let Some(from) = find(transfer.from).filter(|at| members[*at].is_up()) else {
                continue;
            };
            let to = find(transfer.to).filter(|_| network.connects(transfer.from.0, transfer.to.0));
            let to = to.and_then(|at| Some((at, need(&members[at])?)));
            match to.map(|(at, needed)| (at, transfer.step(&members[from], needed, now_ns, rng))) {
                Some((_, Some(false))) => {
                    self.running.push(transfer);
                    continue;
                }
                Some((at, Some(true))) if members[at].is_awake(now_ns) => {
                    self.count += u64::from(members[at].store_snapshot(&transfer.stream, now_ns));
                }
                _ => {}
            }
            let end = if transfer
                .source
                .is_some_and(|source| source.remaining() == 0)
            {
                TransferStage::Sent
            } else {
                TransferStage::Failed
            };
            members[from].send(ReplicaInput::SendingSnapshot(end));
        }
    }

    fn begin(&mut self, members: &mut [Member], from: usize, to: usize, now_ns: u64) {
        let (sender, receiver) = (&members[from], &members[to]);
        let is_busy = self
            .running
            .iter()
            .any(|transfer| transfer.to.0 == receiver.id);
        if is_busy
            || need(receiver).is_none()
            || !receiver.is_awake(now_ns)
            || !sender.is_awake(now_ns)
        {
            return;
        }
        let roster = sender.roster();
        let Some(known) = roster
            .as_ref()
            .and_then(|roster| roster.member(MemberId(receiver.id)))
        else {
            return;
        };
        if known.is_added && known.directory.is_none() {
            let request = MemberRequest::Bind(
                known.id,
                quoin_etcd::ids::DirectoryId::from_random(known.id.0),
            );
            return members[from].send(FrontMessage::ChangeMembers {
                waiter: None,
                request,
            });
        }
        self.running.push(Transfer {
            from: sender.front(),
            to: receiver.front(),
            source: None,
            stream: Vec::new(),
            next_ns: now_ns + SECOND / 40,
        });
        members[from].send(ReplicaInput::SendingSnapshot(TransferStage::Begun));
    }
}

impl Transfer {
    /// Sends the next part if it is due. Returns whether all is sent; `None` if the transfer fails.
    fn step(&mut self, sender: &Member, needed: u64, now_ns: u64, rng: &mut Rng) -> Option<bool> {
        if now_ns < self.next_ns || !sender.is_awake(now_ns) {
            return Some(false);
        }
        self.next_ns = now_ns + rng.below(2 * SECOND);
        let reader = &sender.node.as_ref()?.reader;
        let Some(source) = &mut self.source else {
            let begun = SnapshotSource::begin(reader, CLUSTER.0, sender.id, needed);
            self.source = Some(begun.expect("the store is sound")?);
            return Some(false);
        };
        source.step(reader, &mut self.stream).ok()?;
        Some(source.remaining() == 0)
    }
}
