//! One connection without a socket: requests are encoded into one buffer, and replies are read in
//! place from another. The caller moves the bytes between buffers and socket, chooses the ids, and
//! decides when to write.
//!
//! Load generators and applications with their own event loop use this directly; [`super::Client`] and
//! [`super::BlockingClient`] are built on it.
//!
//! ```
//! # use {quoin_client::raw, quoin_protocol::api};
//! # fn moves_bytes(mut socket: std::net::TcpStream) -> Result<(), Box<dyn std::error::Error>> {
//! use std::io::{Read, Write};
//! let mut connection = raw::Connection::new(raw::Options::default());
//! let put = api::PutRequest::new(b"key", b"value");
//! connection.request(&api::Request::Put(put), 1)?;
//! while connection.in_flight() > 0 {
//!     let sent = socket.write(connection.to_send())?;
//!     connection.sent(sent);
//!     let received = socket.read(connection.space())?;
//!     connection.received(received);
//!     while let Some(reply) = connection.next_reply()? {
//!         println!("{}: {:?}", reply.id, reply.body);
//!     }
//! }
//! # Ok(())
//! # }
//! ```

use std::fmt;

use quoin_protocol::api::{Header, Request, WatchRequest};
use quoin_protocol::wire::{
    self, Decoded, FRAME_HEADER_BYTES, Features, FrameDecoder, HelloStatus, Login, Malformed,
    Reply, SERVER_PREAMBLE_BYTES, ServerHello, Unencodable,
};

/// The id of the frame that negotiates. Its reply precedes all others, so a request may have the same
/// id.
const NEGOTIATE_ID: u64 = 1;

/// The features that the clients use without a check. The last release must have them all.
const REQUIRED_FEATURES: Features = Features::IMPLIED
    .union(Features::LOGIN)
    .union(Features::REQUIRE_LEADER)
    .union(Features::SESSIONS)
    .union(Features::NONCES);

/// Limits of a connection.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// The longest reply frame that is accepted; the receive buffer never grows beyond it.
    pub reply_bytes_max: usize,
    /// The initial size of the receive buffer, and the minimum space for one read.
    pub read_bytes: usize,
}

impl Options {
    /// Sets [`Options::reply_bytes_max`].
    #[must_use]
    pub fn with_reply_bytes_max(mut self, bytes: usize) -> Options {
        self.reply_bytes_max = bytes;
        self
    }

    /// Sets [`Options::read_bytes`].
    #[must_use]
    pub fn with_read_bytes(mut self, bytes: usize) -> Options {
        self.read_bytes = bytes;
        self
    }
}

impl Default for Options {
    fn default() -> Self {
        Options {
            reply_bytes_max: 256 << 20,
            read_bytes: 64 << 10,
        }
    }
}

/// Why a connection cannot be used any more.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionError {
    /// The server sent bytes that break the protocol.
    Malformed(Malformed),
    /// The server refuses this client.
    ConnectionRejected(HelloStatus),
    /// The server closes the connection and gives a reason.
    Closed {
        /// The number of the reason.
        code: u16,
        /// The reason.
        message: String,
    },
}

impl fmt::Display for ConnectionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConnectionError::Malformed(malformed) => {
                write!(f, "the server's bytes are malformed: {malformed}")
            }
            ConnectionError::ConnectionRejected(status) => {
                write!(f, "the server refused the connection: {status}")
            }
            ConnectionError::Closed { code, message } => {
                write!(
                    f,
                    "the server closes the connection: {message} ({code:#06x})"
                )
            }
        }
    }
}

impl std::error::Error for ConnectionError {}

impl From<Malformed> for ConnectionError {
    fn from(malformed: Malformed) -> Self {
        ConnectionError::Malformed(malformed)
    }
}

fn closed(refusal: &wire::Refusal<'_>) -> ConnectionError {
    ConnectionError::Closed {
        code: refusal.code,
        message: refusal.message.to_owned(),
    }
}

/// A reply, still in the receive buffer.
#[derive(Debug)]
#[non_exhaustive]
pub struct RawReply<'a> {
    /// The id of the request; 0 for [`Reply::GoingAway`].
    pub id: u64,
    /// Which server answered, and at which revision.
    pub header: Header,
    /// The response.
    pub body: Reply<'a>,
}

