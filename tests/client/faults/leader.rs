//! Tests how the clients change to the leader of a cluster.

use super::{HELLO, Peer, Script, options, put, run, server, silent_server};
use quoin::api::{Header, PutRequest, Request};
use quoin::client::{BlockingClient, Client, ClientOptions};
use quoin::wire::{self, Kind, ServerHello};
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::{PATIENCE, wait_for, wait_until};
use std::iter::once;
use std::net::{SocketAddr, TcpListener};

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// A write that a member has executed: the member's id, the caller, and the caller's number of the
/// write.
type Executed = (u64, u8, u64);

const TERM: u64 = 1;

fn greet_as(member_id: u64, peer: &mut Peer) {
    peer.raft_term = TERM;
    peer.greet(&ServerHello { member_id, ..HELLO });
}

/// Returns the reply of a member of a cluster. `leader` is the id of the member that leads.
fn member_reply(member_id: u64, leader: u64, kind: Kind, id: u64) -> Vec<u8> {
    let header = Header {
        member_id,
        raft_term: TERM,
        ..Header::default()
    };
    let mut out = Vec::new();
    match kind {
        Kind::Leader => wire::encode_leader_reply(&header, leader, id, &mut out),
        _ => wire::encode_put_reply(&header, id, &mut out),
    }
    out
}

/// Answers as a member of a cluster in which member 3 leads.
fn serve_as(member_id: u64) -> Script {
    serve_with(member_id, || 3)
}

/// Answers as a member of a cluster. `leader` returns the id of the member that leads.
fn serve_with(member_id: u64, leader: impl Fn() -> u64 + Send + 'static) -> Script {
    Box::new(move |peer: &mut Peer| {
        greet_as(member_id, peer);
        while let Some((kind, id)) = peer.request() {
            let leader = match kind {
                Kind::Leader => leader(),
                _ => 0,
            };
            peer.send(&member_reply(member_id, leader, kind, id));
        }
    })
}

/// Options of a client that searches for the leader soon after its first reply.
fn eager() -> ClientOptions {
    options().with_backoff_max(Duration::from_millis(50))
}

/// Returns the addresses of a follower, of `silent`, and of the leader.
fn around(silent: SocketAddr) -> [String; 3] {
    let member = |id| server(Vec::from_iter((0..100).map(|_| serve_as(id)))).0;
    let [follower, leader] = [2, 3].map(member);
    [follower, silent, leader].map(|address| address.to_string())
}

/// Runs `check` for both clients, with a function that writes and returns the member that answered.
/// The listener is that of a silent server between the follower and the leader.
fn with_silent_member(options: &ClientOptions, check: impl Fn(&dyn Fn() -> u64, TcpListener)) {
    let (listener, silent) = silent_server();
    let client = BlockingClient::new(around(silent), options.clone());
    check(
        &|| client.put("k", "v").expect("served").header.member_id,
        listener,
    );
    let ((listener, silent), runtime) = (silent_server(), quoin_testkit::server::runtime());
    let client = Client::new(around(silent), options.clone());
    let put = || runtime.block_on(client.put("k", "v")).expect("served");
    check(&|| put().header.member_id, listener);
}

#[test]
fn the_clients_change_to_the_leader_and_no_call_waits_for_the_search() {
    with_silent_member(&eager(), |put, listener| {
        let held = wait_for("the search reaches the silent member", || {
            assert_eq!(put(), 2);
            listener.accept()
        });
        assert_eq!(put(), 2);
        drop(held);
        wait_until("the leader answers", || put() == 3);
    });
    with_growing_limit(250, |connect_timeout| {
        let options = eager().with_connect_timeout(connect_timeout);
        with_silent_member(&options, |put, _listener| {
            wait_until("the search goes on", || put() == 3)
        });
    });
}

/// The number of callers that write all the time.
const CALLERS: u8 = 4;

/// Scripts for a follower (member 2) and the leader (member 3). They record the writes that they execute.
struct ScriptedMembers {
    addresses: [String; 2],
    /// Receives a message for each connection to the member.
    accepted: [Receiver<()>; 2],
    /// The member, the caller and the number of each write, in the order of execution.
    executed: Arc<Mutex<Vec<Executed>>>,
    /// Has no sender any more when the first connection to the follower is closed.
    follower_closed: Receiver<()>,
}

