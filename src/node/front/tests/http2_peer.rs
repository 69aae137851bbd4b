//! The client of an HTTP/2 connection, with frames that are built by hand.

use super::*;
use crate::{Http2, Http2Settings};

const GREETING: &[u8] =
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\0\x04\x01\0\0\0\0";
pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PING: u8 = 6;
pub const WINDOW_UPDATE: u8 = 8;
pub const END_STREAM: u8 = 1;
pub const END_HEADERS: u8 = 4;

pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the frame that opens a call of a service in `etcdserverpb`.
pub fn open_call(stream: u32, method: &str) -> Vec<u8> {
    let path = format!("/etcdserverpb.{method}");
    let block = [
        &[0x83, 0x86, 0x04, path.len() as u8],
        path.as_bytes(),
        b"\x0f\x10\x10application/grpc",
    ];
    frame(HEADERS, END_HEADERS, stream, &block.concat())
}

/// A frame of the server.
#[derive(Debug)]
pub struct Frame {
    pub kind: u8,
    pub ends: bool,
    pub stream: u32,
    pub payload: Vec<u8>,
}

/// A front with one connection.
pub struct Peer(pub(super) Bench, ConnectionId);

impl Peer {
    pub fn new() -> Peer {
        Peer::with_settings(Http2Settings::default())
    }

    pub fn with_settings(settings: Http2Settings) -> Peer {
        Peer::of(Bench::new(), settings)
    }

    pub(super) fn of(mut bench: Bench, settings: Http2Settings) -> Peer {
        bench.set_leader(2);
        let id = bench.front.connect_http(None, 0).unwrap();
        bench.front.begin_http2(id, settings);
        let mut peer = Peer(bench, id);
        peer.send(GREETING);
        peer
    }

    pub fn http2(&mut self) -> Http2<'_> {
        self.0.front.at(self.0.now_ns).http2(self.1).unwrap()
    }

    pub fn open_calls(&self) -> usize {
        self.0.front.clients.shared.budgets.used().calls
    }

    /// Runs a turn in which these bytes arrive; returns the length of the output, which the client does not read.
    pub fn turn(&mut self, bytes: &[u8]) -> usize {
        let now_ns = self.0.now_ns;
        self.0.front.at(now_ns).begin_turn();
        self.http2().receive(bytes);
        while self.http2().next_event().is_some() {}
        let unsent = self.http2().output().len();
        self.0.front.at(now_ns).end_turn(&mut Vec::new());
        unsent
    }

    /// Sends bytes, and gives the front enough turns for them.
    pub fn send(&mut self, bytes: &[u8]) -> usize {
        let first = self.turn(bytes);
        (0..bytes.len() / 100).fold(first, |_, _| self.turn(&[]))
    }

    /// Reads the frames of the next turns.
    pub fn read(&mut self) -> Vec<Frame> {
        let mut bytes = Vec::new();
        for _ in 0..20 {
            self.turn(&[]);
            let output = self.http2().output().to_vec();
            if !output.is_empty() {
                self.http2().sent(output.len());
                bytes.extend(output);
            }
        }
        let mut rest = &bytes[..];
        Vec::from_iter(std::iter::from_fn(|| {
            let &[_, high, low, kind, flags, stream @ ..] = rest.first_chunk::<9>()?;
            let frame = rest.split_off(..9 + usize::from(u16::from_be_bytes([high, low])))?;
            Some(Frame {
                kind,
                ends: matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0,
                stream: u32::from_be_bytes(stream),
                payload: frame[9..].to_vec(),
            })
        }))
    }

    /// Lets time pass, and returns the frames of the server.
    pub fn wait(&mut self, ms: u64) -> Vec<Frame> {
        self.0.later(ms);
        self.read()
    }

    /// Asks, as the runtime does before it reads, how much the front takes.
    pub fn input_capacity(&mut self) -> usize {
        self.0.front.connection(self.1).unwrap().input_capacity(1)
    }

    pub fn is_open(&mut self) -> bool {
        self.http2().socket_action() == SocketAction::Open
    }
}
