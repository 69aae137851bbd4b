//! Decodes the frames of a client (RFC 9113, 6).
//!
//! Behind a proxy, the streams of a connection belong to different clients. So an error that concerns one stream resets
//! only that stream, and a frame for a stream that is not open is ignored, as in etcd.

use super::{Session, Stage, Stream};
use crate::fields::Fields;
use crate::frame::{
    self, CONNECTION, ErrorCode, FRAME_BYTES_MAX, Head, INITIAL_WINDOW_BYTES, NUMBER_MAX, PREFACE,
    StreamId, take_frame,
};

/// The length of a stream's priority, which the server ignores.
const PRIORITY_BYTES: usize = 5;

/// What a frame means for the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event<'b> {
    /// A stream has begun. Its fields are well-formed.
    Headers {
        /// Their stream.
        stream: StreamId,
        /// Whether the client sends nothing more on it.
        ends: bool,
    },
    /// A part of a body has arrived. Trailers have no effect, and count as an empty last part.
    Data {
        /// Its stream.
        stream: StreamId,
        /// The bytes, without padding.
        payload: &'b [u8],
        /// Whether the client sends nothing more on the stream.
        ends: bool,
    },
    /// A stream was reset, by the client or for its error. It may have been closed already.
    Reset(StreamId),
    /// The server may send more on this stream.
    WindowOpened(StreamId),
    /// The server may send more on every stream.
    WindowsOpened,
    /// The client asks for [`Session::send_pong`].
    Ping([u8; 8]),
    /// The client has answered a ping.
    Pong([u8; 8]),
    /// Nothing is left to do.
    Handled,
}

/// The event of a frame, or the error with which it ends the connection.
type Decoded<'b> = Result<Event<'b>, ErrorCode>;

impl Session {
    /// Returns how many more bytes, at least, [`Session::receive`] needs after these. The next call of either method
    /// must be for the same beginning.
    pub fn missing_bytes(&mut self, bytes: &[u8]) -> usize {
        let length = self.measure(bytes);
        length.map_or(0, |length| length.saturating_sub(bytes.len()))
    }

    fn measure(&mut self, bytes: &[u8]) -> Result<usize, ErrorCode> {
        match self.stage {
            Stage::AwaitsPreface => Ok(PREFACE.len()),
            _ => self.framing.measure(bytes),
        }
    }

