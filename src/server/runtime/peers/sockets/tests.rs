//! Tests of the worker's side of the connections, over real sockets, on both backends.

use super::*;
use crate::config::IoBackend;
use crate::data_dir::stored_cluster_file::StoredClusterFile;
use crate::runtime::async_io::executor::run_test;
use crate::runtime::async_io::task::run_blocking;
use crate::runtime::async_io::timer::sleep;
use crate::runtime::channels::queue::{self, QueueBounds};
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::peers::connection::read_frame;
use crate::runtime::peers::link::Registration;
use crate::runtime::peers::stream::PeerStream;
use crate::runtime::peers::{Directories, TimeLimits};
use quoin_etcd::ids::{ClusterId, MemberId};
use quoin_replica::cluster::cluster_file::ClusterFile;
use quoin_replica::peer::frame::{Frame, Signal};
use quoin_replica::peer::message::{ForwardedWrites, PeerBody};
use quoin_state::command::{BatchId, Incarnation};
use quoin_state::limits;
use quoin_storage::disk::{Disk, sim::SimDisk};
use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::os::unix::net::UnixStream;
use std::time::Duration;

const SECOND: u64 = 1_000_000_000;

/// What the other member announces.
const RECEIPT_INTERVAL_NS: NonZeroU64 = NonZeroU64::new(SECOND).unwrap();

/// The sockets of member 1, with a link to member 2.
struct Member {
    sockets: Rc<PeerSockets>,
    link: Arc<Link>,
    changes: Receiver<()>,
    inbox: Receiver<WorkerInput>,
    now_ns: Cell<u64>,
    pool: Option<Arc<Pool>>,
}

