//! A proxy between one client and the members, which knows the frames of the native protocol.

use quoin::api::{Error, Header, PutRequest, Request};
use quoin::wire::{self, Ticket};
use quoin_testkit::wait_until;
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const LENGTH_AT: usize = 4;
const KIND_AT: usize = 8;
const ID_AT: usize = 12;
/// With a larger buffer, the system would acknowledge a long request before the proxy has read it.
const RECEIVE_BUFFER_BYTES: usize = 64 << 10;
const CHUNK_BYTES: usize = 8 << 10;
const POLL: Duration = Duration::from_millis(10);
const NONCE_OF_COPY: u64 = 0xc0b1;

/// Returns the kind of frame with a name such as `put` or `put-reply`.
pub fn kind(name: &str) -> u8 {
    match name {
        "range" => 0x01,
        "put" => 0x02,
        "delete" => 0x03,
        "txn" => 0x04,
        "add" => 0x06,
        "append" => 0x07,
        "claim" => 0x08,
        "login" => 0x15,
        "session" => 0x16,
        "session-close" => 0x19,
        "watch" => 0x20,
        "grant" => 0x30,
        "revoke" => 0x31,
        "renewal" => 0x32,
        "out-of-bounds" => 0x8a,
        _ => kind(name.strip_suffix("-reply").expect("a kind of frame")) | 0x80,
    }
}

/// What happens to one frame.
#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
    /// It vanishes.
    Drop,
    /// It waits until it is released, and so does all that follows it.
    Hold,
    /// Likewise, but its bytes arrive one by one meanwhile.
    Trickle,
}

/// What a proxy does, and has seen.
#[derive(Default)]
pub struct State {
    /// The fault for the next frame of each kind.
    pub faults: BTreeMap<u8, Fault>,
    pub is_holding: bool,
    /// Whether it closes new connections at once.
    pub is_down: bool,
    /// If this is set, new connections to all other members wait.
    pub only_member: Option<SocketAddr>,
    /// How long a new connection waits before it reaches its member.
    pub connection_delay: Duration,
    /// The delay of each frame of a kind, and so of all that follows it.
    pub frame_delays: BTreeMap<u8, Duration>,
    pub reply_delay: Duration,
    pub request_bytes_per_second: Option<u32>,
    /// Whether it replaces each session reply by an error.
    pub refuses_sessions: bool,
    /// How many frames of each kind have begun to arrive.
    pub seen: BTreeMap<u8, usize>,
    sockets: Vec<TcpStream>,
    /// The client's last ticket, and the connection to the server that got it.
    last_ticket: Option<(Ticket, Arc<TcpStream>)>,
    /// How many of the next replies belong to a copy of the client.
    replies_of_copy: u64,
}

/// The threads of a proxy end with the test program.
#[derive(Clone, Default)]
pub struct Proxy(Arc<Mutex<State>>);

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Requests,
    Replies,
}

/// Bytes on their way.
struct Delivery {
    bytes: Vec<u8>,
    due: Instant,
    fault: Option<Fault>,
}