    /// Decodes the frame or header block with which `bytes` begin, and removes it from them. Returns `None` if it is
    /// incomplete, or the session has ended. The fields of [`Event::Headers`] replace those in `fields`.
    pub fn receive<'b>(&mut self, bytes: &mut &'b [u8], fields: &mut Fields) -> Option<Event<'b>> {
        if self.has_ended() {
            return None;
        }
        let decoded = match self.measure(bytes) {
            Ok(length) => self.decode(bytes.split_off(..length)?, fields),
            Err(code) => Err(code),
        };
        decoded.map_err(|code| self.fail(code)).ok()
    }

    fn decode<'b>(&mut self, mut frames: &'b [u8], fields: &mut Fields) -> Decoded<'b> {
        self.framing.advance();
        fields.begin(self.settings.list_bytes_max as usize);
        if self.stage == Stage::AwaitsPreface {
            self.stage = Stage::AwaitsSettings;
            return (frames == PREFACE)
                .then_some(Event::Handled)
                .ok_or(ErrorCode::Protocol);
        }
        let (head, payload) = take_frame(&mut frames).expect("it was measured");
        if self.stage == Stage::AwaitsSettings {
            if head.kind != frame::SETTINGS {
                return Err(ErrorCode::Protocol);
            }
            self.stage = Stage::Open;
        }
        match (head.kind, head.stream) {
            (frame::SETTINGS, CONNECTION) => self.receive_settings(head, payload),
            (frame::PING, CONNECTION) if head.has(frame::ACK) => Ok(Event::Pong(exactly(payload)?)),
            (frame::PING, CONNECTION) => Ok(Event::Ping(exactly(payload)?)),
            // The client closes the connection itself when its streams have ended.
            (frame::GOAWAY, CONNECTION) => Ok(Event::Handled),
            (frame::WINDOW_UPDATE, stream) => self.receive_window_update(stream, payload),
            (frame::DATA | frame::HEADERS | frame::PRIORITY | frame::RST_STREAM, CONNECTION)
            | (frame::SETTINGS | frame::PING | frame::GOAWAY, _)
            | (frame::PUSH_PROMISE | frame::CONTINUATION, _) => Err(ErrorCode::Protocol),
            (frame::DATA, _) => self.receive_data(head, payload),
            (frame::HEADERS, _) => {
                self.decode_block(head, payload, frames, fields)?;
                self.receive_headers(head, fields)
            }
            (frame::PRIORITY, stream) if payload.len() != PRIORITY_BYTES => {
                self.fail_stream(stream, ErrorCode::FrameSize)
            }
            (frame::RST_STREAM, stream) => {
                exactly::<4>(payload)?;
                self.streams.remove(&stream);
                Ok(Event::Reset(stream))
            }
            _ => Ok(Event::Handled),
        }
    }

    fn fail_stream(&mut self, stream: StreamId, code: ErrorCode) -> Decoded<'static> {
        self.reset(stream, code);
        Ok(Event::Reset(stream))
    }

    /// Decodes the block that begins with this frame. It may change the table of HPACK, even if its stream has ended.
    fn decode_block(
        &mut self,
        first: Head,
        payload: &[u8],
        mut continuations: &[u8],
        fields: &mut Fields,
    ) -> Result<(), ErrorCode> {
        let mut part = first.unpad(payload)?;
        if first.has(frame::HAS_PRIORITY) {
            part = part.get(PRIORITY_BYTES..).ok_or(ErrorCode::FrameSize)?;
        }
        while let Some((head, next)) = take_frame(&mut continuations) {
            if head.stream != first.stream {
                return Err(ErrorCode::Protocol);
            }
            self.decoder.decode(part, false, fields)?;
            part = next;
        }
        self.decoder.decode(part, true, fields)
    }

    fn receive_headers(&mut self, head: Head, fields: &Fields) -> Decoded<'static> {
        let (stream, ends) = (head.stream, head.has(frame::END_STREAM));
        if stream.0.is_multiple_of(2) {
            return Err(ErrorCode::Protocol);
        }
        if stream <= self.last_stream || self.stage == Stage::ShutDown {
            if !ends || !fields.is_well_formed(false) {
                return self.fail_stream(stream, ErrorCode::Protocol);
            }
            let flags = frame::END_STREAM;
            return self.receive_data(Head { flags, ..head }, &[]);
        }
        let opened = Stream {
            send_credit: 0,
            receive_window: INITIAL_WINDOW_BYTES as i64,
            has_request_ended: ends,
        };
        self.last_stream = stream;
        self.streams.insert(stream, opened);
        if self.streams.len() > self.settings.streams_max as usize {
            return self.fail_stream(stream, ErrorCode::RefusedStream);
        }
        if !fields.is_well_formed(true) {
            return self.fail_stream(stream, ErrorCode::Protocol);
        }
        Ok(Event::Headers { stream, ends })
    }

    fn receive_data<'b>(&mut self, head: Head, padded: &'b [u8]) -> Decoded<'b> {
        let (stream, payload) = (head.stream, head.unpad(padded)?);
        // As in etcd, a client may overrun the connection's window. The caller's budgets bound what it keeps.
        self.receive_window = (self.receive_window - padded.len() as i64).max(0);
        let Some(open) = self.streams.get_mut(&stream) else {
            return Ok(Event::Handled);
        };
        let ends = head.has(frame::END_STREAM);
        open.receive_window -= padded.len() as i64;
        if std::mem::replace(&mut open.has_request_ended, ends) {
            self.fail_stream(stream, ErrorCode::StreamClosed)
        } else if open.receive_window < 0 {
            self.fail_stream(stream, ErrorCode::FlowControl)
        } else {
            Ok(Event::Data {
                stream,
                payload,
                ends,
            })
        }
    }

    fn receive_window_update(&mut self, stream: StreamId, payload: &[u8]) -> Decoded<'static> {
        let increment = i64::from(u32::from_be_bytes(exactly(payload)?) & NUMBER_MAX);
        let check = |window: i64| match increment {
            0 => Err(ErrorCode::Protocol),
            _ if window > i64::from(NUMBER_MAX) => Err(ErrorCode::FlowControl),
            _ => Ok(()),
        };
        if stream == CONNECTION {
            self.send_window += increment;
            return check(self.send_window).map(|()| Event::Handled);
        }
        let Some(open) = self.streams.get_mut(&stream) else {
            return Ok(Event::Handled);
        };
        open.send_credit += increment;
        match check(self.initial_send_window + open.send_credit) {
            Ok(()) => Ok(Event::WindowOpened(stream)),
            Err(code) => self.fail_stream(stream, code),
        }
    }

    fn receive_settings(&mut self, head: Head, payload: &[u8]) -> Decoded<'static> {
        if head.has(frame::ACK) {
            return exactly::<0>(payload).map(|_| Event::Handled);
        }
        let (settings, []) = payload.as_chunks::<6>() else {
            return Err(ErrorCode::FrameSize);
        };
        let window_before = self.initial_send_window;
        for &[high, low, value @ ..] in settings {
            match (u16::from_be_bytes([high, low]), u32::from_be_bytes(value)) {
                (frame::HEADER_TABLE_SIZE, bytes) => self.encoder.limit_table(bytes),
                (frame::INITIAL_WINDOW_SIZE, bytes @ ..=NUMBER_MAX) => {
                    self.initial_send_window = bytes.into();
                }
                (frame::INITIAL_WINDOW_SIZE, _) => return Err(ErrorCode::FlowControl),
                (frame::ENABLE_PUSH, 2..) => return Err(ErrorCode::Protocol),
                (frame::MAX_FRAME_SIZE, bytes)
                    if !(FRAME_BYTES_MAX..1 << 24).contains(&(bytes as usize)) =>
                {
                    return Err(ErrorCode::Protocol);
                }
                _ => {}
            }
        }
        self.write(frame::SETTINGS, frame::ACK, CONNECTION, &[]);
        Ok(if self.initial_send_window > window_before {
            Event::WindowsOpened
        } else {
            Event::Handled
        })
    }
}

/// Returns the payload of a frame that must have this length.
fn exactly<const N: usize>(payload: &[u8]) -> Result<[u8; N], ErrorCode> {
    payload.try_into().map_err(|_| ErrorCode::FrameSize)
}
