//! Writes over gRPC without the HTTP/2 library, whose time per call would limit a sustained load on
//! a small machine.
//!
//! The headers of responses are not decoded: a call has failed if it ends without a message.

use std::collections::BTreeMap;

use super::stream::{Codec, OnResponse};
use crate::grpc::Request;
use crate::grpc::response::Expected;
use crate::options::Options;
use crate::record::Failure;
use crate::workload::Op;
use quoin_bench_kit::grpc_messages::framed;
use quoin_bench_kit::misbehaving::frames::{
    ACK, DATA, END_HEADERS, END_STREAM, HEADERS, INITIAL_WINDOW_SIZE, PING, RST_STREAM, SETTINGS,
    WINDOW_UPDATE, frame, greeting, kept_header,
};
use quoin_etcd::Method;
use quoin_etcd::message::PREFIX_BYTES;

const GOAWAY: u8 = 7;
/// The window with which HTTP/2 begins a connection, and each stream unless a setting changes that.
const FIRST_WINDOW: i64 = 65_535;
/// The bytes by which the window for responses is enlarged at a time.
const WINDOW_STEP: u32 = 1 << 20;

/// The state of one connection.
#[derive(Debug, Default)]
pub struct GrpcCodec {
    /// The calls in flight, by their streams.
    calls: BTreeMap<u32, Call>,
    opened: u32,
    /// The method of the headers that are the newest in the server's dynamic table.
    method: Option<Method>,
    /// The messages that wait for a window, by their streams. They are apart from `calls`, because each read tries
    /// all of them again.
    uploads: BTreeMap<u32, Upload>,
    /// The frames that may be sent.
    pending: Vec<u8>,
    /// What the server has added to the connection's window, less what was sent.
    connection_credit: i64,
    /// The initial window of streams, once the server has set it.
    initial_window: Option<i64>,
    /// The bytes of responses that were not yet added to their window again.
    received: u32,
}

#[derive(Debug)]
struct Call {
    id: u32,
    expected: Expected,
    response: Vec<u8>,
}

/// What is left to send of a message.
#[derive(Debug)]
struct Upload {
    rest: Vec<u8>,
    /// What the server has added to the stream's window, less what was sent.
    stream_credit: i64,
}

impl GrpcCodec {
    /// Whether the codec can send the writes of a load: without TLS or a user, and in one frame each.
    pub fn supports(options: &Options) -> bool {
        options.dialer.is_plain() && 3 * options.key_size + options.value_size < 16_000
    }

    /// Returns the headers of a call, compressed as gRPC's libraries do it.
    fn headers(&mut self, method: Method) -> Vec<u8> {
        // ":method: POST" and ":scheme: http" are in the static table; the dynamic one begins at 62.
        if self.method.replace(method) == Some(method) {
            return [3, 6, 65, 64, 63, 62].map(|index| 0x80 | index).into();
        }
        [
            vec![0x83, 0x86],
            kept_header(b":path", method.path().as_bytes()),
            kept_header(b":authority", b"quoin"),
            kept_header(b"content-type", b"application/grpc"),
            kept_header(b"te", b"trailers"),
        ]
        .concat()
    }

    /// Sends as much of a message as the windows allow, and keeps the rest.
    fn send(&mut self, stream: u32, mut upload: Upload) {
        let of_stream = self.initial_window.unwrap_or(FIRST_WINDOW) + upload.stream_credit;
        let count = (upload.rest.len() as i64)
            .min(of_stream)
            .min(FIRST_WINDOW + self.connection_credit);
        if count > 0 {
            let (part, rest) = upload.rest.split_at(count as usize);
            let flags = if rest.is_empty() { END_STREAM } else { 0 };
            self.pending.extend(frame(DATA, flags, stream, part));
            upload.rest.drain(..count as usize);
            upload.stream_credit -= count;
            self.connection_credit -= count;
        }
        if !upload.rest.is_empty() {
            self.uploads.insert(stream, upload);
        }
    }

    fn receive_settings(&mut self, payload: &[u8]) {
        for setting in payload.as_chunks::<6>().0 {
            if integer(&setting[..2]) == u32::from(INITIAL_WINDOW_SIZE) {
                self.initial_window = Some(integer(&setting[2..]).into());
            }
        }
        self.pending.extend(frame(SETTINGS, ACK, 0, &[]));
    }

    fn receive_window_update(&mut self, stream: u32, bytes: u32) {
        if stream == 0 {
            self.connection_credit += i64::from(bytes);
        } else if let Some(upload) = self.uploads.get_mut(&stream) {
            upload.stream_credit += i64::from(bytes);
        }
    }

