//! The results that a release has kept for a client. `sessions.tar.gz` has the `data` of a server that
//! was killed while a client seemed to wait for five replies: three results are in the tree, and two
//! writes are only in the log. `sessions.txt` has the contents of the store. `sessions-replies.txt` has
//! the frames that the release has sent: the reply that names the session, and one for each write.

use crate::contents::{self, LATE_VALUE, describe};
use crate::fixtures::Fixtures;
use crate::native::{KIND_AT, from_hex, hex};
use crate::programs::Programs;
use crate::server::Server;
use crate::session_connection::{Connection, session_of, without_term};
use crate::stores::{assert_tree_is_behind, check_store, store_of};
use quoin::api::{LeaseGrantRequest, PutRequest, Request};
use quoin::wire::{Features, Kind, Ticket};
use std::path::Path;

const NAME: &str = "sessions";
const DESCRIPTION: &str = "sessions.txt";
const REPLIES: &str = "sessions-replies.txt";

/// The number of the first write; the request that opens the session has 1.
const FIRST_WRITE: u64 = 2;
const WRITES_IN_TREE: usize = 3;

/// Returns writes with each kind of result. The first three are an empty result, a reply that is too long
/// for the session's record, and an error.
fn writes() -> Vec<(Ticket, Request<'static>)> {
    let replace = |key, value| PutRequest {
        prev_kv: true,
        ..PutRequest::new(key, value)
    };
    let grant = |id| Request::LeaseGrant(LeaseGrantRequest { id, ttl: 800_000 });
    let requests = [
        Request::Put(PutRequest::new(b"once", b"first")),
        Request::Put(replace(b"long/900", b"replaced")),
        grant(500),
        Request::Put(replace(b"once", LATE_VALUE)),
        grant(800),
    ];
    let tickets = (FIRST_WRITE..).map(|number| Ticket::new(number, FIRST_WRITE));
    tickets.zip(requests).collect()
}

/// Fails unless the tree has the session (space 10) and its long reply (space 11), but not its last writes.
fn assert_stored(data_dir: &Path, session: u64) {
    let tree = std::fs::read(store_of(data_dir).join("tree")).expect("the tree");
    for space in [10, 11] {
        let name = [&[space], &session.to_be_bytes()[..]].concat();
        let has_it = tree.windows(name.len()).any(|it| it == name);
        assert!(has_it, "space {space} of the state tree lacks the session");
    }
    assert_tree_is_behind(data_dir);
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data_dir = dir.path().join("data");
    let server = programs.serve(&data_dir, &[]);
    let client = server.client();
    contents::write_first_part(&client);
    let mut connection = Connection::open(&server, Features::SESSIONS);
    connection.request_session(0, 1);
    let mut replies = vec![connection.receive()];
    for (done, (ticket, request)) in writes().iter().enumerate() {
        if done == WRITES_IN_TREE {
            contents::wait_for_checkpoint(&client);
        }
        replies.push(connection.write(*ticket, request));
    }
    fixtures.write(DESCRIPTION, describe(&client));
    server.kill();
    assert_stored(&data_dir, session_of(&replies[0]));
    fixtures.pack(NAME, dir.path());
    fixtures.write(REPLIES, replies.iter().map(|reply| hex(reply)));
}

/// Continues the session as a client would whose replies were lost.
pub fn check(fixtures: &Fixtures) {
    let (dir, expected) = (fixtures.unpack(NAME), fixtures.read(DESCRIPTION));
    let data_dir = dir.path().join("data");
    let recorded = Vec::from_iter(fixtures.read(REPLIES).iter().map(|line| from_hex(line)));
    let (session, results) = (session_of(&recorded[0]), &recorded[1..]);
    assert_eq!(results.len(), writes().len());
    assert_stored(&data_dir, session);

    let server = Server::start(&data_dir);
    let mut connection = Connection::open(&server, Features::SESSIONS);
    let next = FIRST_WRITE + results.len() as u64;
    connection.request_session(session, next);
    for result in results {
        assert_eq!(without_term(&connection.receive()), without_term(result));
    }
    assert_eq!(session_of(&connection.receive()), session);
    for (ticket, request) in writes() {
        connection.assert_refuses(ticket, &request);
    }
    assert_eq!(describe(&server.client()), expected);

    let new = Request::Put(PutRequest::new(b"once", b"today"));
    let reply = connection.write(Ticket::new(next + 1, next + 1), &new);
    assert_eq!(reply[KIND_AT], Kind::PutReply.number(), "{}", hex(&reply));
    let stored = server.client().get("once").expect("a read").body;
    assert_eq!(stored.map(|pair| pair.version), Some(3));

    check_store(fixtures.unpack(NAME).path(), false, &expected);
}
