//! Tests locks and elections over gRPC: names, order, messages, and clients that give up, as in
//! etcd.

use super::raw::{
    self, CAMPAIGN, Call, Client, GRANT, LEADER, LOCK, OBSERVE, RANGE, REVOKE, TIME_TO_LIVE,
    bytes_of, call, connect, expect_ok, field, fields, finished, framed, get, grpc_status, number,
    number_of, request, revision_of, run, send,
};
use super::start;

const UNLOCK: &str = "/v3lockpb.Lock/Unlock";
const PROCLAIM: &str = "/v3electionpb.Election/Proclaim";
const RESIGN: &str = "/v3electionpb.Election/Resign";

fn refused(answer: &raw::Response, text: &str) {
    assert_eq!(grpc_status(answer), (Some("2"), Some(text)));
}

async fn grant(client: &Client, lease: i64) {
    let message = framed(&[number(1, 600), number(2, lease as u64)].concat());
    expect_ok(&call(client, GRANT, message).await);
}

fn named(name: &[u8], lease: i64) -> Vec<u8> {
    [field(1, name), number(2, lease as u64)].concat()
}

async fn ask(client: &Client, path: &str, message: &[u8]) -> raw::Response {
    call(client, path, framed(message)).await
}

/// Begins a call without waiting for its response.
async fn begin(client: &Client, path: &str, message: &[u8]) -> Call {
    send(client, request(path), framed(message)).await
}

/// Returns the keys under `name/`, oldest first.
async fn keys(client: &Client, name: &str) -> Vec<String> {
    let interval = [
        field(1, format!("{name}/").as_bytes()),
        field(2, format!("{name}0").as_bytes()),
        number(5, 1),
        number(6, 2),
    ];
    let found = expect_ok(&ask(client, RANGE, &interval.concat()).await);
    let pairs = fields(&found).filter(|(number, _)| *number == 2);
    let keys = pairs.map(|(_, pair)| bytes_of(pair.bytes().expect("a pair"), 1));
    keys.map(|key| String::from_utf8(key).expect("text"))
        .collect()
}

/// Waits until the keys under a name are the expected ones.
async fn wait_for_keys(client: &Client, name: &str, expected: &[&str]) {
    while keys(client, name).await != expected {
        tokio::task::yield_now().await;
    }
}

#[test]
fn a_lock_is_held_by_one_and_passed_on_in_order() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        for lease in [100, -255, 7] {
            grant(&client, lease).await;
        }
        let answer = expect_ok(&ask(&client, LOCK, &named(b"lock", 100)).await);
        assert_eq!(bytes_of(&answer, 2), b"lock/64");
        assert_eq!(revision_of(&answer), 2);
        // The holder can acquire the lock again.
        let again = expect_ok(&ask(&client, LOCK, &named(b"lock", 100)).await);
        assert_eq!(
            (bytes_of(&again, 2), revision_of(&again)),
            (b"lock/64".to_vec(), 2)
        );

        let second = begin(&client, LOCK, &named(b"lock", -255)).await;
        wait_for_keys(&client, "lock", &["lock/64", "lock/-ff"]).await;
        let third = begin(&client, LOCK, &named(b"lock", 7)).await;
        wait_for_keys(&client, "lock", &["lock/64", "lock/-ff", "lock/7"]).await;
        expect_ok(&ask(&client, UNLOCK, &field(1, b"lock/64")).await);
        let second = expect_ok(&finished(second).await);
        assert_eq!(bytes_of(&second, 2), b"lock/-ff");
        assert_eq!(
            revision_of(&second),
            5,
            "the state that it was found free in"
        );
        // A lock may also end with the lease of its holder.
        expect_ok(&ask(&client, REVOKE, &number(1, -255i64 as u64)).await);
        assert_eq!(bytes_of(&expect_ok(&finished(third).await), 2), b"lock/7");

        let missing = ask(&client, UNLOCK, &field(1, b"lock/64")).await;
        assert_eq!(revision_of(&expect_ok(&missing)), 6);
        refused(
            &ask(&client, UNLOCK, b"").await,
            "etcdserver: key is not provided",
        );
        let unknown = ask(&client, LOCK, &named(b"lock", 77)).await;
        refused(&unknown, "etcdserver: requested lease not found");
        let granted = expect_ok(&ask(&client, LOCK, &field(1, b"other")).await);
        let key = bytes_of(&granted, 2);
        let lease = std::str::from_utf8(&key[6..]).expect("text");
        let lease = i64::from_str_radix(lease, 16).expect("a lease");
        let left = number(1, lease as u64);
        let left = ask(&client, TIME_TO_LIVE, &left).await;
        assert_eq!(number_of(&expect_ok(&left), 4), 60);
    });
}

