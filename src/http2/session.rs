//! One connection: bytes in and events out, and each frame that the caller asks for as bytes.

use crate::codec::{Codec, Frame};
use crate::fields::Fields;
use crate::frame::{self, ErrorCode, FRAME_BYTES_MAX, StreamId};
use crate::framing::Framing;

const MAX_CONCURRENT_STREAMS: u16 = 3;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_HEADER_LIST_SIZE: u16 = 6;

/// What a server announces to its client. Each window must be below 2 GiB.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The most streams at a time. A client that exceeds this, although it has acknowledged it, loses its connection.
    pub streams_max: u32,
    /// What the client may send on a stream before [`Session::open_window`].
    pub initial_window: u32,
    /// What it may send on all streams before the server has decoded it. This window opens by itself.
    pub connection_window: u32,
    /// The largest list of fields; see [`Fields::is_too_large`].
    pub list_bytes_max: u32,
}

/// What a frame means for the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event<'b> {
    /// The fields of a new stream, or the trailers of an open one, have arrived.
    Headers {
        /// Their stream.
        stream: StreamId,
        /// Whether the client sends nothing more on it.
        ends: bool,
    },
    /// A part of a body has arrived.
    Data {
        /// Its stream.
        stream: StreamId,
        /// The bytes, without padding.
        payload: &'b [u8],
        /// Whether the client sends nothing more on the stream.
        ends: bool,
    },
    /// The client has reset a stream, which may have been closed already.
    Reset(StreamId),
    /// The server may send more on this stream.
    WindowOpened(StreamId),
    /// The client has changed its settings, and perhaps the windows of all streams.
    SettingsChanged,
    /// The client asks for [`Session::send_pong`].
    Ping([u8; 8]),
    /// The client has answered a ping.
    Pong([u8; 8]),
    /// Nothing is left to do, unless the session has ended.
    Handled,
}

/// The flow-control window that keeps the server from sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClosedWindow {
    /// That of the stream.
    Stream,
    /// That of the connection.
    Connection,
}

/// The server's side of a connection. Frames for a stream that has ended are dropped.
#[derive(Debug)]
pub struct Session {
    codec: Codec,
    framing: Framing,
    output: Vec<u8>,
    list_bytes_max: usize,
    /// The initial window that was sent last.
    initial_window: u32,
    unacknowledged_settings: usize,
    has_failed: bool,
}

impl Session {
    /// Creates a session, whose output begins with these settings. `seed` must be unknown to the client.
    pub fn new(settings: &Settings, seed: u32) -> Session {
        let mut session = Session {
            codec: Codec::new(seed),
            framing: Framing::default(),
            output: Vec::new(),
            list_bytes_max: settings.list_bytes_max as usize,
            initial_window: settings.initial_window,
            unacknowledged_settings: 1,
            has_failed: false,
        };
        session.codec.submit_settings([
            (MAX_CONCURRENT_STREAMS, settings.streams_max),
            (INITIAL_WINDOW_SIZE, settings.initial_window),
            (MAX_HEADER_LIST_SIZE, settings.list_bytes_max),
        ]);
        let window = settings.connection_window.try_into();
        session
            .codec
            .submit_connection_window(window.expect("a valid window"));
        session.encode(&[]);
        session
    }

    /// Returns the encoded frames. The caller removes those that it has sent, and may replace an empty buffer.
    pub fn output_mut(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }

    /// Returns the encoded frames.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// Returns whether nothing follows the output: either side has made an error, or has closed the connection and no
    /// stream is left.
    pub fn has_ended(&self) -> bool {
        self.has_failed || !self.codec.wants_input()
    }

    fn encode(&mut self, payload: &[u8]) {
        // nghttp2 must not be used for input or output after a failure.
        self.has_failed = self.has_failed || self.codec.encode(payload, &mut self.output).is_err();
    }

    // ---- receiving

    /// Returns how many more bytes, at least, [`Session::receive`] needs after these. The next call of either method
    /// must be for the same beginning.
    pub fn missing_bytes(&mut self, bytes: &[u8]) -> usize {
        let length = self.framing.measure(bytes);
        length.map_or(0, |length| length.saturating_sub(bytes.len()))
    }

