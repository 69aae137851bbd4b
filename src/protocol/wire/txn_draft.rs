//! Encodes the reply to a read-only transaction in steps of bounded length.

use super::kind::Kind;
use super::kv_reply::{KvFields, write_txn_result};
use super::layout::{FRAME_HEADER_BYTES, KV, RANGE_RESULT};
use super::writer::StructWriter;
use super::{Unencodable, frame};
use crate::api::{Header, RangeResponse};

/// An unfinished reply, kept apart from the output to which it will be added. Each pair is freed when it has been
/// copied.
#[derive(Debug)]
pub struct TxnDraft {
    frame: Vec<u8>,
    body_crc: crc32fast::Hasher,
    succeeded: bool,
    ranges: Vec<RangeResponse>,
    /// The kind and the end of each range that is complete.
    bodies: Vec<(Kind, usize)>,
    /// The pairs of the next range whose bytes are written, and how many of their structs follow those.
    copied: Vec<KvFields>,
    structs: usize,
}

impl TxnDraft {
    /// Begins a reply of at most about `capacity` bytes.
    pub fn new(succeeded: bool, ranges: Vec<RangeResponse>, capacity: usize) -> TxnDraft {
        let mut frame = Vec::with_capacity(capacity);
        frame::begin(&mut frame);
        let pairs_max = ranges.iter().map(|range| range.kvs.len()).max();
        TxnDraft {
            frame,
            body_crc: crc32fast::Hasher::new(),
            succeeded,
            ranges,
            bodies: Vec::new(),
            copied: Vec::with_capacity(pairs_max.unwrap_or(0)),
            structs: 0,
        }
    }

    /// Writes about `bytes` more; returns whether [`TxnDraft::finish`] can follow.
    pub fn step(&mut self, bytes: usize) -> bool {
        let out = &mut self.frame;
        let start = out.len();
        while out.len() < start + bytes
            && let Some(range) = self.ranges.get_mut(self.bodies.len())
        {
            if let Some(pair) = range.kvs.get_mut(self.copied.len()).map(std::mem::take) {
                self.copied.push(KvFields::new(&pair.borrow(), out.len()));
                out.extend_from_slice(&pair.key);
                out.extend_from_slice(&pair.value);
            } else if let Some(fields) = self.copied.get(self.structs) {
                fields.write(0, StructWriter::<KV>::append_to(out)).done();
                self.structs += 1;
            } else {
                let pairs = std::mem::take(&mut self.structs);
                let pairs_at = out.len() - pairs * KV;
                let result = StructWriter::<RANGE_RESULT>::append_to(out).vec(pairs_at, pairs);
                result.i64(range.count).u8(u8::from(range.more)).done();
                self.copied.clear();
                self.bodies.push((Kind::RangeReply, out.len()));
            }
        }
        self.body_crc.update(&out[start..]);
        self.bodies.len() == self.ranges.len()
    }

    /// Completes the reply to request `id`, and appends it to `out`.
    pub fn finish(
        &mut self,
        header: &Header,
        id: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Unencodable> {
        assert_eq!(
            self.bodies.len(),
            self.ranges.len(),
            "all ranges are written"
        );
        let mut frame = std::mem::take(&mut self.frame);
        let start = frame.len();
        write_txn_result(
            Some(header),
            self.succeeded,
            FRAME_HEADER_BYTES,
            &self.bodies,
            &mut frame,
        );
        self.body_crc.update(&frame[start..]);
        frame::seal_with_body_crc(&mut frame, Kind::TxnReply, id, &self.body_crc)?;
        if out.is_empty() {
            *out = frame;
        } else {
            out.append(&mut frame);
        }
        Ok(())
    }
}