/// The receiving half of a connection: a buffer, and the replies in it.
pub struct Receiver {
    decoder: FrameDecoder,
    read_bytes: usize,
    hello: Option<ServerHello>,
    /// The features that the connection may use; `None` while they are negotiated.
    features: Option<Features>,
    /// Invariant: `read <= filled <= input.len()`. The bytes between `read` and `filled` were
    /// received and not yet returned as replies.
    input: Vec<u8>,
    read: usize,
    filled: usize,
    /// The length of the frame at `read`, as far as it is known.
    wanted: usize,
    /// The token in the last reply to a login.
    token: Vec<u8>,
    /// The session that the last reply has named, until it is taken.
    pub(super) session: Option<u64>,
}

impl fmt::Debug for Receiver {
    /// Leaves out the received bytes, which may contain a token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver")
            .field("hello", &self.hello)
            .field("features", &self.features)
            .field("unread_bytes", &(self.filled - self.read))
            .finish_non_exhaustive()
    }
}

impl Receiver {
    /// Creates the receiver of a newly opened connection.
    pub fn new(options: &Options) -> Self {
        Receiver {
            decoder: FrameDecoder::replies(options.reply_bytes_max),
            read_bytes: options.read_bytes.max(SERVER_PREAMBLE_BYTES),
            hello: None,
            features: Some(Features::NONE),
            input: Vec::new(),
            read: 0,
            filled: 0,
            wanted: SERVER_PREAMBLE_BYTES,
            token: Vec::new(),
            session: None,
        }
    }

    /// Creates the receiver of a newly opened connection, and the first bytes to send on it.
    pub(super) fn opening(options: &Options, negotiates: bool) -> (Self, Vec<u8>) {
        let mut receiver = Receiver::new(options);
        let mut out = wire::client_preamble().to_vec();
        if negotiates {
            wire::encode_negotiate(Features::SUPPORTED, NEGOTIATE_ID, &mut out);
            receiver.features = None;
        }
        (receiver, out)
    }

    /// The features of the protocol that the connection may use: none unless they were negotiated,
    /// and none before the server has replied.
    pub fn features(&self) -> Features {
        self.features.unwrap_or(Features::NONE)
    }

    /// The server's preamble, once it has been received.
    pub fn hello(&self) -> Option<&ServerHello> {
        self.hello.as_ref()
    }

    /// Returns the free part of the receive buffer; never empty. The buffer grows as bytes arrive,
    /// up to the size of the frame that is being received.
    pub fn space(&mut self) -> &mut [u8] {
        debug_assert!(self.read <= self.filled && self.filled <= self.input.len());
        if self.read == self.filled {
            self.read = 0;
            self.filled = 0;
            if self.input.len() > 16 * self.read_bytes {
                // A very large reply has been read; its memory is not kept.
                self.input = Vec::new();
            }
        } else if self.read > 0
            && (self.input.len() - self.filled < self.read_bytes / 2
                || self.read + self.wanted > self.input.len())
        {
            self.input.copy_within(self.read..self.filled, 0);
            self.filled -= self.read;
            self.read = 0;
        }
        if self.input.is_empty() {
            self.input.resize(self.read_bytes, 0);
        } else if self.filled == self.input.len() {
            // The buffer is full with a partial frame: double it, but no further than the frame
            // needs.
            let length = (self.input.len() * 2).min(self.wanted).max(self.filled + 1);
            self.input.resize(length, 0);
        }
        &mut self.input[self.filled..]
    }

    /// Records that `bytes` were received into [`Receiver::space`].
    ///
    /// # Panics
    /// If [`Receiver::space`] was shorter.
    pub fn received(&mut self, bytes: usize) {
        assert!(
            bytes <= self.input.len() - self.filled,
            "more received than there was space"
        );
        self.filled += bytes;
    }

    /// Whether the server's preamble has arrived, and also its reply to the negotiation if there is
    /// one; an error if the server refuses the connection.
    pub fn handshake_done(&mut self) -> Result<bool, ConnectionError> {
        if self.read_preamble()? && self.features.is_none() {
            self.features = self.read_features()?;
        }
        Ok(self.hello.is_some() && self.features.is_some())
    }

