//! Random requests in random encodings, through the inspector of frames and then the real codec.

use super::huffman;
use super::syntax::put_number;
use super::table::STATIC_NAMES;
use crate::frames::FrameInspector;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use std::collections::VecDeque;
use tokio::io::AsyncWriteExt;

type Field = (&'static str, Vec<u8>);

/// A client that makes every choice at random.
struct Encoder {
    rng: TestRng,
    table: VecDeque<Field>,
    capacity: usize,
    frames: Vec<u8>,
}

impl Encoder {
    fn below(&mut self, end: usize) -> usize {
        self.rng.next_u32() as usize % end
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// Returns the fields of a request, each with the value that the server has to get.
    fn request(&mut self) -> Vec<(Field, Option<Vec<u8>>)> {
        let kept = |name, value: &[u8]| ((name, value.to_vec()), Some(value.to_vec()));
        let dropped = |name, value: &[u8]| ((name, value.to_vec()), None);
        let is_grpc = self.below(4) > 0;
        let mut fields = vec![
            kept(":method", b"PUT"),
            kept(":scheme", b"ws"),
            kept(":path", b"/a/b"),
        ];
        let authority = if self.below(3) == 0 {
            kept(":authority", self.pick(&["a:1", "[::1]:2379"]).as_bytes())
        } else {
            let parts: [&[u8]; 6] = [b"", b"a:1,b:2", b"%2Frun", b"http://x", b"\xff\xfe", b"{ }"];
            (
                (
                    ":authority",
                    self.pick(&parts).repeat(self.pick(&[1, 1, 1, 40, 2500])),
                ),
                Some(b"-".to_vec()),
            )
        };
        fields.insert(self.below(4), authority);
        fields.push(if is_grpc {
            dropped("content-length", b"7")
        } else {
            kept("content-length", b"7")
        });
        fields.push(kept(
            "content-type",
            if is_grpc {
                b"application/grpc"
            } else {
                b"text/plain"
            },
        ));
        fields.push(if self.below(2) == 0 {
            kept("te", b"trailers")
        } else {
            dropped("te", b"gzip")
        });
        let hop_by_hop = self.pick(&[
            "keep-alive",
            "proxy-connection",
            "transfer-encoding",
            "upgrade",
        ]);
        fields.push(dropped(hop_by_hop, self.pick(&["", "yes"]).as_bytes()));
        for name in [
            "token",
            self.pick(&STATIC_NAMES[16..27]),
            self.pick(&STATIC_NAMES[31..56]),
        ] {
            fields.push(kept(
                name,
                &vec![self.pick(b"aZ~"); self.pick(&[0, 1, 1, 1, 200, 4100])],
            ));
        }
        fields
    }

    fn evict(&mut self) {
        let bytes = |(name, value): &Field| name.len() + value.len() + 32;
        while self.table.iter().map(bytes).sum::<usize>() > self.capacity {
            self.table.pop_back();
        }
    }

    fn put_text(&mut self, text: &[u8], out: &mut Vec<u8>) {
        let coded = huffman::encode(text);
        let (pattern, bytes) = self.pick(&[(0, text), (0x80, &coded)]);
        put_number(out, pattern, 7, bytes.len());
        if bytes.len() >= 127 && self.below(2) == 0 {
            // An integer may have leading zeros.
            *out.last_mut().unwrap() |= 0x80;
            out.extend([0x80, 0x80, 0x80, 0]);
        }
        out.extend(bytes);
    }

    fn put_field(&mut self, (name, value): &Field, out: &mut Vec<u8>) {
        let fixed = STATIC_NAMES.iter().map(|name| (*name, &[][..]));
        let entries = fixed.chain(self.table.iter().map(|(name, value)| (*name, &value[..])));
        let named = (1..).zip(entries).filter(|(_, entry)| entry.0 == *name);
        let choices = Vec::from_iter(
            named
                .map(|(index, entry)| (index, entry.1 == value))
                .chain([(0, false)]),
        );
        let (index, has_value) = self.pick(&choices);
        if has_value && self.below(4) > 0 {
            return put_number(out, 0x80, 7, index);
        }
        let (pattern, prefix_bits) = self.pick(&[(0x40, 6), (0x40, 6), (0, 4), (0x10, 4)]);
        put_number(out, pattern, prefix_bits, index);
        if index == 0 {
            self.put_text(name.as_bytes(), out);
        }
        self.put_text(value, out);
        if pattern == 0x40 {
            self.table.push_front((name, value.clone()));
            self.evict();
        }
    }

    fn send<'f>(&mut self, stream: u8, fields: impl Iterator<Item = &'f Field>) {
        let mut block = Vec::new();
        while self.below(8) == 0 {
            self.capacity = self.pick(&[0, 300, 4096, 4096]);
            self.evict();
            put_number(&mut block, 0x20, 5, self.capacity);
        }
        fields.for_each(|field| self.put_field(field, &mut block));
        let (mut kind, mut flags, mut rest) = (1, self.pick(&[0, 8, 0x20, 0x28]), &block[..]);
        while !rest.is_empty() {
            let length = self.pick(&[0, 1, 9, 16_000]).min(rest.len());
            let mut payload = rest.split_off(..length).unwrap().to_vec();
            if flags & 0x20 != 0 {
                payload = [&[0, 0, 0, 0, 7], &payload[..]].concat();
            }
            if flags & 8 != 0 {
                payload = [&[2], &payload[..], &[0, 0]].concat();
            }
            self.frames
                .extend(&(payload.len() as u32).to_be_bytes()[1..]);
            self.frames.extend([
                kind,
                flags | if rest.is_empty() { 4 } else { 0 },
                0,
                0,
                0,
                stream,
            ]);
            self.frames.extend(payload);
            (kind, flags) = (9, 0);
        }
    }
}

/// Passes bytes through an inspector, in pieces of this size.
fn inspected(bytes: &[u8], size: usize) -> Vec<u8> {
    let (mut inspector, mut held, mut out) = (FrameInspector::default(), Vec::new(), Vec::new());
    for piece in bytes.chunks(size) {
        held.extend_from_slice(piece);
        while let used @ 1.. =
            inspector.inspect(&held, &mut 5, |bytes| out.extend_from_slice(bytes))
        {
            held.drain(..used);
        }
    }
    assert!(held.is_empty() && !inspector.has_partial_frame());
    out
}

#[tokio::test]
async fn the_codec_accepts_every_request_and_gets_all_other_fields() {
    for seed in 0..100 {
        let mut client = Encoder {
            rng: TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]),
            table: VecDeque::new(),
            capacity: 4096,
            frames: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec(),
        };
        let requests = Vec::from_iter((0..40).map(|_| client.request()));
        for (stream, request) in (1..).step_by(2).zip(&requests) {
            client.send(stream, request.iter().map(|(field, _)| field));
        }
        let size = client.pick(&[1, 100, 100_000]);
        let (mut socket, server) = tokio::io::duplex(1 << 24);
        socket
            .write_all(&inspected(&client.frames, size))
            .await
            .unwrap();
        let mut codec = h2::server::handshake(server).await.unwrap();
        for sent in requests {
            let (request, _) = codec.accept().await.unwrap().unwrap();
            let uri = request.uri();
            for ((name, _), expected) in sent {
                let found = match name {
                    ":authority" => uri.authority().map(|it| it.as_str()),
                    ":method" => Some(request.method().as_str()),
                    ":path" => Some(uri.path()),
                    ":scheme" => uri.scheme_str(),
                    _ => request.headers().get(name).map(|it| it.to_str().unwrap()),
                };
                assert_eq!(
                    found.map(str::as_bytes),
                    expected.as_deref(),
                    "{name}, seed {seed}"
                );
            }
        }
    }
}
