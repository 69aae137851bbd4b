//! Long range responses over HTTP.
//!
//! A response is either a single message or a stream of messages. A single message is preceded by its length, so
//! nothing can be sent before that is computed. For ranges in key order, a first pass over the key tree alone does
//! this. For others, the length is known once the pairs are sorted. A stream needs no such pass, because each piece is
//! a message of its own.

use crate::flow_control::turn::SliceResult;
use quoin_etcd::range_chunks;
use quoin_protocol::api::{self, Header, RangeSummary};
use quoin_state::apply::{self, Failure, RangeReader, RangeWalk, StopReason};
use quoin_state::limits;
use quoin_storage::mvcc::{self, View};
use quoin_storage::tree::{TreeId, TreeRead};

/// The maximum number of steps in one slice of a count.
const STEPS_MAX: u64 = limits::SLICE_ENTRIES as u64;

/// A range whose response is sent in pieces. Each piece consists of complete protobuf fields.
#[derive(Debug)]
pub struct StreamedRange {
    header: Header,
    /// The position at which the response continues.
    pub parts: RangeReader<'static>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// Writing a stream, in which each piece is a message.
    Streaming {
        /// Pairs that are not sent yet. They may turn out to be the last ones, whose message also
        /// carries the header and the count.
        held: Vec<u8>,
    },
    /// Computing the message's length: first that of the pairs, then that of the fields that follow
    /// them. In key order the first part takes a pass over the keys, with `ahead`; otherwise the
    /// length of the pairs is known once they are sorted.
    Sizing {
        ahead: Option<Box<RangeWalk<'static>>>,
        /// The number of pairs, and their bytes.
        pairs: usize,
        bytes: u64,
        /// Whether all pairs are counted.
        is_counted: bool,
    },
    /// Writing the pairs.
    Writing {
        message: range_chunks::SingleMessageRange,
        /// The number of pairs still to be written, and their bytes.
        pairs: usize,
        bytes: u64,
    },
}

impl StreamedRange {
    /// Creates a response that is a single message.
    pub fn whole(parts: RangeReader<'static>, header: Header) -> StreamedRange {
        let ahead = match &parts {
            RangeReader::Keys(walk) => Some(Box::new(walk.clone())),
            RangeReader::Sorted(_) | RangeReader::Count(_) => None,
        };
        StreamedRange {
            header,
            parts,
            phase: Phase::Sizing {
                ahead,
                pairs: 0,
                bytes: 0,
                is_counted: false,
            },
        }
    }

    /// Continues a single message whose first pairs are in `out` from `start` on, and puts its beginning before them.
    /// `rest` has the further pairs. Returns `None` if one slice cannot compute their length.
    pub fn after_first_pairs<T: TreeRead>(
        rest: RangeReader<'static>,
        header: Header,
        view: &View<'_, T>,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Result<Option<StreamedRange>, Failure> {
        let mut range = StreamedRange::whole(rest, header);
        let mut beginning = Vec::new();
        if !range.begin(view, out.len() - start, &mut beginning)? {
            return Ok(None);
        }
        out.splice(start..start, beginning);
        Ok(Some(range))
    }

    /// Creates a response that is a stream of messages.
    pub fn stream(parts: RangeReader<'static>, header: Header) -> StreamedRange {
        StreamedRange {
            header,
            parts,
            phase: Phase::Streaming { held: Vec::new() },
        }
    }

    /// Returns the bytes of memory that the response holds, besides the current piece.
    pub fn bytes(&self) -> usize {
        let held = match &self.phase {
            Phase::Streaming { held } => held.capacity(),
            Phase::Sizing { .. } | Phase::Writing { .. } => 0,
        };
        self.parts.bytes() + held
    }

    /// Returns whether the response is a single message, so that its pieces can be joined.
    pub fn is_single_message(&self) -> bool {
        !matches!(self.phase, Phase::Streaming { .. })
    }

