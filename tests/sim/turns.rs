//! The order of the steps in a worker's turn, and what it does about full inboxes.

use crate::node::incarnation;
use crate::server::{Server, ServerConfig};
use crate::{MS, rules};
use quoin_node_base::messages::{FrontId, FrontMessage};
use quoin_protocol::api::{PutRequest, Request};
use quoin_state::command::BatchBuilder;
use quoin_state::limits;

/// One worker has the replica and the only front, as on a machine with few cores.
const ONE_WORKER: ServerConfig = ServerConfig {
    shared_front: Some(FrontId(0)),
    ..ServerConfig::PLAIN
};

fn put(value: &[u8]) -> Request<'_> {
    Request::Put(PutRequest::new(b"key", value))
}

#[test]
fn one_worker_needs_one_turn_before_the_sync_of_a_put_and_one_after() {
    let mut server = Server::start(ONE_WORKER);
    let (mut writer, mut watcher) = (server.connect(0), server.connect(0));
    server.watch(&mut watcher, 0);
    (0..3).for_each(|_| server.replica_turn());
    server.read(&mut watcher, usize::MAX);

    server.request(&mut writer, &put(b"value"));
    server.node.turn(server.now_ns).unwrap();
    assert_eq!(server.node.appends_waiting(), 1, "the log has the put");
    assert!(server.read(&mut writer, usize::MAX).is_empty());

    server.node.log_step(1).unwrap();
    server.node.turn(server.now_ns).unwrap();
    assert_eq!(server.read(&mut writer, usize::MAX), [0], "the response");
    assert_eq!(server.read(&mut watcher, usize::MAX), [2], "the event");
}

#[test]
fn a_front_keeps_its_writes_while_the_inbox_of_the_replica_is_full() {
    const PUTS: usize = 5;
    let mut server = Server::start(ServerConfig {
        inbox_capacity: 1,
        ..ServerConfig::PLAIN
    });
    let mut writer = server.connect(0);
    for _ in 0..PUTS {
        server.request(&mut writer, &put(b"value"));
        server.run_fronts();
    }
    assert!(server.node.mail.refusals > 0);
    // No time passes, so the front has only the turns that it asks for.
    while server.run_fronts() {
        server.run_replica();
    }
    assert_eq!(server.read(&mut writer, usize::MAX).len(), PUTS);
}

#[test]
fn a_front_whose_inbox_was_full_learns_of_the_last_revision() {
    let mut server = Server::start(ServerConfig {
        fronts: 2,
        ..ServerConfig::PLAIN
    });
    let (mut writer, mut watcher) = (server.connect(0), server.connect(1));
    server.watch(&mut watcher, 0);
    while server.run_fronts() {
        server.run_replica();
    }
    server.read(&mut watcher, usize::MAX);

    server.request(&mut writer, &put(b"value"));
    server.run_front(0);
    server.node.mail.capacity = 0;
    server.run_replica();
    assert!(!server.run_front(1), "the notice has found no space");
    server.node.mail.capacity = usize::MAX;
    server.replica_turn();
    server.run_front(1);
    assert_eq!(server.read(&mut watcher, usize::MAX), [2]);
}

/// Runs one worker, whose replica always has writes from another front, and whose own front has a watcher that reads
/// this much after each turn. Returns the number of writes, and how many the watcher has yet to receive.
fn write_beside_a_watcher(
    read_bytes: usize,
    idle_watches: usize,
    are_watches_paced: bool,
) -> (i64, i64) {
    let mut server = Server::start(ServerConfig {
        stand_ins: 1,
        watches_slow_writers: are_watches_paced,
        ..ONE_WORKER
    });
    let mut watcher = server.connect(0);
    server.watch(&mut watcher, idle_watches);
    let mut builder = BatchBuilder::new(incarnation(1), 1, usize::MAX, u32::MAX);
    let mut seen = 1;
    for _ in 0..150 {
        server.now_ns += MS;
        if server.node.replica().writes_in_flight() < 600 {
            (0..200).for_each(|waiter| rules::push(&mut builder, waiter, &put(&[7; 5_000])));
            server
                .node
                .send(FrontMessage::Propose(builder.take().unwrap()));
        }
        server.replica_turn();
        seen = server
            .read(&mut watcher, read_bytes)
            .into_iter()
            .fold(seen, i64::max);
    }
    let revision = server.node.published().1.revision;
    (revision - 1, revision - seen)
}

#[test]
fn a_replica_sits_out_turns_so_that_the_watches_of_its_worker_keep_up() {
    let (all_writes, lag) = write_beside_a_watcher(usize::MAX, 0, false);
    let (writes, paced_lag) = write_beside_a_watcher(usize::MAX, 0, true);
    assert!(lag > all_writes / 10, "{lag} of {all_writes}");
    assert!(paced_lag < lag / 5, "{paced_lag} instead of {lag}");
    assert!(writes >= all_writes / 4, "{writes} instead of {all_writes}");

    // It does not wait for a slow link, or for a client with thousands of watches.
    let many = 2 * limits::PACED_WATCHES_PER_CLIENT;
    for (read_bytes, idle_watches) in [(6_250, 0), (usize::MAX, many)] {
        let (writes, _) = write_beside_a_watcher(read_bytes, idle_watches, true);
        assert!(
            writes >= all_writes * 9 / 10,
            "{writes} instead of {all_writes}"
        );
    }
}