impl Proxy {
    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }

    pub fn seen(&self, kind: u8) -> usize {
        self.state().seen.get(&kind).copied().unwrap_or(0)
    }

    /// Returns a new address that leads to a member.
    pub fn listen_for(&self, member: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        socket2::SockRef::from(&listener)
            .set_recv_buffer_size(RECEIVE_BUFFER_BYTES)
            .unwrap();
        let address = listener.local_addr().unwrap();
        let proxy = self.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let proxy = proxy.clone();
                thread::spawn(move || proxy.serve(client, member));
            }
        });
        address
    }

    /// Breaks all connections.
    pub fn cut(&self) {
        let mut state = self.state();
        for socket in state.sockets.drain(..) {
            let _ = socket.shutdown(Shutdown::Both);
        }
        state.is_holding = false;
    }

    /// Makes puts as a copy of the client would: on its connection, and with its next numbers.
    pub fn put_as_copy(&self, key: &str, times: u64) {
        let (last, server) = self.state().last_ticket.clone().expect("a session");
        let put = Request::Put(PutRequest::new(key.as_bytes(), b""));
        let mut frames = Vec::new();
        wire::encode_nonce(NONCE_OF_COPY, &mut frames);
        for number in last.number() + 1..=last.number() + times {
            wire::encode_request(&put, Ticket::new(number, number).id(), &mut frames).unwrap();
        }
        self.state().replies_of_copy = times;
        (&*server).write_all(&frames).unwrap();
        wait_until("the copy has its replies", || {
            self.state().replies_of_copy == 0
        });
    }

    fn serve(&self, client: TcpStream, member: SocketAddr) -> io::Result<()> {
        let delay = self.state().connection_delay;
        thread::sleep(delay);
        while self.state().only_member.is_some_and(|it| it != member) {
            thread::sleep(POLL);
        }
        let server = Arc::new(TcpStream::connect(member)?);
        let client = Arc::new(client);
        for socket in [&client, &server] {
            socket.set_nodelay(true)?;
            self.state().sockets.push(socket.try_clone()?);
        }
        if self.state().is_down {
            return client.shutdown(Shutdown::Both);
        }
        let mut first = [0];
        client.peek(&mut first)?;
        let is_native = first[0] == wire::client_preamble()[0];
        let carry = |direction, from: &TcpStream, to: &Arc<TcpStream>| {
            if is_native {
                let (sender, deliveries) = mpsc::channel();
                thread::scope(|scope| {
                    scope.spawn(|| self.deliver(deliveries, to));
                    let _ = self.read_frames(direction, from, to, sender);
                });
            } else {
                let _ = io::copy(&mut &*from, &mut &**to);
            }
            to.shutdown(Shutdown::Both)
        };
        thread::scope(|scope| {
            scope.spawn(|| carry(Direction::Requests, &client, &server));
            carry(Direction::Replies, &server, &client)
        })
    }

    fn read_frames(
        &self,
        direction: Direction,
        mut from: &TcpStream,
        to: &Arc<TcpStream>,
        deliveries: mpsc::Sender<Delivery>,
    ) -> io::Result<()> {
        let send = |bytes, fault, delay: Duration| {
            let due = match direction {
                Direction::Requests => Instant::now() + delay,
                Direction::Replies => Instant::now() + delay + self.state().reply_delay,
            };
            let _ = deliveries.send(Delivery { bytes, due, fault });
        };
        let mut preamble = match direction {
            Direction::Requests => vec![0; wire::CLIENT_PREAMBLE_BYTES],
            Direction::Replies => vec![0; wire::SERVER_PREAMBLE_BYTES],
        };
        from.read_exact(&mut preamble)?;
        send(preamble, None, Duration::ZERO);
        loop {
            let mut frame = self.read_frame(direction, from)?;
            let mut state = self.state();
            match (Ticket::from_id(id_of(&frame)), direction) {
                // A nonce may look like a ticket, but has no body.
                (Some(ticket), Direction::Requests) if frame.len() > wire::FRAME_HEADER_BYTES => {
                    state.last_ticket = Some((ticket, Arc::clone(to)));
                }
                (Some(_), Direction::Replies) if state.replies_of_copy > 0 => {
                    state.replies_of_copy -= 1;
                    continue;
                }
                _ => {}
            }
            let fault = state.faults.remove(&frame[KIND_AT]);
            let delay = state.frame_delays.get(&frame[KIND_AT]).copied();
            if state.refuses_sessions && frame[KIND_AT] == kind("session-reply") {
                let id = id_of(&frame);
                frame.clear();
                wire::encode_error(&Header::default(), Error::Unimplemented, id, &mut frame);
            }
            drop(state);
            send(frame, fault, delay.unwrap_or_default());
        }
    }

    fn read_frame(&self, direction: Direction, mut from: &TcpStream) -> io::Result<Vec<u8>> {
        let mut frame = vec![0; wire::FRAME_HEADER_BYTES];
        from.read_exact(&mut frame)?;
        *self.state().seen.entry(frame[KIND_AT]).or_default() += 1;
        let length = u32::from_le_bytes(*frame[LENGTH_AT..].first_chunk().unwrap());
        frame.resize(frame.len() + length as usize, 0);
        let rate = self.state().request_bytes_per_second;
        for chunk in frame[wire::FRAME_HEADER_BYTES..].chunks_mut(CHUNK_BYTES) {
            from.read_exact(chunk)?;
            if let (Some(rate), Direction::Requests) = (rate, direction) {
                thread::sleep(Duration::from_secs(chunk.len() as u64) / rate);
            }
        }
        Ok(frame)
    }

    fn deliver(&self, deliveries: mpsc::Receiver<Delivery>, mut to: &TcpStream) -> io::Result<()> {
        for Delivery { bytes, due, fault } in deliveries {
            if fault == Some(Fault::Drop) {
                continue;
            }
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let mut rest = &bytes[..];
            while fault.is_some() && self.state().is_holding {
                if fault == Some(Fault::Trickle) {
                    to.write_all(rest.split_off(..1).expect("the frame is long"))?;
                }
                thread::sleep(POLL);
            }
            to.write_all(rest)?;
        }
        Ok(())
    }
}

fn id_of(frame: &[u8]) -> u64 {
    u64::from_le_bytes(*frame[ID_AT..].first_chunk().unwrap())
}
