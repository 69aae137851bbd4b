//! Closed sessions, and results with nonces. `closed-sessions.tar.gz` has the `data` of a killed server
//! with three sessions, and `closed-sessions.txt` has the contents of its store.
//! `closed-sessions-replies.txt` has the frames that the release has sent: the replies that name these
//! sessions, and those to the two writes of the last.
//!
//! | session | in the tree | only in the log |
//! |---|---|---|
//! | 1 | it is closed | |
//! | 2 | it has a result | it is closed |
//! | 3 | it has a result with a nonce | a session request in the long form, and a write with another nonce |

use crate::contents::{self, LATE_VALUE, describe};
use crate::fixtures::Fixtures;
use crate::native::{KIND_AT, from_hex, hex};
use crate::programs::Programs;
use crate::server::Server;
use crate::session_connection::{Connection, session_of, without_term};
use crate::stores::{assert_tree_is_behind, check_store, store_of};
use quoin::api::{PutRequest, Request};
use quoin::wire::{Features, Kind, OwnWrites, Ticket};
use std::path::Path;

const NAME: &str = "closed-sessions";
const DESCRIPTION: &str = "closed-sessions.txt";
const REPLIES: &str = "closed-sessions-replies.txt";

/// The number of each session's first write; the request that opens the session has 1.
const FIRST_WRITE: u64 = 2;
/// A number that no session has reached.
const UNUSED: u64 = 10;
const NONCE_IN_TREE: u64 = 0x1112_1314_1516_1718;
const NONCE_IN_LOG: u64 = 0x2122_2324_2526_2728;
/// The last number of a closed session.
const CLOSED: u64 = u64::MAX;

fn connect(server: &Server) -> Connection {
    Connection::open(server, Features::SESSIONS.union(Features::NONCES))
}

/// Sends the session request of a client that has written with these nonces, and has no result yet.
fn attach(server: &Server, session: u64, nonces: &[u64], number: u64) -> Connection {
    let mut connection = connect(server);
    let own = OwnWrites::new(FIRST_WRITE.min(number), nonces.to_vec());
    connection.request_own_session(session, &own, number);
    connection
}

fn put(value: &[u8]) -> Request<'_> {
    Request::Put(PutRequest {
        prev_kv: true,
        ..PutRequest::new(b"once", value)
    })
}

/// Closes a session after its first write, and waits until the server has executed that.
fn close(connection: &mut Connection) {
    connection.close_session(FIRST_WRITE + 1);
    assert_eq!(session_of(&connection.receive()), 0);
}

/// Fails unless the tree has what the table above says. Space 10 of the state tree has the sessions, and
/// each record begins with its last number.
fn assert_stored(data_dir: &Path, [first, second, third]: [u64; 3]) {
    let tree = std::fs::read(store_of(data_dir).join("tree")).expect("the tree");
    let has = |bytes: &[u8]| tree.windows(bytes.len()).any(|it| it == bytes);
    let has_record = |session: u64, last: u64| {
        has(&[&[10], &session.to_be_bytes()[..], &last.to_le_bytes()].concat())
    };
    assert!(has_record(first, CLOSED));
    assert!(has_record(second, FIRST_WRITE) && !has_record(second, CLOSED));
    assert!(has_record(third, FIRST_WRITE));
    let has_nonce = |nonce: u64| has(&[1 << 63, nonce].map(u64::to_le_bytes).concat());
    assert!(has_nonce(NONCE_IN_TREE) && !has_nonce(NONCE_IN_LOG));
    assert_tree_is_behind(data_dir);
}

/// Checks what a server makes of the fixture's sessions.
fn check_sessions(programs: &Programs, fixtures: &Fixtures) {
    let dir = fixtures.unpack(NAME);
    let data_dir = dir.path().join("data");
    let recorded = Vec::from_iter(fixtures.read(REPLIES).iter().map(|line| from_hex(line)));
    let sessions = [0, 1, 2].map(|at| session_of(&recorded[at]));
    assert_stored(&data_dir, sessions);
    let [first, second, third] = sessions;
    let server = programs.serve(&data_dir, &[]);

    // An open session would repeat its result, and an unknown one would be replaced by a new one.
    for closed in [first, second] {
        let reply = attach(&server, closed, &[NONCE_IN_TREE], UNUSED).receive();
        assert_eq!(session_of(&reply), 0);
    }
    // A client that lacks either nonce is a copy.
    for nonce in [NONCE_IN_TREE, NONCE_IN_LOG] {
        let reply = attach(&server, third, &[nonce], UNUSED).receive();
        assert_eq!(session_of(&reply), 0);
    }
    let mut connection = attach(&server, third, &[NONCE_IN_TREE, NONCE_IN_LOG], UNUSED);
    for result in &recorded[3..] {
        assert_eq!(without_term(&connection.receive()), without_term(result));
    }
    assert_eq!(session_of(&connection.receive()), third);
    assert_eq!(describe(&server.client()), fixtures.read(DESCRIPTION));

    let reply = connection.write(Ticket::new(UNUSED + 1, UNUSED + 1), &put(b"today"));
    assert_eq!(reply[KIND_AT], Kind::PutReply.number(), "{}", hex(&reply));
    let stored = server.client().get("once").expect("a read").body;
    assert_eq!(stored.map(|pair| pair.version), Some(5));
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = programs.serve(&dir.path().join("data"), &[]);
    let client = server.client();
    contents::write_first_part(&client);
    let mut connections = [(); 3].map(|()| attach(&server, 0, &[], 1));
    let mut replies = Vec::from_iter(connections.iter_mut().map(Connection::receive));
    let [_, _, result] = connections.each_mut().map(|connection| {
        connection.set_nonce(NONCE_IN_TREE);
        connection.write(Ticket::new(FIRST_WRITE, FIRST_WRITE), &put(b"early"))
    });
    replies.push(result);
    close(&mut connections[0]);
    contents::wait_for_checkpoint(&client);

    close(&mut connections[1]);
    let third = session_of(&replies[2]);
    let mut connection = attach(&server, third, &[NONCE_IN_TREE], FIRST_WRITE + 1);
    let _repeated = connection.receive();
    assert_eq!(session_of(&connection.receive()), third);
    connection.set_nonce(NONCE_IN_LOG);
    replies.push(connection.write(Ticket::new(FIRST_WRITE + 2, FIRST_WRITE), &put(LATE_VALUE)));
    fixtures.write(DESCRIPTION, describe(&client));
    server.kill();
    fixtures.pack(NAME, dir.path());
    fixtures.write(REPLIES, replies.iter().map(|reply| hex(reply)));
    check_sessions(programs, fixtures);
}

pub fn check(fixtures: &Fixtures) {
    check_sessions(&Programs::today(), fixtures);
    let dir = fixtures.unpack(NAME);
    check_store(dir.path(), false, &fixtures.read(DESCRIPTION));
}