#[test]
fn whoever_gives_up_waiting_leaves_the_queue() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        let (other, connection) = connect(server.address).await;
        for lease in 1..=5 {
            grant(&client, lease).await;
        }
        expect_ok(&ask(&client, LOCK, &named(b"l", 1)).await);
        let mut second = begin(&client, LOCK, &named(b"l", 2)).await;
        wait_for_keys(&client, "l", &["l/1", "l/2"]).await;
        let _third = begin(&other, LOCK, &named(b"l", 3)).await;
        wait_for_keys(&client, "l", &["l/1", "l/2", "l/3"]).await;
        let fourth = begin(&client, LOCK, &named(b"l", 4)).await;
        wait_for_keys(&client, "l", &["l/1", "l/2", "l/3", "l/4"]).await;
        // One client resets its stream, the other one's connection breaks.
        second.cancel();
        wait_for_keys(&client, "l", &["l/1", "l/3", "l/4"]).await;
        connection.task.abort();
        wait_for_keys(&client, "l", &["l/1", "l/4"]).await;
        expect_ok(&ask(&client, UNLOCK, &field(1, b"l/1")).await);
        assert_eq!(bytes_of(&expect_ok(&finished(fourth).await), 2), b"l/4");

        // If a waiter's lease ends while it waits, it gets an error when its turn comes.
        let fifth = begin(&client, LOCK, &named(b"l", 5)).await;
        wait_for_keys(&client, "l", &["l/4", "l/5"]).await;
        expect_ok(&ask(&client, REVOKE, &number(1, 5)).await);
        expect_ok(&ask(&client, UNLOCK, &field(1, b"l/4")).await);
        refused(&finished(fifth).await, "mutex: session is expired");
        wait_for_keys(&client, "l", &[]).await;
    });
}

#[test]
fn whoever_waits_longer_than_its_time_leaves_the_queue() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        for lease in 1..=4 {
            grant(&client, lease).await;
        }
        let timed = async |path: &str, message: &[u8]| {
            let request = request(path).header("grpc-timeout", "300m");
            raw::ask(&client, request, framed(message)).await
        };
        let over = |answer: &raw::Response| {
            let deadline = (Some("4"), Some("context deadline exceeded"));
            assert_eq!(grpc_status(answer), deadline);
        };
        expect_ok(&ask(&client, LOCK, &named(b"l", 1)).await);
        let third = begin(&client, LOCK, &named(b"l", 3)).await;
        wait_for_keys(&client, "l", &["l/1", "l/3"]).await;
        over(&timed(LOCK, &named(b"l", 2)).await);
        wait_for_keys(&client, "l", &["l/1", "l/3"]).await;
        expect_ok(&ask(&client, CAMPAIGN, &campaign(1, b"v")).await);
        over(&timed(CAMPAIGN, &campaign(4, b"v")).await);
        wait_for_keys(&client, "e", &["e/1"]).await;
        over(&timed(OBSERVE, &field(1, b"nobody")).await);
        expect_ok(&ask(&client, UNLOCK, &field(1, b"l/1")).await);
        assert_eq!(bytes_of(&expect_ok(&finished(third).await), 2), b"l/3");
    });
}

#[test]
fn many_wait_for_a_lock_and_each_gets_it_once() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        let mut waiting = Vec::new();
        for lease in 1..=300 {
            grant(&client, lease).await;
            waiting.push(begin(&client, LOCK, &named(b"l", lease)).await);
        }
        while keys(&client, "l").await.len() < 300 {
            tokio::task::yield_now().await;
        }
        let mut last = 0;
        for (lease, waiter) in (1..).zip(waiting) {
            let answer = expect_ok(&finished(waiter).await);
            assert_eq!(bytes_of(&answer, 2), format!("l/{lease:x}").as_bytes());
            assert!(revision_of(&answer) > last);
            last = revision_of(&answer);
            assert_eq!(keys(&client, "l").await.len(), 301 - lease);
            expect_ok(&ask(&client, UNLOCK, &bytes_of(&answer, 2).as_field()).await);
        }
    });
}

trait AsField {
    fn as_field(&self) -> Vec<u8>;
}

impl AsField for Vec<u8> {
    fn as_field(&self) -> Vec<u8> {
        field(1, self)
    }
}

fn campaign(lease: i64, value: &[u8]) -> Vec<u8> {
    [named(b"e", lease), field(3, value)].concat()
}

