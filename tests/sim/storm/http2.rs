//! A gRPC client's side of HTTP/2, with flow control in both directions. It shares no code with the server's.

use quoin_etcd::Method;
use std::collections::{BTreeMap, VecDeque};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
/// Also the flag of an acknowledgement.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const FRAME_BYTES: usize = 16 << 10;
const FROZEN_UPLOAD_BYTES: usize = 100_000;
const DEFAULT_WINDOW: i64 = 65_535;

/// The library that a client imitates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stack {
    /// grpc-go sends the frames of all its streams in turns, and pings whenever it receives data.
    Go,
    /// grpc-java sends each message at once, and ends its stream with a frame of its own.
    Java,
}

/// What has arrived for a stream.
#[derive(Debug, PartialEq, Eq)]
pub enum Arrival {
    Message,
    /// The value of `grpc-status`.
    Status(String),
    Reset(u32),
}

#[derive(Default)]
struct Stream {
    unsent: VecDeque<u8>,
    /// Whether the end of the stream has yet to be sent, after these bytes.
    ends: bool,
    is_queued: bool,
    /// Whether its window for responses is never opened again.
    is_frozen: bool,
    /// The updates of its window, less what was sent.
    credit: i64,
    /// The bytes of responses for which its window was not opened again.
    received: usize,
    prefix: Vec<u8>,
    missing_bytes: usize,
}

pub struct Http2Client {
    stack: Stack,
    /// The window for responses, of the connection and of each stream.
    window: usize,
    encoder: loona_hpack::Encoder<'static>,
    decoder: loona_hpack::Decoder<'static>,
    /// Frames for the link. Once they are here, a reset cannot take them back.
    pub output: VecDeque<u8>,
    input: Vec<u8>,
    streams: BTreeMap<u32, Stream>,
    next_id: u32,
    sending: VecDeque<u32>,
    streams_max: usize,
    send_window: i64,
    received: usize,
    awaits_pong: bool,
    /// The updates of the windows of streams that the server has sent.
    pub stream_updates: usize,
}

impl Http2Client {
    pub fn new(stack: Stack, window: usize) -> Http2Client {
        let mut client = Http2Client {
            stack,
            window,
            encoder: loona_hpack::Encoder::new(),
            decoder: loona_hpack::Decoder::new(),
            output: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec().into(),
            input: Vec::new(),
            streams: BTreeMap::new(),
            next_id: 1,
            sending: VecDeque::new(),
            streams_max: 100,
            send_window: DEFAULT_WINDOW,
            received: 0,
            awaits_pong: false,
            stream_updates: 0,
        };
        client.frame(
            SETTINGS,
            0,
            0,
            &[&[0, 4][..], &(window as u32).to_be_bytes()].concat(),
        );
        client.open_window(0, window - DEFAULT_WINDOW as usize);
        client
    }

    fn frame(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        self.output
            .extend(&(payload.len() as u32).to_be_bytes()[1..]);
        self.output
            .extend([kind, flags].iter().chain(&id.to_be_bytes()));
        self.output.extend(payload);
    }

    fn open_window(&mut self, id: u32, bytes: usize) {
        self.frame(WINDOW_UPDATE, 0, id, &(bytes as u32).to_be_bytes());
    }

    pub fn can_open(&self) -> bool {
        self.streams.len() < self.streams_max
    }