    /// Returns the pass over the keys that computes the message's length, while that is running.
    pub fn sizing_walk(&self) -> Option<&RangeWalk<'static>> {
        match &self.phase {
            Phase::Sizing { ahead, .. } => ahead.as_deref(),
            Phase::Streaming { .. } | Phase::Writing { .. } => None,
        }
    }

    /// Processes one slice.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        if let Phase::Streaming { held } = &mut self.phase {
            let held = std::mem::take(held);
            return self.write_chunk(view, held, out);
        }
        let before = out.len();
        if self.begin(view, 0, out)? {
            self.write(view, before, out)
        } else {
            Ok(SliceResult::Working)
        }
    }

    /// Writes a message of a stream. The last message also carries the header and the count, so
    /// pairs are held back until it is certain whether another one follows; `held` are these pairs.
    fn write_chunk<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        held: Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        reserve_output(out, limits::CHUNK_BYTES.max(held.len()));
        let chunk = range_chunks::Chunk::begin(out);
        out.extend_from_slice(&held);
        let mut pairs_left = self.parts.slice_entries();
        let stop = self
            .parts
            .read_pairs(view, limits::SLICE_ENTRIES, &mut |kv| {
                if pairs_left == 0 || chunk.bytes(out) >= limits::CHUNK_BYTES {
                    return Ok(false);
                }
                pairs_left -= 1;
                put_stored_pair(out, kv)?;
                Ok(true)
            })?;
        let summary = match stop {
            // At least one pair is left for the next message, so this is not the last one, and needs no header and no
            // count.
            StopReason::Full => {
                chunk.finish(out, None);
                return Ok(SliceResult::Chunk);
            }
            StopReason::End | StopReason::Limit => self.parts.summary(view, STEPS_MAX)?,
            StopReason::Pause => None,
        };
        if let Some(summary) = summary {
            chunk.finish(out, Some((self.header, summary)));
            return Ok(SliceResult::Complete);
        }
        let held = chunk.take(out);
        self.phase = Phase::Streaming { held };
        Ok(SliceResult::Working)
    }

    /// Continues to compute the message's length. When it is known, begins the message and returns
    /// `true`. The caller has `earlier_bytes` of pairs that precede those of `parts`.
    fn begin<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        earlier_bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, Failure> {
        let Phase::Sizing {
            ahead,
            pairs,
            bytes,
            is_counted,
        } = &mut self.phase
        else {
            return Ok(true);
        };
        match ahead {
            _ if *is_counted => {}
            Some(ahead) => {
                if size(ahead, view, bytes, pairs)? == StopReason::Pause {
                    return Ok(false);
                }
            }
            None => {
                if !self.parts.prepare(view, limits::SLICE_ENTRIES)? {
                    return Ok(false);
                }
                (*bytes, *pairs) = self.parts.totals().unwrap_or_default();
            }
        }
        *is_counted = true;
        let summary: Option<RangeSummary> = match ahead {
            Some(ahead) => ahead.summary(view, STEPS_MAX)?,
            None => self.parts.summary(view, STEPS_MAX)?,
        };
        let Some(summary) = summary else {
            return Ok(false);
        };
        let message = range_chunks::SingleMessageRange {
            header_and_summary: (self.header, summary),
            bytes: earlier_bytes as u64 + *bytes,
        };
        let begun = message.begin(out);
        begun.map_err(|quoin_etcd::TooLong| api::Error::ResponseTooLarge)?;
        if let RangeReader::Keys(walk) = &mut self.parts {
            walk.set_limit(*pairs);
        }
        self.phase = Phase::Writing {
            message,
            pairs: *pairs,
            bytes: *bytes,
        };
        Ok(true)
    }

    /// Writes the next pairs of the message, and after the last pair the end of the message.
    /// `before` is the length of the output before this slice, which may already have written the
    /// beginning of the message.
    fn write<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        before: usize,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        let Phase::Writing {
            message,
            pairs,
            bytes,
        } = &mut self.phase
        else {
            return Ok(SliceResult::Working);
        };
        if *pairs > 0 {
            let rest = usize::try_from(*bytes).unwrap_or(usize::MAX);
            reserve_output(out, rest.min(limits::CHUNK_BYTES));
            let stop = self
                .parts
                .read_pairs(view, self.parts.slice_entries(), &mut |kv| {
                    if *pairs == 0 || out.len() - before >= limits::CHUNK_BYTES {
                        return Ok(false);
                    }
                    let at = out.len();
                    put_stored_pair(out, kv)?;
                    *bytes = bytes.saturating_sub((out.len() - at) as u64);
                    *pairs -= 1;
                    Ok(true)
                })?;
            if *pairs > 0 {
                return match stop {
                    StopReason::End | StopReason::Limit => Err(changed()),
                    _ if out.len() == before => Ok(SliceResult::Working),
                    _ => Ok(SliceResult::Chunk),
                };
            }
        }
        if *bytes != 0 {
            return Err(changed());
        }
        message.end(out);
        Ok(SliceResult::Complete)
    }
}

/// Appends a pair of the store, whose value is decompressed straight into `out`.
#[inline]
pub fn put_stored_pair(out: &mut Vec<u8>, kv: &mvcc::KeyValue<'_>) -> Result<(), mvcc::Error> {
    let without_value = mvcc::KeyValue {
        value: mvcc::Value::default(),
        ..*kv
    };
    apply::with_api_pair(&without_value, |pair| {
        range_chunks::put_pair_with(out, &pair, kv.value.len(), |out| {
            kv.value.decompress_into(kv.key, out)
        })
    })?
}

/// Reserves space for this many bytes plus the pair that exceeds them. One reservation avoids
/// copying the output each time it grows.
fn reserve_output(out: &mut Vec<u8>, bytes: usize) {
    let capacity = bytes + (bytes / 8).max(2 * limits::KIB);
    if out.is_empty() && out.capacity() < capacity {
        *out = Vec::with_capacity(capacity);
    } else {
        out.reserve(capacity);
    }
}

/// Adds up the encoded size of the pairs without reading their values.
fn size<T: TreeRead>(
    probe: &mut RangeWalk<'static>,
    view: &View<'_, T>,
    bytes: &mut u64,
    pairs: &mut usize,
) -> Result<StopReason, Failure> {
    let keys_only = probe.is_keys_only();
    probe.step(view, limits::SLICE_ENTRIES, &mut |item| {
        let value = if keys_only {
            0
        } else {
            item.latest.value_len as usize
        };
        *bytes += range_chunks::pair_bytes(&apply::key_only(item.key, &item.latest), value);
        *pairs += 1;
        Ok(true)
    })
}

/// The error for a second pass that found other data than the first: both read the same revision,
/// so the store must be damaged.
fn changed() -> Failure {
    let what = "key-value pairs whose length changed between two reads";
    Failure::Broken(mvcc::Error::corrupt(TreeId::Key, b"", what))
}
