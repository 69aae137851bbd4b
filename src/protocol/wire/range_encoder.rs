//! Encodes the reply to a range while its pairs are being read.

use super::header::with_header;
use super::kind::Kind;
use super::kv_reply::KvFields;
use super::layout::{BODY_BYTES_MAX, FRAME_HEADER_BYTES, HEADER, KV, RANGE_RESULT};
use super::writer::{StructWriter, sum};
use super::{Unencodable, frame};
use crate::api::{Header, KeyValue, KvSink, RangeSummary};

/// Appends the reply to a range that has found exactly this pair. On an error, `out` is unchanged.
#[inline]
pub fn encode_get_reply(
    header: &Header,
    kv: &KeyValue<'_>,
    id: u64,
    out: &mut Vec<u8>,
) -> Result<(), Unencodable> {
    let body_bytes = sum(&[kv.key.len(), kv.value.len(), KV + HEADER + RANGE_RESULT]);
    if body_bytes > BODY_BYTES_MAX {
        return Err(Unencodable::TooLong);
    }
    let start = frame::begin(out);
    out.extend_from_slice(kv.key);
    out.extend_from_slice(kv.value);
    let kvs = out.len();
    KvFields::new(kv, 0)
        .write(
            start + FRAME_HEADER_BYTES,
            StructWriter::<KV>::append_to(out),
        )
        .done();
    write_root(
        out,
        header,
        kvs,
        1,
        RangeSummary {
            more: false,
            count: 1,
        },
    );
    frame::finish_short(out, start, Kind::RangeReply, id);
    Ok(())
}

/// Ends the body of a reply whose list of `pairs` begins at `kvs`.
#[inline]
fn write_root(out: &mut Vec<u8>, header: &Header, kvs: usize, pairs: usize, summary: RangeSummary) {
    let root = StructWriter::<{ HEADER + RANGE_RESULT }>::append_to(out);
    with_header(root, header)
        .vec(kvs, pairs)
        .i64(summary.count)
        .u8(u8::from(summary.more))
        .done();
}

/// Memory that consecutive [`RangeEncoder`]s reuse, so that none has to allocate.
#[derive(Debug, Default)]
pub struct RangeScratch {
    entries: Vec<KvFields>,
}

/// Encodes the reply to a range while the pairs are being read: their bytes are copied once, from
/// the tree's pages to the output. If the encoder is dropped before the reply is finished, it
/// removes the reply from the output.
#[derive(Debug)]
pub struct RangeEncoder<'o> {
    out: &'o mut Vec<u8>,
    scratch: &'o mut RangeScratch,
    start: usize,
    id: u64,
    body_max: usize,
    overflowed: bool,
    finished: bool,
}

impl<'o> RangeEncoder<'o> {
    /// Begins the reply to request `id` at the end of `out`. If its body would exceed `body_max`
    /// bytes, or [`BODY_BYTES_MAX`], the remaining pairs are not copied, and
    /// [`RangeEncoder::finish`] fails.
    #[inline]
    pub fn new(
        out: &'o mut Vec<u8>,
        scratch: &'o mut RangeScratch,
        id: u64,
        body_max: usize,
    ) -> Self {
        scratch.entries.clear();
        let start = frame::begin(out);
        let body_max = body_max.min(BODY_BYTES_MAX);
        RangeEncoder {
            out,
            scratch,
            start,
            id,
            body_max,
            overflowed: false,
            finished: false,
        }
    }

    /// Completes the reply. On an error, removes it from the output.
    #[inline]
    pub fn finish(mut self, header: &Header, summary: RangeSummary) -> Result<(), Unencodable> {
        if self.overflowed {
            return Err(Unencodable::TooLong);
        }
        let base = self.start + FRAME_HEADER_BYTES;
        let kvs = self.out.len();
        self.out
            .reserve(self.scratch.entries.len() * KV + HEADER + RANGE_RESULT);
        for entry in &self.scratch.entries {
            let kv = StructWriter::<KV>::append_to(self.out);
            entry.write(base, kv).done();
        }
        write_root(self.out, header, kvs, self.scratch.entries.len(), summary);
        self.finished = true;
        frame::finish(
            self.out,
            self.start,
            Kind::RangeReply,
            self.id,
            self.body_max,
        )
    }

    /// Moves the unfinished reply out of the output, to be continued later.
    pub fn into_draft(mut self) -> RangeDraft {
        self.finished = true;
        RangeDraft {
            out: self.out.split_off(self.start),
            scratch: std::mem::take(self.scratch),
            id: self.id,
            body_max: self.body_max,
        }
    }

    /// Keeps the unfinished reply, so that [`RangeDraft::resume`] can continue it.
    pub fn pause(mut self) {
        self.finished = true;
    }

    /// Returns the length that the body would have if it were completed now.
    #[inline]
    pub fn body_bytes(&self) -> usize {
        let pairs = self.out.len() - self.start - FRAME_HEADER_BYTES;
        pairs + self.scratch.entries.len() * KV + HEADER + RANGE_RESULT
    }
}

/// An unfinished reply to a range, kept apart from the output to which it will be added.
#[derive(Debug, Default)]
pub struct RangeDraft {
    out: Vec<u8>,
    scratch: RangeScratch,
    id: u64,
    body_max: usize,
}

impl RangeDraft {
    /// Continues the reply. If the encoder is dropped without being finished or paused, the draft
    /// is discarded.
    pub fn resume(&mut self) -> RangeEncoder<'_> {
        RangeEncoder {
            out: &mut self.out,
            scratch: &mut self.scratch,
            start: 0,
            id: self.id,
            body_max: self.body_max,
            overflowed: false,
            finished: false,
        }
    }

    /// Completes the reply and appends it to `out`.
    pub fn finish(
        mut self,
        header: &Header,
        summary: RangeSummary,
        out: &mut Vec<u8>,
    ) -> Result<(), Unencodable> {
        self.resume().finish(header, summary)?;
        if out.is_empty() {
            *out = self.out;
        } else {
            out.append(&mut self.out)
        }
        Ok(())
    }

    /// Returns the length of the draft in bytes.
    pub fn bytes(&self) -> usize {
        self.out.len() + self.scratch.entries.len() * size_of::<KvFields>()
    }
}

impl KvSink for RangeEncoder<'_> {
    #[inline]
    fn push(&mut self, kv: KeyValue<'_>) {
        let more = kv
            .key
            .len()
            .saturating_add(kv.value.len())
            .saturating_add(KV);
        if self.overflowed || self.body_bytes().saturating_add(more) > self.body_max {
            self.overflowed = true;
            return;
        }
        let key_at = self.out.len() - self.start - FRAME_HEADER_BYTES;
        self.scratch.entries.push(KvFields::new(&kv, key_at));
        self.out.extend_from_slice(kv.key);
        self.out.extend_from_slice(kv.value);
    }

    fn expects(&mut self, _key_bytes: usize, value_bytes: usize) -> bool {
        self.overflowed |= self.body_bytes().saturating_add(value_bytes) > self.body_max;
        !self.overflowed
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.overflowed
    }
}

impl Drop for RangeEncoder<'_> {
    fn drop(&mut self) {
        if !self.finished {
            self.out.truncate(self.start);
        }
    }
}