    /// Sends the headers of a call. Its messages follow later, and so may cross a refusal.
    pub fn open(&mut self, method: Method, metadata: &[(&str, &str)]) -> u32 {
        let (id, path) = (self.next_id, method.path());
        let fields = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", &path),
            ("content-type", "application/grpc"),
        ];
        let fields = fields
            .iter()
            .chain(metadata)
            .map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        let block = self.encoder.encode(fields);
        self.frame(HEADERS, END_HEADERS, id, &block);
        self.streams.insert(id, Stream::default());
        self.next_id += 2;
        id
    }

    pub fn send(&mut self, id: u32, message: &[u8], ends: bool) {
        let stream = self.streams.get_mut(&id).unwrap();
        stream
            .unsent
            .extend([0].iter().chain(&(message.len() as u32).to_be_bytes()));
        stream.unsent.extend(message);
        stream.ends = ends;
        self.queue(id);
    }

    /// Acts as a proxy whose own client has stopped: at most 100 kB of the request follow, and no window for the response.
    pub fn freeze(&mut self, id: u32) {
        let stream = self.streams.get_mut(&id).unwrap();
        stream.is_frozen = true;
        stream.ends &= stream.unsent.len() <= FROZEN_UPLOAD_BYTES;
        stream.unsent.truncate(FROZEN_UPLOAD_BYTES);
    }

    pub fn cancel(&mut self, id: u32) {
        if self.streams.remove(&id).is_some() {
            self.frame(RST_STREAM, 0, id, &8_u32.to_be_bytes());
        }
    }

    fn queue(&mut self, id: u32) {
        if let Some(stream) = self.streams.get_mut(&id)
            && (stream.ends || !stream.unsent.is_empty())
            && !std::mem::replace(&mut stream.is_queued, true)
        {
            self.sending.push_back(id);
        }
    }

    /// Encodes data until the output has `bytes`, or the windows are closed.
    pub fn fill_output(&mut self, bytes: usize) {
        while self.output.len() < bytes
            && self.send_window > 0
            && let Some(id) = self.sending.pop_front()
        {
            let Some(stream) = self.streams.get_mut(&id) else {
                continue;
            };
            stream.is_queued = false;
            let window = (DEFAULT_WINDOW + stream.credit)
                .min(self.send_window)
                .max(0) as usize;
            let count = stream.unsent.len().min(window).min(FRAME_BYTES);
            if count == 0 && !stream.unsent.is_empty() {
                continue;
            }
            let payload = Vec::from_iter(stream.unsent.drain(..count));
            let is_last = stream.unsent.is_empty() && (self.stack == Stack::Go || count == 0);
            let ends = is_last && std::mem::take(&mut stream.ends);
            stream.credit -= count as i64;
            self.send_window -= count as i64;
            if self.stack == Stack::Java && !stream.unsent.is_empty() {
                stream.is_queued = true;
                self.sending.push_front(id);
            }
            self.frame(DATA, u8::from(ends), id, &payload);
            self.queue(id);
        }
    }

    pub fn receive(&mut self, bytes: &[u8], mut arrive: impl FnMut(u32, Arrival)) {
        self.input.extend_from_slice(bytes);
        let input = std::mem::take(&mut self.input);
        let mut rest = &input[..];
        while let Some((head, after)) = rest.split_first_chunk::<9>()
            && let Some((payload, after)) = after.split_at_checked(number(&head[..3]) as usize)
        {
            rest = after;
            let id = number(&head[5..]);
            self.receive_frame(head[3], head[4], id, payload, &mut |arrival| {
                arrive(id, arrival)
            });
        }
        self.input = rest.to_vec();
    }

    fn receive_frame(
        &mut self,
        kind: u8,
        flags: u8,
        id: u32,
        payload: &[u8],
        arrive: &mut dyn FnMut(Arrival),
    ) {
        match kind {
            DATA => self.receive_data(id, payload, arrive),
            HEADERS => {
                let fields = self.decoder.decode(payload).unwrap();
                if flags & END_STREAM != 0 && self.streams.remove(&id).is_some() {
                    let (_, status) = fields
                        .iter()
                        .find(|(name, _)| name == b"grpc-status")
                        .unwrap();
                    arrive(Arrival::Status(String::from_utf8(status.clone()).unwrap()));
                }
            }
            RST_STREAM if self.streams.remove(&id).is_some() => {
                arrive(Arrival::Reset(number(payload)))
            }
            SETTINGS if flags == 0 => {
                for setting in payload.chunks(6) {
                    match number(&setting[..2]) {
                        3 => self.streams_max = number(&setting[2..]) as usize,
                        4 => panic!("the server changes the initial window"),
                        _ => {}
                    }
                }
                self.frame(SETTINGS, END_STREAM, 0, &[]);
            }
            PING => self.awaits_pong = false,
            WINDOW_UPDATE if id == 0 => self.send_window += i64::from(number(payload)),
            WINDOW_UPDATE => {
                self.stream_updates += 1;
                self.streams
                    .entry(id)
                    .and_modify(|it| it.credit += i64::from(number(payload)));
                self.queue(id);
            }
            RST_STREAM | SETTINGS => {}
            _ => panic!("the server closes the connection: {kind} {payload:?}"),
        }
    }

    fn receive_data(&mut self, id: u32, mut payload: &[u8], arrive: &mut dyn FnMut(Arrival)) {
        let threshold = self.window / if self.stack == Stack::Go { 4 } else { 2 };
        self.received += payload.len();
        assert!(
            self.received <= self.window,
            "the connection's window is overrun"
        );
        if self.received >= threshold {
            let bytes = std::mem::take(&mut self.received);
            self.open_window(0, bytes);
        }
        if self.stack == Stack::Go && !std::mem::replace(&mut self.awaits_pong, true) {
            self.frame(PING, 0, 0, b"bandwidt");
        }
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        stream.received += payload.len();
        while !payload.is_empty() {
            if stream.prefix.len() < 5 {
                stream.prefix.push(*payload.split_off_first().unwrap());
                stream.missing_bytes = number(&stream.prefix[1..]) as usize;
            } else {
                let count = stream.missing_bytes.min(payload.len());
                (payload, stream.missing_bytes) = (&payload[count..], stream.missing_bytes - count);
            }
            if stream.prefix.len() == 5 && stream.missing_bytes == 0 {
                stream.prefix.clear();
                arrive(Arrival::Message);
            }
        }
        if stream.received >= threshold && !stream.is_frozen {
            let bytes = std::mem::take(&mut stream.received);
            self.open_window(id, bytes);
        }
    }
}

fn number(bytes: &[u8]) -> u32 {
    bytes
        .iter()
        .fold(0, |sum, byte| sum << 8 | u32::from(*byte))
}