impl Member {
    fn start() -> Member {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let cluster_file = Arc::new(StoredClusterFile::new(&disk, ClusterFile::default()));
        let directories = Directories::open(disk, 7, Vec::new(), 0).unwrap();
        let (link, changes) = Link::new(MemberId(2), Vec::new());
        let (sender, inbox) = queue::bounded(QueueBounds::items(16, 16));
        let sockets = PeerSockets::start(PeerSocketParts {
            local: Arc::new(LocalMember::new(
                ClusterId(7),
                MemberId(1),
                Default::default(),
                cluster_file,
                directories,
                None,
                TimeLimits::new(SECOND, 0),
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
            now_ns: Cell::new(0),
            pool: None,
        }
    }

    /// Starts a member that leaves long messages to other threads.
    fn with_senders() -> Member {
        Member {
            pool: Some(Pool::start("test", ThreadRole::Other, 2, || ()).unwrap()),
            ..Member::start()
        }
    }

    /// Lets the lane *data* send on a socket.
    fn connect(&self, socket: TcpStream) {
        self.sockets
            .handle(LinkEvent::Opened(Box::new(OpenConnection {
                stream: PeerStream::plain(socket),
                registration: Registration::outgoing(&self.link, Lane::Data, Vec::new()),
                receipt_interval_ns: RECEIPT_INTERVAL_NS,
            })));
    }

    /// Lets that lane receive on a socket.
    fn accept(&self, socket: TcpStream) {
        self.sockets
            .handle(LinkEvent::Opened(Box::new(OpenConnection {
                stream: PeerStream::plain(socket),
                registration: Registration::incoming(&self.link, Lane::Data),
                receipt_interval_ns: RECEIPT_INTERVAL_NS,
            })));
    }

    /// Sends writes with this number and this many bytes.
    fn send(&self, number: u64, bytes: usize) {
        self.sockets.send(
            std::iter::once(writes(1, number, bytes)),
            self.pool.as_ref(),
        );
    }

    /// Lets the tasks run, and then half a second pass on the clock of the reviews.
    async fn tick(&self) {
        sleep(Duration::from_millis(1)).await;
        self.sockets.review(self.now_ns.get());
        self.now_ns.set(self.now_ns.get() + SECOND / 2);
    }

    async fn tick_until_disconnected(&self, direction: Direction) {
        while self.link.is_connected(Lane::Data, direction) {
            self.tick().await;
        }
    }

    /// Returns whether bytes have arrived since the last call.
    fn has_receipt(&self) -> bool {
        self.link.metrics.received_bytes.swap(0, Ordering::Relaxed) > 0
    }

    fn take_inputs(&self) -> Vec<ReplicaInput> {
        let mut inputs = Vec::new();
        self.inbox.take(&mut inputs);
        let for_replica = |input| match input {
            WorkerInput::Replica(input) => input,
            other => panic!("{other:?}"),
        };
        inputs.into_iter().map(for_replica).collect()
    }

    async fn wait_until_disconnected(&self) {
        while self.link.is_connected(Lane::Data, Direction::Outgoing) {
            poll_fn(|cx| self.changes.poll_take(cx, &mut Vec::new())).await;
        }
    }
}

/// Returns writes of one of the two members for the other one.
fn writes(from: u64, number: u64, bytes: usize) -> PeerMessage {
    let id = BatchId {
        incarnation: Incarnation {
            member: from,
            boot: 1,
        },
        front: 0,
        sequence: number,
    };
    PeerMessage {
        cluster: ClusterId(7),
        from,
        to: 3 - from,
        body: PeerBody::Writes(ForwardedWrites {
            term: 1,
            id,
            batch: vec![0; bytes].into(),
        }),
    }
}

/// Waits for the next frame on a socket.
async fn next_frame(socket: &TcpStream) -> Frame {
    let mut socket = socket.try_clone().unwrap();
    run_blocking(move || read_frame(&mut socket).unwrap()).await
}

fn send_signal(mut socket: &TcpStream, signal: Signal) {
    let mut bytes = Vec::new();
    signal.encode(&mut bytes);
    socket.write_all(&bytes).unwrap();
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

async fn fill_the_socket(member: Member) {
    let (near, mut far) = tcp_pair();
    let sizes = [0, 3_000, 5_000, 2 * limits::MIB].repeat(12);
    member.connect(near);
    for (number, bytes) in (0..).zip(&sizes) {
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
}

#[test]
fn messages_arrive_whole_and_in_order_even_if_the_socket_is_full() {
    on_both_backends(|| async {
        fill_the_socket(Member::start()).await;
        fill_the_socket(Member::with_senders()).await;
    });
}

#[test]
fn a_lane_that_is_lent_again_and_again_reads_its_receipts() {
    on_both_backends(|| async {
        let member = Member::with_senders();
        let (near, mut far) = tcp_pair();
        member.connect(near);
        member.tick().await;
        member.send(0, 64 * limits::KIB);
        send_signal(&far, Signal::Receipt);
        std::thread::spawn(move || io::copy(&mut far, &mut io::sink()));
        while !member.has_receipt() {
            sleep(Duration::ZERO).await;
            member.send(0, 64 * limits::KIB);
        }
        assert!(member.link.is_connected(Lane::Data, Direction::Outgoing));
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

#[test]
fn a_member_that_reads_nothing_loses_its_connection_and_gets_a_bounded_queue() {
    on_both_backends(|| async {
        let member = Member::start();
        let (near, _far) = UnixStream::pair().unwrap();
        member.connect(std::os::fd::OwnedFd::from(near).into());
        let count = limits::PEER_QUEUE_BYTES / limits::MIB + 8;
        (0..count).for_each(|number| member.send(number as u64, limits::MIB));
        assert!(member.link.metrics.failures.load(Ordering::Relaxed) > 0);
        member.tick_until_disconnected(Direction::Outgoing).await;
    });
}

#[test]
fn writes_that_cannot_reach_the_leader_are_refused() {
    on_both_backends(|| async {
        let member = Member::start();
        member.send(5, 10);
        let mut inputs = Vec::new();
        assert!(!member.inbox.take(&mut inputs), "the attempt may succeed");
        member
            .sockets
            .handle(LinkEvent::Unreachable(MemberId(2), Lane::Data));
        member.inbox.take(&mut inputs);
        let [WorkerInput::Replica(ReplicaInput::Peer(message))] = &inputs[..] else {
            panic!("{inputs:?}");
        };
        assert!(matches!(&message.body, PeerBody::WritesRefused(it) if it.id.sequence == 5));
    });
}

#[test]
fn a_new_connection_begins_with_what_the_replica_repeats() {
    on_both_backends(|| async {
        let member = Member::start();
        let (near, far) = tcp_pair();
        member.send(6, 10);
        let body = PeerBody::LogTruncated(1);
        member.sockets.send(
            std::iter::once(PeerMessage {
                body,
                ..writes(1, 0, 0)
            }),
            None,
        );
        member.connect(near);
        assert!(matches!(
            member.take_inputs()[..],
            [ReplicaInput::Reconnected { member: 2 }]
        ));
        member.send(5, 10);
        let body = |frame| match frame {
            Frame::Message(message) => message.body,
            other => panic!("{other:?}"),
        };
        assert!(matches!(
            body(next_frame(&far).await),
            PeerBody::LogTruncated(1)
        ));
        assert!(
            matches!(body(next_frame(&far).await), PeerBody::Writes(it) if it.id.sequence == 5)
        );
    });
}

#[test]
fn an_idle_connection_is_probed_and_given_up_when_the_receipts_cease() {
    on_both_backends(|| async {
        let member = Member::start();
        let (near, far) = tcp_pair();
        member.connect(near);
        member.tick().await;
        // These take three times as long as a silence may last.
        for _ in 0..8 {
            for _ in 0..3 {
                member.tick().await;
            }
            assert!(matches!(
                next_frame(&far).await,
                Frame::Signal(Signal::Probe)
            ));
            send_signal(&far, Signal::Receipt);
            while !member.has_receipt() {
                sleep(Duration::from_millis(1)).await;
            }
        }
        assert!(matches!(
            member.take_inputs()[..],
            [ReplicaInput::Reconnected { .. }]
        ));
        member.tick_until_disconnected(Direction::Outgoing).await;
        let inputs = member.take_inputs();
        assert!(matches!(
            inputs[..],
            [ReplicaInput::LaneSilent {
                member: 2,
                is_silent: true
            }]
        ));
    });
}

#[test]
fn parts_of_a_long_message_and_messages_that_are_held_back_earn_receipts() {
    on_both_backends(|| async {
        let member = Member::start();
        let (near, mut far) = tcp_pair();
        member.accept(near);
        member.tick().await;
        let mut frames = Vec::new();
        // The inbox has no space for the last ones.
        (0..20).for_each(|number| writes(2, number, 10).encode(&mut frames));
        let (beginning, rest) = frames.split_at(12);
        let pieces = beginning.chunks(1).chain([rest]).chain([&[][..]; 12]);
        for piece in pieces {
            member.tick().await;
            member.tick().await;
            far.write_all(piece).unwrap();
            assert!(matches!(
                next_frame(&far).await,
                Frame::Signal(Signal::Receipt)
            ));
        }
        assert_eq!(member.take_inputs().len(), 16);
        member.tick_until_disconnected(Direction::Incoming).await;
    });
}
