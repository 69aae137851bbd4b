//! Submitted writes happen once and in order. `tests/scenarios` has the cases that all clients share.

use crate::options;
use quoin::api::{Error, PutRequest, Request, Response};
use quoin::client::{BlockingClient, ClientError, PendingRequest};
use quoin_testkit::{Cluster, wait_until};
use std::collections::VecDeque;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

fn swap<'a>(key: &'a str, value: &'a [u8]) -> Request<'a> {
    Request::Put(PutRequest {
        prev_kv: true,
        ..PutRequest::new(key.as_bytes(), value)
    })
}

/// A thread that keeps many writes in flight. Each must follow the one that was submitted before it.
#[derive(Default)]
struct Pipeline {
    count: AtomicI64,
    must_end: AtomicBool,
}

impl Pipeline {
    fn run(&self, client: &BlockingClient) {
        let value = |number: i64| format!("{number:300}").into_bytes();
        let check = |pending: PendingRequest| match pending.wait().map(|it| it.body) {
            Ok(Response::Put(put)) => {
                let count = self.count.fetch_add(1, SeqCst);
                let previous = put.prev_kv.map(|it| (it.version, it.value));
                assert_eq!(previous, (count > 0).then(|| (count, value(count))));
            }
            Err(ClientError::Refused(Error::EmptyKey)) => {}
            other => panic!("{other:?}"),
        };
        let mut pending = VecDeque::new();
        for number in (1..).take_while(|_| !self.must_end.load(SeqCst)) {
            pending.push_back(client.submit(&swap("k", &value(number))).unwrap());
            // Refusals before the log must not disturb the other writes.
            if number % 50 == 0 {
                pending.push_back(client.submit(&swap("", b"")).unwrap());
            }
            // This is more than a connection takes, so the thread also waits while it submits.
            pending
                .drain(..pending.len().saturating_sub(40))
                .for_each(check);
        }
        pending.into_iter().for_each(check);
    }
}

#[test]
fn submitted_writes_keep_their_order_while_members_freeze_and_die() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-count=20"]);
    wait_until("all members support sessions", || {
        (0..3).all(|at| cluster.shows(at, "quoin_cluster_version 8"))
    });
    let options = options()
        .with_connect_timeout(Duration::from_secs(3))
        .with_in_flight_max(24);
    let client = BlockingClient::new(cluster.endpoints(cluster.leader()), options);
    let pipeline = Arc::<Pipeline>::default();
    let running = Arc::clone(&pipeline);
    let thread = thread::spawn(move || running.run(&client));
    let progress = || {
        let goal = pipeline.count.load(SeqCst) + 100;
        wait_until("the writes go on", || {
            assert!(!thread.is_finished(), "a write has failed");
            pipeline.count.load(SeqCst) > goal
        });
    };

    progress();
    let leader = cluster.leader();
    cluster.member(leader).freeze();
    progress();
    cluster.member(leader).resume();
    for end in [Cluster::kill, Cluster::stop] {
        let leader = cluster.leader();
        end(&mut cluster, leader);
        progress();
        cluster.restart(leader);
    }
    (0..3).for_each(|at| cluster.kill(at));
    cluster.start_all();
    progress();

    pipeline.must_end.store(true, SeqCst);
    thread.join().expect("its checks hold");
    let stored = cluster.client(0).get("k").unwrap().body.unwrap();
    assert_eq!(stored.version, pipeline.count.load(SeqCst));
}

#[test]
fn a_first_write_that_was_flushed_outlives_its_client() {
    let server = quoin_testkit::server::start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    wait_until("a flushed write arrives", || {
        let client = crate::client(listener.local_addr().unwrap());
        thread::spawn(move || client.submit(&swap("k", b"")).unwrap().flush());
        // The server's connection stays open, so that the server cancels nothing.
        let (mut near, _) = listener.accept().unwrap();
        let mut far = TcpStream::connect(server.address).unwrap();
        let [mut from, mut to] = [&far, &near].map(|it| it.try_clone().unwrap());
        thread::spawn(move || io::copy(&mut from, &mut to));
        let _ = io::copy(&mut near, &mut far);
        server.client().get("k").unwrap().body.is_some()
    });
}