    /// Reads the server's first frame, which answers the negotiation; `None` if it is incomplete.
    fn read_features(&mut self) -> Result<Option<Features>, ConnectionError> {
        let input = &self.input[self.read..self.filled];
        let unknown_kind = Malformed::UnknownKind(0).code();
        let too_old = ConnectionError::ConnectionRejected(HelloStatus::VersionRefused);
        let (features, consumed) = match self.decoder.decode(input)? {
            Decoded::NeedMore { total } => {
                self.wanted = total;
                return Ok(None);
            }
            Decoded::Unsupported { consumed, .. } => {
                (wire::decode_negotiate_reply(&input[..consumed])?, consumed)
            }
            Decoded::Frame { frame, .. } => match wire::decode_reply(&frame)?.1 {
                Reply::Refused(refusal) if frame.id == 0 && refusal.code != unknown_kind => {
                    return Err(closed(&refusal));
                }
                Reply::Refused(_) => return Err(too_old),
                Reply::GoingAway { .. } => {
                    return Err(ConnectionError::ConnectionRejected(HelloStatus::Stopping));
                }
                _ => return Err(Malformed::UnknownKind(frame.kind.number()).into()),
            },
        };
        if !features.contains(REQUIRED_FEATURES) {
            return Err(too_old);
        }
        self.read += consumed;
        self.wanted = FRAME_HEADER_BYTES;
        Ok(Some(features.intersection(Features::SUPPORTED)))
    }

    fn read_preamble(&mut self) -> Result<bool, ConnectionError> {
        if self.hello.is_some() {
            return Ok(true);
        }
        let Some(hello) = wire::read_server_preamble(&self.input[self.read..self.filled])? else {
            return Ok(false);
        };
        if hello.status != HelloStatus::Accepted {
            return Err(ConnectionError::ConnectionRejected(hello.status));
        }
        self.read += SERVER_PREAMBLE_BYTES;
        self.wanted = FRAME_HEADER_BYTES;
        self.hello = Some(hello);
        Ok(true)
    }

    /// Removes and returns the token in the last reply to a login. It is empty if that login has used a
    /// token.
    pub fn take_token(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.token)
    }

    /// Returns the next complete reply. After an error the connection cannot be used any more.
    #[inline]
    pub fn next_reply(&mut self) -> Result<Option<RawReply<'_>>, ConnectionError> {
        if !self.handshake_done()? {
            return Ok(None);
        }
        let frame = loop {
            match self.decoder.decode(&self.input[self.read..self.filled])? {
                Decoded::NeedMore { total } => {
                    self.wanted = total;
                    return Ok(None);
                }
                Decoded::Frame { frame, consumed } => {
                    self.read += consumed;
                    self.wanted = FRAME_HEADER_BYTES;
                    break frame;
                }
                // The message answers no request, and was added in a later version of the protocol.
                // This client does not need it.
                Decoded::Unsupported {
                    id: 0, consumed, ..
                } => self.read += consumed,
                Decoded::Unsupported { id, consumed, what } => {
                    let frame = &self.input[self.read..][..consumed];
                    let header = if let Ok((header, session)) = wire::decode_session_reply(frame) {
                        self.session = Some(session);
                        header
                    } else {
                        self.token = wire::decode_login_reply(frame).map_err(|_| what)?.to_vec();
                        wire::decode_login_reply_header(frame)?
                    };
                    self.read += consumed;
                    self.wanted = FRAME_HEADER_BYTES;
                    return Ok(Some(RawReply {
                        id,
                        header,
                        body: Reply::Ping,
                    }));
                }
            }
        };
        let (header, body) = wire::decode_reply(&frame)?;
        match body {
            Reply::Refused(refusal) if frame.id == 0 => Err(closed(&refusal)),
            body => Ok(Some(RawReply {
                id: frame.id,
                header,
                body,
            })),
        }
    }
}

/// A connection without its socket: the send buffer and the receive buffer.
pub struct Connection {
    receiver: Receiver,
    in_flight: usize,
    /// The bytes before `out_sent` have been sent.
    out: Vec<u8>,
    out_sent: usize,
}

impl fmt::Debug for Connection {
    /// Leaves out the bytes to send, which may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("receiver", &self.receiver)
            .field("in_flight", &self.in_flight)
            .field("unsent_bytes", &self.to_send().len())
            .finish_non_exhaustive()
    }
}

impl Connection {
    /// Creates a newly opened connection; its send buffer begins with the preamble.
    pub fn new(options: Options) -> Self {
        Connection::opening(&options, false)
    }

    /// Like [`Connection::new`], but also negotiates the features of the protocol, such as
    /// [`Reply::GoingAway`]. A server that is too old for the clients is reported as
    /// [`HelloStatus::VersionRefused`].
    pub fn negotiating(options: Options) -> Self {
        Connection::opening(&options, true)
    }

    fn opening(options: &Options, negotiates: bool) -> Self {
        let (receiver, out) = Receiver::opening(options, negotiates);
        Connection {
            receiver,
            in_flight: 0,
            out,
            out_sent: 0,
        }
    }