/// Returns the next message of an observer: the header's revision, the leader's key and value.
async fn observed(observer: &mut Call) -> (i64, String) {
    let message = observer.message().await.expect("it goes on");
    let pair = bytes_of(&message, 2);
    let text = |number| String::from_utf8(bytes_of(&pair, number)).expect("text");
    (revision_of(&message), format!("{}={}", text(1), text(5)))
}

#[test]
fn an_election_has_one_leader_who_may_proclaim_and_resign() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        grant(&client, 100).await;
        grant(&client, 101).await;
        refused(
            &ask(&client, LEADER, &field(1, b"e")).await,
            "election: no leader",
        );
        let mut observer = begin(&client, OBSERVE, &field(1, b"e")).await;
        let won = expect_ok(&ask(&client, CAMPAIGN, &campaign(100, b"v")).await);
        assert_eq!(revision_of(&won), 2);
        let leader = bytes_of(&won, 2);
        let expected = [
            field(1, b"e"),
            field(2, b"e/64"),
            number(3, 2),
            number(4, 100),
        ];
        assert_eq!(leader, expected.concat());
        assert_eq!(observed(&mut observer).await, (2, "e/64=v".to_owned()));

        // A campaign by the leader returns at once, and changes the leader's value.
        let again = expect_ok(&ask(&client, CAMPAIGN, &campaign(100, b"w")).await);
        assert_eq!(
            (revision_of(&again), bytes_of(&again, 2)),
            (2, leader.clone())
        );
        assert_eq!(observed(&mut observer).await, (3, "e/64=w".to_owned()));
        let second = begin(&client, CAMPAIGN, &campaign(101, b"x")).await;
        wait_for_keys(&client, "e", &["e/64", "e/65"]).await;
        let proclaim = [field(1, &leader), field(2, b"y")].concat();
        assert_eq!(
            revision_of(&expect_ok(&ask(&client, PROCLAIM, &proclaim).await)),
            5
        );
        assert_eq!(observed(&mut observer).await, (5, "e/64=y".to_owned()));
        let told = expect_ok(&ask(&client, LEADER, &field(1, b"e")).await);
        assert_eq!(bytes_of(&bytes_of(&told, 2), 5), b"y");

        let wrong = [
            field(1, b"e"),
            field(2, b"e/64"),
            number(3, 1),
            number(4, 100),
        ]
        .concat();
        let proclaim = [field(1, &wrong), field(2, b"z")].concat();
        refused(
            &ask(&client, PROCLAIM, &proclaim).await,
            "election: not leader",
        );
        assert_eq!(
            revision_of(&expect_ok(&ask(&client, RESIGN, &field(1, &wrong)).await)),
            5
        );
        for path in [PROCLAIM, RESIGN] {
            refused(
                &ask(&client, path, b"").await,
                "\"leader\" field must be provided",
            );
        }
        refused(
            &ask(&client, RESIGN, &field(1, b"")).await,
            "etcdserver: key is not provided",
        );
        assert_eq!(
            revision_of(&expect_ok(&ask(&client, RESIGN, &field(1, &leader)).await)),
            6
        );
        let second = expect_ok(&finished(second).await);
        assert_eq!(revision_of(&second), 4, "that of its key");
        assert_eq!(bytes_of(&bytes_of(&second, 2), 2), b"e/65");
        assert_eq!(observed(&mut observer).await, (6, "e/65=x".to_owned()));
        let unknown = ask(&client, CAMPAIGN, &campaign(5, b"v")).await;
        refused(&unknown, "etcdserver: requested lease not found");

        // A candidate that gives up is no longer part of the election.
        grant(&client, 102).await;
        let mut third = begin(&client, CAMPAIGN, &campaign(102, b"z")).await;
        wait_for_keys(&client, "e", &["e/65", "e/66"]).await;
        third.cancel();
        wait_for_keys(&client, "e", &["e/65"]).await;
        let own = expect_ok(&call(&client, RANGE, get(b"e/66")).await);
        assert_eq!(number_of(&own, 4), 0, "no such key");
    });
}

#[test]
fn a_stop_does_not_wait_for_locks() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        grant(&client, 1).await;
        grant(&client, 2).await;
        expect_ok(&ask(&client, LOCK, &named(b"l", 1)).await);
        let waiting = begin(&client, LOCK, &named(b"l", 2)).await;
        wait_for_keys(&client, "l", &["l/1", "l/2"]).await;
        let stop = tokio::task::spawn_blocking(|| server.terminate());
        let answer = finished(waiting).await;
        assert_eq!(
            answer.message.as_deref(),
            Some("etcdserver: server stopped")
        );
        let (status, _) = stop.await.expect("it stops");
        assert!(status.success());
    });
}
