//! Each write happens once and gets its result while real servers are killed, frozen and replaced.

use crate::{options, run};
use quoin::api::{Error, PutRequest, RangeRequest, Request, Response};
use quoin::client::{BlockingClient, Client, ClientError, ClientOptions, PendingRequest};
use quoin_testkit::{Cluster, wait_until};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

fn swap<'a>(key: &'a str, value: &'a [u8]) -> Request<'a> {
    Request::Put(PutRequest {
        prev_kv: true,
        ..PutRequest::new(key.as_bytes(), value)
    })
}

/// Returns the version and the value that a put has replaced.
fn previous(response: Response) -> (i64, Vec<u8>) {
    let Response::Put(put) = response else {
        panic!("{response:?}")
    };
    put.prev_kv
        .map(|it| (it.version, it.value))
        .unwrap_or_default()
}

/// Counters that three kinds of callers raise, each with a client of its own.
#[derive(Default)]
struct Counters {
    counts: [AtomicI64; 3],
    has_ended: AtomicBool,
}

impl Counters {
    /// Keeps many writes in flight. Each must follow the one that was submitted before it.
    fn pipeline(&self, client: &BlockingClient) {
        let value = |number: i64| {
            if number == 0 {
                Vec::new()
            } else {
                format!("{number:300}").into_bytes()
            }
        };
        let check = |pending: PendingRequest| {
            let found = previous(pending.wait().expect("no write fails").body);
            let count = self.counts[0].fetch_add(1, SeqCst);
            assert_eq!(found, (count, value(count)));
        };
        let mut pending = VecDeque::new();
        for number in (1..).take_while(|_| !self.has_ended.load(SeqCst)) {
            pending.push_back(
                client
                    .submit(&swap("0", &value(number)))
                    .expect("no write fails"),
            );
            // This is more than a connection takes, so the thread also waits while it submits.
            pending
                .drain(..pending.len().saturating_sub(40))
                .for_each(check);
        }
        pending.into_iter().for_each(check);
    }

    /// Writes from many tasks. Each version must be replaced once.
    async fn concurrent(self: Arc<Self>, client: Client) {
        let task = |_| {
            let (counters, client) = (self.clone(), client.clone());
            async move {
                let mut versions = Vec::new();
                while !counters.has_ended.load(SeqCst) {
                    // Refusals before the log must not disturb the other writes.
                    if counters.counts[1].fetch_add(1, SeqCst) % 50 == 0 {
                        assert!(matches!(
                            client.put("", "").await,
                            Err(ClientError::Refused(Error::EmptyKey))
                        ));
                    }
                    versions.push(
                        previous(
                            client
                                .request(&swap("1", b""))
                                .await
                                .expect("no write fails")
                                .body,
                        )
                        .0,
                    );
                }
                versions
            }
        };
        let mut versions = tokio::task::JoinSet::from_iter((0..32).map(task))
            .join_all()
            .await
            .concat();
        versions.sort_unstable();
        assert!(versions.into_iter().eq(0..self.counts[1].load(SeqCst)));
    }

    /// Makes one call at a time, of the kinds whose repetition would fail.
    fn leases(&self, client: &BlockingClient) {
        while !self.has_ended.load(SeqCst) {
            let lease = client.lease_grant(600).expect("no grant fails").body.id;
            client.put("2", "").expect("no write fails");
            client.lease_revoke(lease).expect("no revocation fails");
            assert!(client.leases().expect("no read fails").body.is_empty());
            self.counts[2].fetch_add(1, SeqCst);
        }
    }
}

/// Runs `faults` under the writes; its second argument waits until all callers have gone on.
fn count_through(mut cluster: Cluster, faults: impl FnOnce(&mut Cluster, &dyn Fn())) {
    wait_until("all members support sessions", || {
        cluster
            .running()
            .all(|at| cluster.shows(at, "quoin_cluster_version 4"))
    });
    let endpoints = cluster.endpoints(cluster.leader());
    let options = ClientOptions {
        connect_timeout: Duration::from_secs(3),
        in_flight_max: 24,
        ..options()
    };
    let counters = Arc::new(Counters::default());
    let threads = [0, 1, 2].map(|kind| {
        let (counters, endpoints, options) = (counters.clone(), endpoints.clone(), options.clone());
        thread::spawn(move || match kind {
            0 => counters.pipeline(&BlockingClient::new(endpoints, options)),
            1 => run(counters.concurrent(Client::new(endpoints, options))),
            _ => counters.leases(&BlockingClient::new(endpoints, options)),
        })
    });
    let progress = || {
        for (count, more) in counters.counts.iter().zip([100, 100, 3]) {
            let goal = count.load(SeqCst) + more;
            wait_until("the writes go on", || {
                assert!(
                    !threads.iter().any(|it| it.is_finished()),
                    "a caller has failed"
                );
                count.load(SeqCst) > goal
            });
        }
    };
    progress();
    faults(&mut cluster, &progress);
    counters.has_ended.store(true, SeqCst);
    for (key, thread) in threads.into_iter().enumerate() {
        thread.join().expect("its checks hold");
        let stored = cluster
            .client(0)
            .get(key.to_string())
            .expect("it serves")
            .body
            .expect("it was written");
        assert_eq!(stored.version, counters.counts[key].load(SeqCst));
    }
}

