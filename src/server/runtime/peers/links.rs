//! Starts and ends the threads that send to other members, as the members change.

use super::join::ask_for_members;
use super::local::{LocalMember, parse_urls};
use super::outgoing::OutgoingPeer;
use super::process::Process;
use super::senders::{Link, PeerSenders};
use crate::config::Url;
use crate::runtime::machine::os;
use crate::runtime::machine::spawn::start_thread;
use quoin_etcd::Member;
use quoin_node::cluster::roster::Roster;
use quoin_node::peer::member_frame::Lane;
use quoin_state::limits;
use quoin_transport::sync::lock;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long a guest stays without sending to this member.
const GUEST_PATIENCE: Duration = Duration::from_secs(10);

/// The links to the members, and to guests: members that have joined while this one was away. It
/// needs their messages to learn about them.
pub struct Links {
    pub local: Arc<LocalMember>,
    pub process: Arc<Process>,
    pub senders: PeerSenders,
    /// The guests, each with the time when it was last connected. Also serializes all changes.
    pub guests: Mutex<Vec<(u64, Instant)>>,
}

impl Links {
    /// Opens links to new members, and closes those to members and guests that have left.
    pub fn follow(&self, roster: &Roster) {
        let mut guests = lock(&self.guests);
        guests.retain_mut(|(id, seen)| {
            let link = self.senders.link(*id);
            let mut lanes = link.iter().flat_map(|link| &link.lanes);
            if lanes.any(|lane| lane.incoming.load(Ordering::Relaxed) > 0) {
                *seen = Instant::now();
            }
            roster.member(*id).is_none()
                && !roster.removed.contains(id)
                && seen.elapsed() < GUEST_PATIENCE
        });
        for member in roster
            .members
            .iter()
            .filter(|member| member.id != self.local.id)
        {
            let urls = parse_urls(&member.peer_urls);
            match self.senders.link(member.id) {
                Some(link) if !urls.is_empty() => *lock(&link.urls) = urls,
                Some(_) => {}
                None => drop(self.open(member.id, urls)),
            }
        }
        let mut links = lock(&self.senders.0);
        links.retain(|link| {
            let stays = roster.member(link.member()).is_some()
                || guests.iter().any(|(id, _)| *id == link.member());
            link.is_closed.store(!stays, Ordering::Relaxed);
            stays
        });
        let metrics = links.iter().map(|link| Arc::clone(&link.metrics)).collect();
        drop(links);
        *lock(&self.process.metrics.peers) = metrics;
    }

    /// Returns the link to a member that has connected and named its URLs; `None` if it is unknown,
    /// and there are too many guests.
    pub fn admit(&self, member: u64, urls: &[String]) -> Option<Arc<Link>> {
        let mut guests = lock(&self.guests);
        if let Some(link) = self.senders.link(member) {
            *lock(&link.announced) = parse_urls(urls);
            return Some(link);
        }
        if guests.len() >= limits::MEMBERS_MAX {
            return None;
        }
        guests.push((member, Instant::now()));
        self.open(member, parse_urls(urls))
    }

    /// Returns the members that the connected ones know, and this one may not. Each is asked only when
    /// the iterator needs its answer.
    pub fn reported_members(&self) -> impl Iterator<Item = Member> {
        let links = lock(&self.senders.0).clone();
        (links.into_iter())
            .filter(|link| link.metrics.is_connected.load(Ordering::Relaxed) != 0)
            .filter_map(|link| ask_for_members(&link.urls(), self.local.tls.as_deref()).ok())
            .filter(|(cluster, _)| *cluster == self.local.cluster)
            .flat_map(|(_, members)| members)
    }

