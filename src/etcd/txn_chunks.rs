//! Sends the response to a read-only transaction in chunks. A chunk may end within a range, but not within a pair.

use super::message;
use super::pb::{begin_message, bytes_field_len, put_bool, put_i64, put_message};
use super::range_chunks::{pair_bytes, put_pair};
use super::response::{put_header, put_summary};
use quoin_protocol::api::{Header, OwnedKeyValue, RangeResponse};
use std::collections::VecDeque;

/// The pairs whose lengths one step adds up.
const MEASURED_PAIRS: usize = 16_384;

/// The rest of a range's response.
#[derive(Debug)]
struct Range {
    /// The encoded fields before the pairs; empty once they are written.
    head: Vec<u8>,
    pairs: std::vec::IntoIter<OwnedKeyValue>,
    /// The encoded fields after the pairs.
    tail: Vec<u8>,
    measured_pairs: usize,
    /// The length of the head, the tail and the measured pairs.
    length: usize,
}

impl Range {
    fn new(response: RangeResponse, revision: i64) -> Range {
        let mut head = Vec::new();
        put_message(&mut head, 1, |out| put_i64(out, 3, revision));
        let mut tail = Vec::new();
        put_summary(&mut tail, response.more, response.count);
        Range {
            length: head.len() + tail.len(),
            head,
            pairs: response.kvs.into_iter(),
            tail,
            measured_pairs: 0,
        }
    }

    /// Measures up to `left` more pairs; returns whether the length is known.
    fn measure(&mut self, left: &mut usize) -> bool {
        for pair in self.pairs.as_slice()[self.measured_pairs..]
            .iter()
            .take(*left)
        {
            self.length += pair_bytes(&pair.borrow(), pair.value.len()) as usize;
            self.measured_pairs += 1;
            *left -= 1;
        }
        self.measured_pairs == self.pairs.len()
    }

    /// Writes until `out` has `end` bytes; returns whether the range is complete.
    fn write(&mut self, out: &mut Vec<u8>, end: usize) -> bool {
        if !self.head.is_empty() {
            begin_message(out, 3, bytes_field_len(self.length));
            begin_message(out, 1, self.length);
            out.append(&mut self.head);
        }
        while out.len() < end
            && let Some(pair) = self.pairs.next()
        {
            put_pair(out, &pair.borrow());
        }
        let is_complete = self.pairs.len() == 0;
        if is_complete {
            out.append(&mut self.tail);
        }
        is_complete
    }
}

/// A response that is being sent. Each pair is freed when it has been written.
#[derive(Debug)]
pub struct TxnChunks {
    /// The encoded fields before the ranges; empty once they are written.
    head: Vec<u8>,
    ranges: VecDeque<Range>,
}

impl TxnChunks {
    /// Begins a response, which must be shorter than 2 GiB.
    pub fn new(header: &Header, succeeded: bool, ranges: Vec<RangeResponse>) -> TxnChunks {
        let mut head = Vec::new();
        put_message(&mut head, 1, |out| put_header(out, header));
        put_bool(&mut head, 2, succeeded);
        let ranges = ranges
            .into_iter()
            .map(|range| Range::new(range, header.revision));
        TxnChunks {
            head,
            ranges: ranges.collect(),
        }
    }

    /// Appends a chunk of about `bytes`, or nothing while the length of the message is being computed. Returns
    /// whether the response is complete.
    pub fn step(&mut self, out: &mut Vec<u8>, bytes: usize) -> bool {
        let end = out.len() + bytes;
        if !self.head.is_empty() {
            let mut left = MEASURED_PAIRS;
            if !self.ranges.iter_mut().all(|range| range.measure(&mut left)) {
                return false;
            }
            self.begin_message(out);
        }
        while let Some(range) = self.ranges.front_mut()
            && range.write(out, end)
        {
            self.ranges.pop_front();
        }
        self.ranges.is_empty()
    }

    fn begin_message(&mut self, out: &mut Vec<u8>) {
        // Each range is wrapped in a `ResponseOp`.
        let ops = self
            .ranges
            .iter()
            .map(|range| bytes_field_len(bytes_field_len(range.length)));
        let length = u32::try_from(self.head.len() + ops.sum::<usize>());
        let start = message::begin(out);
        out[start + 1..].copy_from_slice(&length.expect("responses are limited").to_be_bytes());
        out.append(&mut self.head);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{JsonStreamWriter, put_json, schema::GATEWAY_CALLS};
    use quoin_protocol::api::{Response, TxnResponse};

    #[test]
    fn the_chunks_are_the_whole_response_also_as_json() {
        let header = Header {
            revision: 7,
            ..Header::default()
        };
        let pair = OwnedKeyValue {
            key: b"k".to_vec(),
            value: vec![b'v'; 40],
            ..OwnedKeyValue::default()
        };
        let ranges = [3, 0, MEASURED_PAIRS, 1].map(|pairs| RangeResponse {
            kvs: vec![pair.clone(); pairs],
            more: pairs == 3,
            count: pairs as i64,
        });
        let response = Response::Txn(TxnResponse::new(
            true,
            ranges.clone().map(Response::Range).to_vec(),
        ));
        let (_, _, _, fields) = GATEWAY_CALLS
            .iter()
            .find(|call| call.0 == "/kv/txn")
            .unwrap();
        let (mut whole, mut whole_text) = (Vec::new(), String::new());
        crate::encode_response(&header, &response, &mut whole);
        put_json(&mut whole_text, fields, &whole[message::PREFIX_BYTES..]).unwrap();

        for chunk_bytes in [1, 100, 1 << 30] {
            let mut chunks = TxnChunks::new(&header, true, ranges.to_vec());
            let mut json = JsonStreamWriter::new(fields);
            let (mut out, mut text, mut is_complete) = (Vec::new(), String::new(), false);
            while !is_complete {
                let start = out.len().max(message::PREFIX_BYTES);
                is_complete = chunks.step(&mut out, chunk_bytes);
                assert!(out.len() < start + chunk_bytes + 100);
                json.put(&mut text, out.get(start..).unwrap_or_default())
                    .unwrap();
            }
            json.end(&mut text);
            assert!(
                out == whole && text == whole_text,
                "chunks of {chunk_bytes}"
            );
        }
    }
}
