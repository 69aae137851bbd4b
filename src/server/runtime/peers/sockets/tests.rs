//! Tests of the worker's side of the connections, over real sockets, on both backends.

use super::*;
use crate::config::IoBackend;
use crate::data_dir::stored_cluster_file::StoredClusterFile;
use crate::runtime::async_io::executor::run_test;
use crate::runtime::async_io::task::run_blocking;
use crate::runtime::async_io::timer::sleep;
use crate::runtime::channels::queue::{self, QueueBounds};
use crate::runtime::peers::Directories;
use crate::runtime::peers::connection::read_frame;
use quoin_node::cluster::cluster_file::ClusterFile;
use quoin_node::messages::{ClusterId, ForwardedWrites};
use quoin_node::peer::frame::Frame;
use quoin_state::command::{BatchId, MemberRun};
use quoin_state::limits;
use quoin_storage::disk::{Disk, sim::SimDisk};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The sockets of member 1, with a link to member 2.
struct Member {
    sockets: Rc<PeerSockets>,
    link: Arc<Link>,
    changes: Receiver<()>,
    inbox: Receiver<WorkerInput>,
}

impl Member {
    fn start() -> Member {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let cluster_file = Arc::new(StoredClusterFile::new(&disk, ClusterFile::default()));
        let directories = Directories::open(disk, 7, Vec::new(), 0).unwrap();
        let (link, changes) = Link::new(2, Vec::new());
        let (sender, inbox) = queue::bounded(QueueBounds::items(16, 0));
        let sockets = PeerSockets::start(PeerSocketParts {
            local: Arc::new(LocalMember::new(
                ClusterId(7),
                1,
                cluster_file,
                directories,
                None,
            )),
            events: queue::bounded(QueueBounds::items(1, 0)).1,
            inbox: sender,
        });
        sockets.handle(LinkEvent::Added(Arc::clone(&link)));
        Member {
            sockets,
            link,
            changes,
            inbox,
        }
    }

    /// Lets the lane *data* send on a socket.
    fn connect(&self, socket: TcpStream) {
        let registration = Registration::outgoing(&self.link, Lane::Data, Vec::new());
        let stream = Box::new(PeerStream::plain(socket));
        self.sockets.handle(LinkEvent::Opened(stream, registration));
    }

    /// Sends writes with this number and this many bytes.
    fn send(&self, number: u64, bytes: usize) {
        let id = BatchId {
            run: MemberRun { member: 1, boot: 1 },
            front: 0,
            sequence: number,
        };
        self.sockets.send(std::iter::once(PeerMessage {
            cluster: ClusterId(7),
            from: 1,
            to: 2,
            body: PeerBody::Writes(ForwardedWrites {
                term: 1,
                id,
                batch: vec![0; bytes].into(),
            }),
        }));
    }

    async fn wait_until_disconnected(&self) {
        while self.link.is_connected(Lane::Data, Direction::Outgoing) {
            poll_fn(|cx| self.changes.poll_take(cx, &mut Vec::new())).await;
        }
    }
}

fn tcp_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (near, listener.accept().unwrap().0)
}

fn on_both_backends<F: Future<Output = ()> + 'static>(test: fn() -> F) {
    for backend in [IoBackend::IoUring, IoBackend::Epoll] {
        run_test(backend, test);
    }
}

#[test]
fn messages_arrive_whole_and_in_order_even_if_the_socket_is_full() {
    on_both_backends(|| async {
        let member = Member::start();
        let (near, mut far) = tcp_pair();
        let sizes = [0, 3_000, 5_000, 2 * limits::MIB].repeat(12);
        // The first message waits for the connection.
        member.send(0, sizes[0]);
        member.connect(near);
        for (number, bytes) in (0..).zip(&sizes).skip(1) {
            member.send(number, *bytes);
            sleep(Duration::ZERO).await;
        }
        let sent = member.link.metrics.sent_bytes.load(Ordering::Relaxed);
        assert!(sent < sizes.iter().sum::<usize>() as u64, "it is full");
        run_blocking(move || {
            for (number, bytes) in (0..).zip(sizes) {
                let Frame::Message(message) = read_frame(&mut far).unwrap() else {
                    panic!("a hello");
                };
                let PeerBody::Writes(writes) = message.body else {
                    panic!("all messages are writes");
                };
                assert_eq!((writes.id.sequence, writes.batch.len()), (number, bytes));
            }
        })
        .await;
    });
}

#[test]
fn a_closed_connection_is_noticed_before_the_next_message() {
    on_both_backends(|| async {
        let member = Member::start();
        let (near, far) = tcp_pair();
        member.connect(near);
        drop(far);
        member.wait_until_disconnected().await;
    });
}

/// A Unix socket has no timeout in the kernel that could end the connection.
#[test]
fn a_member_that_reads_nothing_loses_its_connection_and_gets_a_bounded_queue() {
    on_both_backends(|| async {
        let member = Member::start();
        let (near, _far) = UnixStream::pair().unwrap();
        member.connect(std::os::fd::OwnedFd::from(near).into());
        let count = limits::PEER_QUEUE_BYTES / limits::MIB + 8;
        (0..count).for_each(|number| member.send(number as u64, limits::MIB));
        assert!(member.link.metrics.failures.load(Ordering::Relaxed) > 0);
        member.wait_until_disconnected().await;
    });
}

#[test]
fn writes_that_cannot_reach_the_leader_are_refused() {
    on_both_backends(|| async {
        let member = Member::start();
        member.send(5, 10);
        let mut inputs = Vec::new();
        assert!(!member.inbox.take(&mut inputs), "the attempt may succeed");
        member.sockets.handle(LinkEvent::Unreachable(2, Lane::Data));
        member.inbox.take(&mut inputs);
        let [WorkerInput::Replica(ReplicaInput::Peer(message))] = &inputs[..] else {
            panic!("{inputs:?}");
        };
        assert!(matches!(&message.body, PeerBody::WritesRefused(it) if it.id.sequence == 5));
    });
}
