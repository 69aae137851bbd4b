//! The bytes of the native protocol. `native.txt` is a conversation between the client library and
//! the server of a release, which ends when the server gets SIGTERM. Today's server receives the
//! same requests, and must send the same replies, which that client is known to read.
//!
//! | line | meaning |
//! |---|---|
//! | `N > HEX` | the client sends a preamble or a frame on its connection `N` |
//! | `N < HEX` | the server sends one |
//! | `N > end`, `N < end` | that side closes the connection |
//! | `stop` | the server gets SIGTERM |

use crate::fixtures::Fixtures;
use crate::programs::Programs;
use crate::server::open_tcp;
use quoin_testkit::retry;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

const CONVERSATION: &str = "native.txt";
const CLIENT_PREAMBLE_BYTES: usize = 16;
const SERVER_PREAMBLE_BYTES: usize = 48;
const FRAME_HEADER_BYTES: usize = 20;
pub const KIND_AT: usize = 8;
const REPLY_HEADER_BYTES: usize = 32;
/// A watching client asks for the leader at times of its own, so these frames have no fixed place.
const LEADER_AND_REPLY: [u8; 2] = [0x40, 0xc0];
const STATUS_REPLY: u8 = 0x91;
const SESSION_REPLY: u8 = 0x96;
const TIME_TO_LIVE_REPLY: u8 = 0xb3;

type Conversation = Arc<Mutex<Vec<String>>>;

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn from_hex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("two hex digits");
    (0..text.len()).step_by(2).map(byte).collect()
}

/// Reads the preamble if `preamble_bytes` is still there, or else a frame; `None` at the end.
pub fn read_message(mut stream: &TcpStream, preamble_bytes: &mut Option<usize>) -> Option<Vec<u8>> {
    let mut bytes = vec![0; preamble_bytes.unwrap_or(FRAME_HEADER_BYTES)];
    match stream.read_exact(&mut bytes) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return None,
        read => read.expect("a message or the end"),
    }
    if preamble_bytes.take().is_none() {
        let length = u32::from_le_bytes(bytes[4..8].try_into().expect("four bytes"));
        bytes.resize(FRAME_HEADER_BYTES + length as usize, 0);
        let body = stream.read_exact(&mut bytes[FRAME_HEADER_BYTES..]);
        body.expect("a whole frame");
        assert_eq!(bytes[..4], crc32fast::hash(&bytes[4..]).to_le_bytes());
    }
    Some(bytes)
}

/// Passes on the messages of one direction, and records each before its receiver can react.
fn relay(from: TcpStream, mut to: TcpStream, prefix: String, conversation: Conversation) {
    let mut preamble_bytes = if prefix.ends_with('>') {
        Some(CLIENT_PREAMBLE_BYTES)
    } else {
        Some(SERVER_PREAMBLE_BYTES)
    };
    let mut is_preamble = true;
    let add = |text: &str| {
        let mut lines = conversation.lock().expect("no panic");
        lines.push(format!("{prefix} {text}"));
    };
    while let Some(message) = read_message(&from, &mut preamble_bytes) {
        if is_preamble || !LEADER_AND_REPLY.contains(&message[KIND_AT]) {
            add(&hex(&message));
        }
        is_preamble = false;
        to.write_all(&message).expect("it is read");
    }
    add("end");
    let _ = to.shutdown(Shutdown::Write);
}

/// Starts a proxy that records, and returns its address.
fn start_proxy(server: SocketAddr, conversation: Conversation) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    thread::spawn(move || {
        for (number, client) in listener.incoming().enumerate() {
            let (client, server) = (client.expect("a connection"), open_tcp(server));
            for (from, to, arrow) in [(&client, &server, '>'), (&server, &client, '<')] {
                let [from, to] = [from, to].map(|it| it.try_clone().expect("a socket"));
                let (prefix, conversation) = (format!("{number} {arrow}"), conversation.clone());
                thread::spawn(move || relay(from, to, prefix, conversation));
            }
        }
    });
    address
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = programs.serve(&dir.path().join("data"), &[]);
    let conversation = Conversation::default();
    let proxy = start_proxy(server.address, conversation.clone());
    let lines = || conversation.lock().expect("no panic");
    let mut client = programs.start_client(&["calls", &proxy.to_string()]);
    client.wait_until_ready();
    let wait_for_end = |connection: usize| {
        let end = format!("{connection} < end");
        retry(|| lines().iter().position(|it| *it == end).ok_or(&end))
    };
    // The watches had the last connection, which has ended. Those of the other calls are still open.
    let connection_of = |line: &String| line.split(' ').next()?.parse().ok();
    let last = lines().iter().filter_map(connection_of).max();
    let watches = last.expect("a connection");
    wait_for_end(watches);
    lines().push("stop".to_owned());
    server.stop();
    let end = (0..watches).map(wait_for_end).max().expect("a connection");
    fixtures.write(CONVERSATION, lines()[..=end].to_vec());
    client.end();
}

/// Returns a message of the server as text, without what depends on the version, the time or chance.
fn comparable(mut message: Vec<u8>) -> String {
    let (kind, end) = (message[KIND_AT], message.len());
    if kind == STATUS_REPLY {
        let text_bytes = end - FRAME_HEADER_BYTES - REPLY_HEADER_BYTES - 8;
        let offset = -i32::try_from(text_bytes + REPLY_HEADER_BYTES).expect("short");
        assert_eq!(message[end - 8..end - 4], offset.to_le_bytes());
        assert_eq!(message[end - 4..], (text_bytes as u32).to_le_bytes());
        let header = &message[FRAME_HEADER_BYTES + text_bytes..end - 8];
        return hex(&[&message[KIND_AT..FRAME_HEADER_BYTES], header].concat());
    }
    if kind == SESSION_REPLY {
        // The checksum, and the id of the new session.
        message[..4].fill(0);
        message[end - 8..].fill(0);
    }
    if kind == TIME_TO_LIVE_REPLY {
        // The checksum, and the lowest byte of the remaining seconds.
        message[..4].fill(0);
        message[end - 17] = 0;
    }
    hex(&message)
}

pub fn check(fixtures: &Fixtures) {
    let server = crate::server::start();
    let mut connections = BTreeMap::new();
    let lines = fixtures.read(CONVERSATION);
    for (number, line) in (1..).zip(&lines) {
        let words: Vec<&str> = line.split(' ').collect();
        let [connection, arrow, message] = words[..] else {
            assert_eq!(line, "stop");
            server.signal(libc::SIGTERM);
            continue;
        };
        let open = || (open_tcp(server.address), Some(SERVER_PREAMBLE_BYTES));
        let (stream, preamble_bytes) = connections.entry(connection).or_insert_with(open);
        match (arrow, message) {
            (">", "end") => stream.shutdown(Shutdown::Write).expect("a socket"),
            (">", _) => stream.write_all(&from_hex(message)).expect("it is read"),
            _ => assert_eq!(
                read_message(stream, preamble_bytes).map(comparable),
                (message != "end").then(|| comparable(from_hex(message))),
                "today's reply, and line {number} of {CONVERSATION} of {}",
                fixtures.commit
            ),
        }
    }
    assert_eq!(server.ended().0, Some(0));
}