    /// Decodes the frame or header block with which `bytes` begin, and removes it from them. Returns `None` if it is
    /// incomplete, or the session has ended. The fields of [`Event::Headers`] replace those in `fields`.
    pub fn receive<'b>(&mut self, bytes: &mut &'b [u8], fields: &mut Fields) -> Option<Event<'b>> {
        if self.has_ended() {
            return None;
        }
        let input = match self.framing.measure(bytes) {
            Ok(length) => bytes.split_off(..length)?,
            Err(code) => {
                self.terminate(code);
                return None;
            }
        };
        self.framing.advance();
        fields.begin(self.list_bytes_max);
        let decoded = self.codec.decode(input, fields);
        self.has_failed = decoded.is_err();
        let event = decoded
            .ok()?
            .map_or(Event::Handled, |frame| self.event_of(frame, input));
        self.encode(&[]);
        Some(event)
    }

    fn event_of<'b>(&mut self, frame: Frame, input: &'b [u8]) -> Event<'b> {
        let stream = frame.stream;
        let ends = frame.flags & frame::END_STREAM != 0;
        let is_ack = frame.flags & frame::ACK != 0;
        match frame.kind {
            frame::HEADERS => Event::Headers { stream, ends },
            frame::DATA => {
                // A closed connection window would stop all streams, so only those of the streams hold a client back.
                self.codec.consume_connection(frame.payload.len());
                let payload = &input[frame.payload];
                Event::Data {
                    stream,
                    payload,
                    ends,
                }
            }
            frame::RST_STREAM => Event::Reset(stream),
            frame::WINDOW_UPDATE if stream.0 != 0 => Event::WindowOpened(stream),
            frame::SETTINGS if is_ack => {
                self.unacknowledged_settings -= 1;
                Event::Handled
            }
            frame::SETTINGS => Event::SettingsChanged,
            frame::PING => {
                let payload = *input.last_chunk().expect("nghttp2 has checked its length");
                if is_ack {
                    Event::Pong(payload)
                } else {
                    Event::Ping(payload)
                }
            }
            _ => Event::Handled,
        }
    }

    /// Lets the client send `bytes` more on a stream, unless it still may send over half as much.
    pub fn open_window(&mut self, stream: StreamId, bytes: u32) {
        let Some(credit) = self.codec.receive_credit(stream) else {
            return;
        };
        // The client gets this update after the last settings. A lower initial window can make the sum negative.
        let window = i64::from(self.initial_window) + credit;
        if window <= i64::from(bytes / 2) {
            let increment = i32::try_from(i64::from(bytes) - window);
            self.codec
                .submit_window_update(stream, increment.unwrap_or(i32::MAX));
            self.encode(&[]);
        }
    }

    /// Returns the initial window of streams that was sent last.
    pub fn initial_window(&self) -> u32 {
        self.initial_window
    }

    /// Changes the initial window, and with it the windows of all open streams.
    pub fn set_initial_window(&mut self, bytes: u32) {
        self.initial_window = bytes;
        self.unacknowledged_settings += 1;
        self.codec.submit_settings([(INITIAL_WINDOW_SIZE, bytes)]);
        self.encode(&[]);
    }

    /// Returns whether the client has acknowledged all settings. Each takes memory until then.
    pub fn has_acknowledged_settings(&self) -> bool {
        self.unacknowledged_settings == 0
    }

    // ---- sending

    /// Sends the head or the trailers of a response. Together, the fields must have less than 60 KiB.
    pub fn send_headers(&mut self, stream: StreamId, fields: &[(&[u8], &[u8])], ends: bool) {
        self.codec.submit_headers(stream, fields, ends);
        self.encode(&[]);
    }

    /// Returns whether the session goes on, and its window lets the server send a part of any body.
    pub fn can_send_data(&self) -> bool {
        self.codec.connection_send_window() > 0 && !self.has_ended()
    }

    /// Sends one frame with as many of `bytes` as it and the windows allow, and returns their number. If that is all
    /// and `ends` is set, the response is complete. Even an empty frame needs open windows.
    pub fn send_data(
        &mut self,
        stream: StreamId,
        bytes: &[u8],
        ends: bool,
    ) -> Result<usize, ClosedWindow> {
        let window = match (
            self.codec.send_window(stream),
            self.codec.connection_send_window(),
        ) {
            (None, _) => return Ok(bytes.len()),
            (Some(0), _) => return Err(ClosedWindow::Stream),
            (_, 0) => return Err(ClosedWindow::Connection),
            (Some(of_stream), of_connection) => of_stream.min(of_connection),
        };
        let count = bytes.len().min(window).min(FRAME_BYTES_MAX);
        self.codec.submit_data(stream, ends && count == bytes.len());
        self.encode(&bytes[..count]);
        Ok(count)
    }

    /// Closes a stream, if it is open. Its later frames are ignored.
    pub fn reset(&mut self, stream: StreamId, code: ErrorCode) {
        if self.codec.send_window(stream).is_some() {
            self.codec.submit_reset(stream, code);
            self.encode(&[]);
        }
    }

    /// Answers [`Event::Ping`].
    pub fn send_pong(&mut self, payload: [u8; 8]) {
        self.codec.submit_ping(frame::ACK, payload);
        self.encode(&[]);
    }

    /// Asks the client to open no further streams. After [`Event::Pong`] with this payload, none is on its way.
    pub fn announce_shutdown(&mut self, payload: [u8; 8]) {
        self.codec.submit_shutdown_notice();
        // nghttp2 would let the ping overtake.
        self.encode(&[]);
        self.codec.submit_ping(0, payload);
        self.encode(&[]);
    }

    /// Accepts no further streams. The session ends with the last open one.
    pub fn shut_down(&mut self) {
        self.codec.submit_goaway();
        self.encode(&[]);
    }

    /// Ends the session with all its streams.
    pub fn terminate(&mut self, code: ErrorCode) {
        self.codec.submit_termination(code);
        self.encode(&[]);
    }
}