    fn receive_data(&mut self, stream: u32, data: &[u8]) {
        if let Some(call) = self.calls.get_mut(&stream) {
            call.response.extend_from_slice(data);
        }
        self.received += data.len() as u32;
        if self.received >= WINDOW_STEP {
            self.received -= WINDOW_STEP;
            self.pending.extend(window_update());
        }
    }
}

fn integer(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |sum, it| sum << 8 | u32::from(*it))
}

fn window_update() -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, 0, &WINDOW_STEP.to_be_bytes())
}

impl Codec for GrpcCodec {
    const NAME: &'static str = "etcd";

    fn handshake_bytes(&self) -> Vec<u8> {
        [greeting(&[]), window_update()].concat()
    }

    fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    fn send_pending(&mut self, out: &mut Vec<u8>) -> Result<(), String> {
        out.append(&mut self.pending);
        Ok(())
    }

    fn encode(&mut self, id: u32, op: &Op<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        let request = Request::of(op);
        let stream = 2 * self.opened + 1;
        self.opened += 1;
        let call = Call {
            id,
            expected: Expected::of(op),
            response: Vec::new(),
        };
        self.calls.insert(stream, call);
        let headers = self.headers(request.method);
        self.pending
            .extend(frame(HEADERS, END_HEADERS, stream, &headers));
        let rest = framed(&request.message);
        self.send(
            stream,
            Upload {
                rest,
                stream_credit: 0,
            },
        );
        self.send_pending(out)
    }

    fn decode(&mut self, input: &[u8], done: OnResponse<'_>) -> Result<usize, String> {
        let mut rest = input;
        while let Some((head, after)) = rest.split_first_chunk::<9>()
            && let Some((payload, after)) = after.split_at_checked(integer(&head[..3]) as usize)
        {
            rest = after;
            let kind = head[3];
            let flags = head[4];
            let stream = integer(&head[5..]);
            match kind {
                DATA => self.receive_data(stream, payload),
                SETTINGS if flags & ACK == 0 => self.receive_settings(payload),
                PING if flags & ACK == 0 => self.pending.extend(frame(kind, ACK, 0, payload)),
                WINDOW_UPDATE => self.receive_window_update(stream, integer(payload)),
                GOAWAY => return Err("closed by the server".into()),
                _ => {}
            }
            let has_ended = kind == RST_STREAM || kind == HEADERS && flags & END_STREAM != 0;
            if has_ended && let Some(call) = self.calls.remove(&stream) {
                self.uploads.remove(&stream);
                done(call.id, call.finish());
            }
        }
        for (stream, upload) in std::mem::take(&mut self.uploads) {
            self.send(stream, upload);
        }
        Ok(input.len() - rest.len())
    }
}

impl Call {
    fn finish(self) -> Result<(), Failure> {
        let message = self.response.get(PREFIX_BYTES..);
        self.expected
            .complete(message.ok_or("the server refused the call")?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_bench_kit::misbehaving::frames::settings_frame;

    #[test]
    fn a_message_waits_while_the_window_of_its_stream_is_low() {
        let (mut codec, mut out) = (GrpcCodec::default(), Vec::new());
        let receive = |codec: &mut GrpcCodec, input: Vec<u8>| {
            assert_eq!(codec.decode(&input, &mut |_, _| {}), Ok(input.len()));
            std::mem::take(&mut codec.pending)
        };
        receive(&mut codec, settings_frame(&[(INITIAL_WINDOW_SIZE, 128)]));
        let put = Op::Put {
            key: b"k",
            value: &[7; 1_000],
            lease: 0,
        };
        let message = framed(&Request::of(&put).message);
        codec.encode(0, &put, &mut out).unwrap();
        assert!(out.ends_with(&frame(DATA, 0, 1, &message[..128])));
        let update = frame(WINDOW_UPDATE, 0, 1, &2_000_u32.to_be_bytes());
        let rest = frame(DATA, END_STREAM, 1, &message[128..]);
        assert_eq!(receive(&mut codec, update), rest);
    }

    #[test]
    fn calls_wait_for_the_window_and_fail_without_a_message() {
        let (mut codec, mut out) = (GrpcCodec::default(), Vec::new());
        let put = Op::Put {
            key: b"k",
            value: &[0; 15_000],
            lease: 0,
        };
        (0..5).for_each(|id| codec.encode(id, &put, &mut out).unwrap());
        assert_eq!(out.len() / 15_000, 4);
        let end = |stream| frame(HEADERS, END_HEADERS | END_STREAM, stream, &[]);
        let input = [
            frame(DATA, 0, 3, &framed(&[])),
            end(3),
            end(1),
            window_update(),
        ]
        .concat();
        let mut seen = Vec::new();
        let used = codec.decode(&input, &mut |id, outcome| seen.push((id, outcome.is_ok())));
        assert_eq!((used, seen), (Ok(input.len()), vec![(1, true), (0, false)]));
        assert!(codec.has_pending());
    }
}