impl ScriptedMembers {
    fn start() -> ScriptedMembers {
        let executed = Arc::default();
        let (open, follower_closed) = channel();
        let serve_follower = record_as(2, &executed);
        let first: Script = Box::new(move |peer: &mut Peer| {
            serve_follower(peer);
            drop(open);
        });
        let scripts = |member| Vec::from_iter((0..100).map(|_| record_as(member, &executed)));
        let (follower, follower_accepted) = server(once(first).chain(scripts(2)).collect());
        let (leader, leader_accepted) = server(scripts(3));
        ScriptedMembers {
            addresses: [follower, leader].map(|address| address.to_string()),
            accepted: [follower_accepted, leader_accepted],
            executed,
            follower_closed,
        }
    }

    /// Checks that each caller's writes were executed once and in order; `written` contains their
    /// numbers. Returns whether the client has changed to the leader at its first attempt.
    fn check(&self, written: &[u64]) -> bool {
        let executed = self.executed.lock().expect("no panic");
        let mut members = executed.iter().map(|(member, ..)| *member);
        assert_eq!(members.next(), Some(2));
        let overtaken = "the leader received a write before the follower had executed all others";
        assert!(members.is_sorted(), "{overtaken}");
        for (caller, count) in (0..CALLERS).zip(written) {
            let of_caller = executed.iter().filter(|(_, by, _)| *by == caller);
            let numbers: Vec<u64> = of_caller.map(|(.., number)| *number).collect();
            assert_eq!(numbers, (0..*count).collect::<Vec<_>>(), "caller {caller}");
        }
        let closed = self.follower_closed.recv_timeout(PATIENCE);
        assert_eq!(closed, Err(RecvTimeoutError::Disconnected));
        let connections = self.accepted.each_ref().map(|of| of.try_iter().count());
        connections == [1, 1]
    }
}

/// Answers as a member of a cluster in which member 3 leads, and records the writes.
fn record_as(member_id: u64, executed: &Arc<Mutex<Vec<Executed>>>) -> Script {
    let executed = Arc::clone(executed);
    Box::new(move |peer: &mut Peer| {
        greet_as(member_id, peer);
        let next = |peer: &mut Peer| {
            peer.frame(|frame| {
                let write = match wire::decode_request(frame.kind, frame.body) {
                    Ok(Request::Put(put)) => Some((put.key[0], put.value.to_vec())),
                    _ => None,
                };
                (frame.kind, frame.id, write)
            })
        };
        while let Some((kind, id, write)) = next(peer) {
            if let Some((caller, number)) = write {
                // Each write takes a while, so those of the other callers are always in flight.
                thread::sleep(Duration::from_millis(1));
                let number = u64::from_be_bytes(number.try_into().expect("eight bytes"));
                let mut executed = executed.lock().expect("no panic");
                executed.push((member_id, caller, number));
            }
            peer.send(&member_reply(member_id, 3, kind, id));
        }
    })
}

/// Writes with two requests in flight until the leader answers; returns the number of writes.
fn submit_until_led(client: &BlockingClient, caller: u8) -> u64 {
    let submit = |number: u64| {
        let (key, value) = ([caller], number.to_be_bytes());
        let put = PutRequest::new(&key, &value);
        client.submit(&Request::Put(put)).expect("there is space")
    };
    let begun = Instant::now();
    let (mut earlier, mut written) = (submit(0), 1);
    loop {
        let later = submit(written);
        written += 1;
        let served = earlier.wait().expect("served");
        if served.header.member_id == 3 {
            later.wait().expect("served");
            return written;
        }
        assert!(begun.elapsed() < PATIENCE, "it stays with the follower");
        earlier = later;
    }
}

/// Writes until the leader answers; returns the number of writes.
async fn write_until_led(client: Client, caller: u8) -> u64 {
    let begun = Instant::now();
    let mut written: u64 = 0;
    loop {
        let put = client.put([caller], written.to_be_bytes()).await;
        written += 1;
        if put.expect("served").header.member_id == 3 {
            return written;
        }
        assert!(begun.elapsed() < PATIENCE, "it stays with the follower");
    }
}