    /// See [`Receiver::features`].
    pub fn features(&self) -> Features {
        self.receiver.features()
    }

    /// Creates a connection whose preambles have been exchanged.
    pub(super) fn greeted(receiver: Receiver) -> Self {
        Connection {
            receiver,
            in_flight: 0,
            out: Vec::new(),
            out_sent: 0,
        }
    }

    /// The server's preamble, once it has been received. Requests may be sent before that.
    pub fn hello(&self) -> Option<&ServerHello> {
        self.receiver.hello()
    }

    /// The number of requests that were encoded and not yet answered.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Encodes a request. `id` must be neither 0 nor the id of a request in flight.
    #[inline]
    pub fn request(&mut self, request: &Request<'_>, id: u64) -> Result<(), Unencodable> {
        wire::encode_request(request, id, &mut self.out)?;
        self.in_flight += 1;
        Ok(())
    }

    /// Encodes a ping.
    pub fn ping(&mut self, id: u64) {
        wire::encode_ping(id, &mut self.out);
        self.in_flight += 1;
    }

    /// Encodes a ping that requires a leader.
    pub(super) fn ping_with_leader(&mut self, id: u64) {
        let start = self.out.len();
        self.ping(id);
        wire::require_leader(&mut self.out[start..]);
    }

    /// Encodes a request for the server's status.
    pub fn status(&mut self, id: u64) {
        wire::encode_status(id, &mut self.out);
        self.in_flight += 1;
    }

    /// Encodes a request for the leader's id.
    pub(super) fn leader(&mut self, id: u64) {
        wire::encode_leader(id, &mut self.out);
        self.in_flight += 1;
    }

    /// Encodes a login, which applies to all later requests; the connection needs [`Features::LOGIN`].
    /// Success is reported as [`Reply::Ping`], and [`Connection::take_token`] then returns the token.
    pub fn login(&mut self, login: Login<'_>, id: u64) -> Result<(), Unencodable> {
        wire::encode_login(login, id, &mut self.out)?;
        self.in_flight += 1;
        Ok(())
    }

    /// See [`Receiver::take_token`].
    pub fn take_token(&mut self) -> Vec<u8> {
        self.receiver.take_token()
    }

    /// Encodes a request of a watch stream, whose id must be neither 0 nor that of a request in
    /// flight. The stream's messages arrive as replies with that id and do not count as in flight.
    pub fn watch(&mut self, request: &WatchRequest<'_>, stream: u64) -> Result<(), Unencodable> {
        wire::encode_watch(request, stream, &mut self.out)
    }

    /// Like [`Connection::watch`]. If the request opens the stream, the stream requires a leader.
    pub(super) fn watch_with_leader(
        &mut self,
        request: &WatchRequest<'_>,
        stream: u64,
    ) -> Result<(), Unencodable> {
        let start = self.out.len();
        self.watch(request, stream)?;
        wire::require_leader(&mut self.out[start..]);
        Ok(())
    }

    /// The bytes that wait to be sent.
    #[inline]
    pub fn to_send(&self) -> &[u8] {
        &self.out[self.out_sent..]
    }

    /// Records that the first `bytes` of [`Connection::to_send`] have been sent.
    ///
    /// # Panics
    /// If there were fewer.
    #[inline]
    pub fn sent(&mut self, bytes: usize) {
        assert!(bytes <= self.to_send().len(), "more sent than there was");
        self.out_sent += bytes;
        if self.out_sent == self.out.len() {
            self.out.clear();
            self.out_sent = 0;
        } else if self.out_sent > self.out.len() / 2 {
            self.out.drain(..self.out_sent);
            self.out_sent = 0;
        }
    }

    /// See [`Receiver::space`].
    pub fn space(&mut self) -> &mut [u8] {
        self.receiver.space()
    }

    /// See [`Receiver::received`].
    ///
    /// # Panics
    /// If [`Receiver::space`] was shorter.
    pub fn received(&mut self, bytes: usize) {
        self.receiver.received(bytes);
    }

    /// See [`Receiver::next_reply`].
    #[inline]
    pub fn next_reply(&mut self) -> Result<Option<RawReply<'_>>, ConnectionError> {
        let reply = self.receiver.next_reply()?;
        let answers = |reply: &RawReply<'_>| reply.id != 0 && !reply.body.is_watch();
        if reply.as_ref().is_some_and(answers) {
            self.in_flight = self.in_flight.saturating_sub(1);
        }
        Ok(reply)
    }
}
