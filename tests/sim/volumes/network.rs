//! Carries messages and snapshots to the servers that real connections would reach.

use super::server::tree_options;
use super::{SERVERS, Site};
use crate::MS;
use quoin_etcd::ids::{MemberId, are_different};
use quoin_replica::cluster::snapshot::{self, SnapshotSource};
use quoin_replica::messages::ReplicaInput;
use quoin_replica::peer::message::PeerMessage;
use quoin_storage::disk::Disk;
use quoin_storage::tree::Writer;
use std::sync::Arc;

#[derive(Default)]
pub struct Network {
    /// The server that reaches no other.
    pub isolated: Option<usize>,
    /// The messages on their way, each with its time of arrival, and the servers at both ends.
    in_flight: Vec<(u64, [usize; 2], PeerMessage)>,
}

impl Network {
    pub fn reaches(&self, from: usize, to: usize) -> bool {
        from != to && self.isolated.is_none_or(|at| at != from && at != to)
    }
}

impl Site {
    /// Returns whether the member on one server dials the other server, and finds the member that it expects.
    fn dials(&self, from: usize, to: usize) -> bool {
        let (own, other) = (&self.servers[from], &self.servers[to]);
        let (Some(store), Some(theirs)) = (&own.volume.store, &other.volume.store) else {
            return false;
        };
        let Some(expected) = store.knows(theirs.member) else {
            return false;
        };
        let found = own.process.iter().flat_map(|it| &it.found_elsewhere);
        let mut places = found.chain([expected]);
        let recorded = theirs.knows(store.member).and_then(|it| it.directory);
        self.network.reaches(from, to)
            && own.is_attached()
            && other.is_attached()
            && !theirs.is_blank
            && store.cluster == theirs.cluster
            && store.member != theirs.member
            && places.any(|it| it.id == expected.id && it.shares_url(&other.description()))
            && !are_different(expected.directory, Some(theirs.directory))
            && !are_different(recorded, Some(store.directory))
    }

    /// Returns whether two members have a connection, which either may have opened.
    fn connects(&self, one: usize, other: usize) -> bool {
        let accepts = |from: usize, to: usize| {
            let store = self.servers[to].volume.store.as_ref();
            let member = self.servers[from].member();
            store.zip(member).is_some_and(|(store, member)| {
                !store.removed.contains(&member) && store.known.len() > 1
            })
        };
        self.dials(one, other) && accepts(one, other)
            || self.dials(other, one) && accepts(other, one)
    }

    pub(super) fn send(&mut self, from: usize, messages: Vec<PeerMessage>) {
        for message in messages {
            let is_meant = |to: &usize| self.servers[*to].member() == Some(MemberId(message.to));
            if let Some(to) = (0..SERVERS)
                .filter(is_meant)
                .find(|to| self.connects(from, *to))
            {
                let due_ns = self.now_ns + self.rng.below(20) * MS;
                self.network.in_flight.push((due_ns, [from, to], message));
            }
        }
    }

    pub(super) fn deliver(&mut self) {
        let now_ns = self.now_ns;
        let due = self.network.in_flight.extract_if(.., |it| it.0 <= now_ns);
        for (_, [from, to], message) in Vec::from_iter(due) {
            if self.servers[from].member() == Some(MemberId(message.from))
                && self.connects(from, to)
            {
                self.servers[to].send(ReplicaInput::Peer(Box::new(message)));
            }
        }
    }

    /// Lets a member that needs a snapshot fetch one from its leader.
    pub(super) fn fetch_snapshot(&mut self, at: usize) {
        let needed = match self.servers[at].node().map(|node| node.replica().counts()) {
            None => 0,
            Some(counts) if counts.needs_snapshot => counts.snapshot_min,
            Some(_) => return,
        };
        let member = self.servers[at].member().expect("it has a store");
        let can_send = |from: &usize| {
            let store = self.servers[*from].volume.store.as_ref();
            // A member that has connected has named its URLs.
            self.connects(at, *from)
                && self.servers[*from].leads()
                && store.is_some_and(|store| store.knows(member).is_some())
        };
        let Some(from) = (0..SERVERS).find(can_send) else {
            return;
        };
        let reader = &self.servers[from].node().expect("it runs").reader;
        let source = SnapshotSource::begin(reader, 0, 0, needed).expect("the store is sound");
        let (Some(mut source), mut stream) = (source, Vec::new()) else {
            return;
        };
        while source.remaining() > 0 {
            source.step(reader, &mut stream).expect("nothing is purged");
        }
        let keys = self.servers[at].keys();
        let is_whole = self.servers[from].keys().starts_with(&keys);
        assert!(is_whole, "a snapshot replaces keys\n{}", self.describe());

        self.servers[at].stop(false);
        let store = self.servers[at].volume.store.as_mut().expect("it has one");
        let disk: Arc<dyn Disk> = Arc::new(store.disk.clone());
        let mut flush = |writer: &mut Writer, _| writer.checkpoint_now().map(drop);
        snapshot::receive(&disk, &stream[..], tree_options(), &mut flush).expect("it is whole");
        store.is_blank = false;
    }
}