    fn open(&self, member: u64, urls: Vec<Url>) -> Option<Arc<Link>> {
        let (link, receivers) = Link::new(member, urls);
        for (lane, messages) in Lane::ALL.into_iter().zip(receivers) {
            let peer = OutgoingPeer {
                local: Arc::clone(&self.local),
                process: Arc::clone(&self.process),
                link: Arc::clone(&link),
                lane,
                messages,
            };
            let started = start_thread("quoin-peer-out", &[], move || {
                os::prefer_short_slices(limits::SLICE_NS);
                peer.run();
            });
            if let Err(error) = started {
                crate::log_warn!("member {member:x} cannot be reached: {error}");
                link.is_closed.store(true, Ordering::Relaxed);
                return None;
            }
        }
        lock(&self.senders.0).push(Arc::clone(&link));
        Some(link)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::IoBackend;
    use crate::data_dir::book_file::BookFile;
    use crate::runtime::channels::queue::{self, QueueBounds};
    use crate::runtime::observability::metrics::{Metrics, MetricsSettings};
    use crate::runtime::peers::Directories;
    use crate::runtime::peers::connection::{read_frame, read_hello};
    use crate::runtime::peers::senders::DIRECT_BYTES_MAX;
    use quoin_node::cluster::book::Book;
    use quoin_node::messages::{ClusterId, ForwardedWrites, PeerBody, PeerMessage};
    use quoin_node::peer::frame::{Frame, Hello};
    use quoin_state::command::BatchId;
    use quoin_state::command::MemberRun;
    use quoin_storage::disk::{Disk, sim::SimDisk};
    use quoin_storage::tree::{self, TreeOptions};
    use std::io::Write as _;
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::thread;

    /// Starts the connection of member 1 to member 2; returns both ends.
    fn connect() -> (PeerSenders, TcpStream) {
        // The thread of the connection outlives the test, and tries to connect again. So this is an
        // address at which no other test listens.
        let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 0, 2), 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let options = TreeOptions {
            address_space_bytes: 16 << 20,
            unflushed_bytes_max: 1 << 20,
            reserve_file_bytes: 1 << 20,
            ..TreeOptions::default()
        };
        let (_writer, tree) = tree::open(disk.clone(), "tree", options).unwrap();
        let settings = MetricsSettings {
            features: Vec::new(),
            extensive: false,
            slow_turn_ns: 0,
            slow_call_ns: 0,
            traces: Default::default(),
            io_backend: IoBackend::Epoll,
            tls: Vec::new(),
            audit: Arc::default(),
        };
        let process = Arc::new(Process {
            tree,
            replica: queue::bounded(QueueBounds::items(1, 0)).0,
            events: queue::bounded(QueueBounds::items(1, 0)).0,
            metrics: Arc::new(Metrics::new(0..1, settings)),
            background_cores: Vec::new(),
        });
        let book = Arc::new(BookFile::new(&disk, Book::default()));
        let directories = Directories::open(disk, 7, Vec::new(), 0).unwrap();
        let local = Arc::new(LocalMember::new(ClusterId(7), 1, book, directories, None));
        let (link, mut receivers) = Link::new(2, parse_urls(&[format!("http://{address}")]));
        let senders = PeerSenders(Arc::new(Mutex::new(vec![Arc::clone(&link)])));
        let messages = receivers.remove(0);
        thread::spawn(|| {
            OutgoingPeer {
                local,
                process,
                link,
                lane: Lane::Data,
                messages,
            }
            .run()
        });
        let (mut other, _) = listener.accept().unwrap();
        let hello = read_hello(&mut other).unwrap();
        let answer = Hello {
            from: hello.to,
            to: hello.from,
            supported_version: 2,
            ..hello
        };
        let mut bytes = Vec::new();
        answer.encode(&mut bytes);
        other.write_all(&bytes).unwrap();
        (senders, other)
    }

    /// Returns a message of member 1 to member 2 with this number and this many bytes of data.
    fn message(number: u64, bytes: usize) -> Box<PeerMessage> {
        let id = BatchId {
            run: MemberRun { member: 1, boot: 1 },
            front: 0,
            sequence: number,
        };
        Box::new(PeerMessage {
            cluster: ClusterId(7),
            from: 1,
            to: 2,
            body: PeerBody::Writes(ForwardedWrites {
                term: 1,
                id,
                batch: vec![0; bytes].into(),
            }),
        })
    }

    #[test]
    fn messages_arrive_whole_and_in_order_even_if_the_socket_is_full() {
        let (senders, mut other) = connect();
        let link = senders.link(2).unwrap();
        let idle = &link.lanes[Lane::Data as usize].idle;
        while lock(idle).is_none() {
            thread::yield_now();
        }
        let mut count = 0;
        // The replica sends these messages itself, until the socket has no space for the last one.
        while lock(idle).is_some() {
            count += 1;
            senders.send(message(count, DIRECT_BYTES_MAX));
        }
        assert!(count > 1);
        // A long message, and a short one that must not overtake it.
        for bytes in [DIRECT_BYTES_MAX + 1, 0] {
            count += 1;
            senders.send(message(count, bytes));
        }
        for number in 1..=count {
            let Frame::Message(received) = read_frame(&mut other).unwrap() else {
                panic!("a second hello");
            };
            let PeerBody::Writes(writes) = received.body else {
                panic!("all messages are writes");
            };
            assert_eq!(writes.id.sequence, number);
        }
    }
}