#[test]
fn a_client_that_is_never_idle_changes_to_the_leader_and_each_write_takes_place_once() {
    // On a busy machine, the writes in flight may take longer than an attempt waits for them.
    wait_until("a change at the first attempt", || {
        let cluster = ScriptedMembers::start();
        let client = BlockingClient::new(&cluster.addresses, eager());
        let call = |caller| {
            let client = client.clone();
            thread::spawn(move || submit_until_led(&client, caller))
        };
        let callers: Vec<_> = (0..CALLERS).map(call).collect();
        let join = |call: thread::JoinHandle<u64>| call.join().expect("no panic");
        let written: Vec<_> = callers.into_iter().map(join).collect();
        cluster.check(&written)
    });

    wait_until("a change at the first attempt", || {
        run(async {
            let cluster = ScriptedMembers::start();
            let client = Client::new(&cluster.addresses, eager());
            let call = |caller| tokio::spawn(write_until_led(client.clone(), caller));
            let callers: Vec<_> = (0..CALLERS).map(call).collect();
            let mut written = Vec::new();
            for call in callers {
                written.push(call.await.expect("no panic"));
            }
            // The client closes its connection while this thread waits for the check.
            let check = tokio::task::spawn_blocking(move || cluster.check(&written));
            check.await.expect("no panic")
        })
    });
}

#[test]
fn if_a_write_takes_long_later_ones_wait_briefly_and_then_use_the_same_connection() {
    let (report, slow_write) = channel();
    let (follower, _accepted) = server(vec![Box::new(move |peer: &mut Peer| {
        greet_as(2, peer);
        let (mut puts, mut delayed) = (0, Vec::new());
        while let Some((kind, id)) = peer.request() {
            let mut replies = member_reply(2, 3, kind, id);
            puts += u32::from(kind == Kind::Put);
            // The fourth write is answered together with the fifth.
            if puts == 4 {
                delayed = replies;
                report.send(()).expect("the test waits");
                continue;
            }
            replies.append(&mut delayed);
            peer.send(&replies);
        }
    })]);
    let (resume, resumed) = channel();
    let (leader, accepted) = server(vec![Box::new(move |peer: &mut Peer| {
        resumed.recv().expect("the test goes on");
        serve_as(3)(peer);
    })]);
    let addresses = [follower, leader].map(|address| address.to_string());
    let client = BlockingClient::new(addresses, eager());
    // The first reply contains a new term, so the client searches for the leader after a pause,
    // which has to pass.
    client.put("k", "v").expect("served");
    client.put("k", "v").expect("served");
    thread::sleep(eager().backoff_max);
    client.put("k", "v").expect("served");
    accepted
        .recv_timeout(PATIENCE)
        .expect("the search reaches the leader");
    // The client sends this request only because it is about to change to the leader.
    let earlier = client.submit(&put()).expect("there is space");
    resume.send(()).expect("the leader waits");
    slow_write
        .recv_timeout(PATIENCE)
        .expect("the follower receives it");
    let later = client.submit(&put()).expect("there is space");
    for request in [later, earlier] {
        let served = request.wait().expect("served");
        assert_eq!(served.header.member_id, 2);
    }
}

#[test]
fn a_client_does_not_change_to_a_member_that_no_longer_leads() {
    let (ask, asked) = channel();
    let (leader, _accepted) = server(vec![serve_as(2), serve_as(2)]);
    let (former, _accepted) = server(vec![serve_with(3, move || {
        ask.send(()).expect("the test goes on");
        2
    })]);
    let addresses = [leader, former].map(|address| address.to_string());
    let client = BlockingClient::new(addresses, eager());
    let put = || client.put("k", "v").expect("served").header.member_id;
    wait_until("the client searches", || {
        assert_eq!(put(), 2);
        asked.try_recv().is_ok()
    });
    for _ in 0..1000 {
        assert_eq!(put(), 2);
    }
}
