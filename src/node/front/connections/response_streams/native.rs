//! Long range responses over the native protocol. A response is one frame, which begins with its
//! length and checksum. So it is written to a separate buffer, slice by slice, and moved to the
//! output when it is complete.

use crate::flow_control::turn::SliceResult;
use quoin_protocol::api::{self, Header, KvSink as _, RangeSummary};
use quoin_protocol::wire::{RangeDraft, RangeEncoder};
use quoin_state::apply::{Failure, RangeReader, StopReason, push_pair};
use quoin_state::limits;
use quoin_storage::mvcc::View;
use quoin_storage::tree::TreeRead;

/// The approximate size of a page, if a native client reads a range in pages.
const RANGE_PAGE_BYTES: usize = limits::MIB;

/// A range whose response is being written.
#[derive(Debug)]
pub struct BufferedRange {
    header: Header,
    pub parts: RangeReader<'static>,
    draft: RangeDraft,
    /// The error for the client if the response becomes too long.
    pub too_long: api::Error,
}

/// Writes the pairs of one slice. Returns the summary if the response is complete, and an error if
/// it has become too long. The response to a request for a page is complete when it has the size of
/// a page.
pub fn write<T: TreeRead>(
    parts: &mut RangeReader<'_>,
    view: &View<'_, T>,
    entries_max: usize,
    encoder: &mut RangeEncoder<'_>,
) -> Result<Option<RangeSummary>, Failure> {
    let before = encoder.body_bytes();
    let stop = parts.read_pairs(view, entries_max, &mut |kv| {
        if encoder.body_bytes() - before >= limits::CHUNK_BYTES {
            return Ok(false);
        }
        push_pair(encoder, kv)
    })?;
    match stop {
        _ if encoder.is_full() => Err(Failure::Refused(api::Error::ResponseTooLarge)),
        StopReason::Pause | StopReason::Full => {
            let has_page = encoder.body_bytes() >= RANGE_PAGE_BYTES;
            Ok(parts.page_summary().filter(|_| has_page))
        }
        StopReason::End | StopReason::Limit => parts.summary(view, limits::SLICE_ENTRIES as u64),
    }
}

impl BufferedRange {
    /// Continues a response whose first slice is written.
    pub fn new(
        parts: RangeReader<'static>,
        header: Header,
        draft: RangeDraft,
        too_long: api::Error,
    ) -> BufferedRange {
        BufferedRange {
            header,
            parts,
            draft,
            too_long,
        }
    }

    /// Processes one slice.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        let mut encoder = self.draft.resume();
        let entries_max = self.parts.slice_entries();
        let summary = write(&mut self.parts, view, entries_max, &mut encoder)?;
        encoder.pause();
        let Some(summary) = summary else {
            return Ok(SliceResult::Working);
        };
        let draft = std::mem::take(&mut self.draft);
        let finished = draft.finish(&self.header, summary, out);
        finished.map_err(|_| api::Error::ResponseTooLarge)?;
        Ok(SliceResult::Complete)
    }

    /// Returns the bytes of memory that the response holds: the separate buffer, and what sorting
    /// needs.
    pub fn bytes(&self) -> usize {
        self.draft.bytes() + self.parts.bytes()
    }
}