#[test]
fn no_write_fails_or_repeats_while_members_freeze_and_die() {
    count_through(Cluster::start(3), |cluster, progress| {
        let leader = cluster.leader();
        cluster.member(leader).freeze();
        progress();
        cluster.member(leader).resume();
        for end in [Cluster::kill, Cluster::stop] {
            let leader = cluster.leader();
            end(cluster, leader);
            progress();
            cluster.restart(leader);
        }
        (0..3).for_each(|at| cluster.kill(at));
        cluster.start_all();
        progress();
        cluster.isolate(cluster.leader());
        progress();
        cluster.heal();
    });
}

#[test]
fn no_write_fails_or_repeats_while_a_single_server_restarts() {
    count_through(
        Cluster::direct(1)
            .with_flags(&["--snapshot-count=20"])
            .started(),
        |cluster, progress| {
            for end in [Cluster::kill, Cluster::stop, Cluster::kill] {
                end(cluster, 0);
                cluster.restart(0);
                progress();
            }
        },
    );
}

/// A link that stops delivering the replies of a connection.
struct Link {
    address: SocketAddr,
    client: BlockingClient,
    /// A connection stops at the first reply of this many bytes.
    stops_at: Arc<AtomicUsize>,
    stopped: Arc<Mutex<Vec<TcpStream>>>,
}

impl Link {
    fn to(server: SocketAddr) -> Link {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let link = Link {
            address,
            client: crate::client(address),
            stops_at: Arc::new(usize::MAX.into()),
            stopped: Arc::default(),
        };
        let (stops_at, stopped) = (link.stops_at.clone(), link.stopped.clone());
        let serve = move |mut near: TcpStream| -> io::Result<()> {
            let mut far = TcpStream::connect(server)?;
            let (mut from, mut to) = (near.try_clone()?, far.try_clone()?);
            thread::spawn(move || io::copy(&mut from, &mut to));
            let mut buffer = [0; 4096];
            while let length @ 1.. = far.read(&mut buffer)? {
                if length >= stops_at.load(SeqCst) {
                    stopped.lock().expect("no thread panics").push(near);
                    return Ok(());
                }
                near.write_all(&buffer[..length])?;
            }
            near.shutdown(Shutdown::Both)
        };
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let serve = serve.clone();
                thread::spawn(move || serve(near));
            }
        });
        link
    }

    /// Sends a request whose reply, of at least 200 bytes, never arrives; returns it with its connection.
    fn lose_reply(&self, request: &Request<'_>) -> (PendingRequest, TcpStream) {
        self.stops_at.store(200, SeqCst);
        let pending = self.client.submit(request).expect("it connects");
        pending.flush();
        let connection = quoin_testkit::wait_for("the reply", || {
            self.stopped.lock().expect("no thread panics").pop()
        });
        self.stops_at.store(usize::MAX, SeqCst);
        (pending, connection)
    }
}

#[test]
fn a_lost_reply_is_repeated_or_its_error_says_why_not() {
    let mut cluster = Cluster::direct(1).started();
    let link = Link::to(cluster.member(0).address);
    let lose = |value: &[u8], fault: &mut dyn FnMut()| {
        let (pending, connection) = link.lose_reply(&swap("k", value));
        fault();
        connection.shutdown(Shutdown::Both).expect("it is open");
        pending
            .wait()
            .map(|it| previous(it.body))
            .map_err(|error| error.to_string())
    };
    cluster.put(0, "k", &"a".repeat(300));
    // This is the client's first write.
    assert_eq!(
        lose(&vec![1; 300 << 10], &mut || {}),
        Ok((1, vec![b'a'; 300]))
    );
    let error = lose(&[2; 300], &mut || {}).expect_err("the result is too long");
    assert!(
        error.contains("applied, but its result was not kept"),
        "{error}"
    );
    let error = lose(b"", &mut || {
        cluster.kill(0);
        cluster.restart_as(0, cluster.command(0).arg("--force-new-cluster"));
    });
    assert!(
        error
            .as_ref()
            .is_err_and(|it| it.contains("unknown whether") && it.contains("no longer knows")),
        "{error:?}"
    );
    assert_eq!(
        previous(
            link.client
                .request(&swap("k", b""))
                .expect("it has a new session")
                .body
        )
        .0,
        4
    );
}

#[test]
fn a_put_does_not_wait_for_a_list() {
    let server = quoin_testkit::server::start();
    let link = Link::to(server.address);
    link.client.put("k", [1; 300]).expect("it serves");
    let _list = link.lose_reply(&Request::Range(RangeRequest::new(b"a", b"z")));
    link.client.put("k", "").expect("it has another connection");
}

#[test]
fn a_first_write_that_was_flushed_outlives_its_client() {
    let server = quoin_testkit::server::start();
    let link = Link::to(server.address);
    wait_until("a flushed write arrives", || {
        // The link keeps the server's connection open, so that the server cancels nothing.
        crate::client(link.address)
            .submit(&swap("k", b""))
            .expect("it connects")
            .flush();
        link.client.get("k").expect("it serves").body.is_some()
    });
}
