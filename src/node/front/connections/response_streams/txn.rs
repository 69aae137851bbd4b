//! Long responses to read-only transactions. Their pairs are read in slices, and then encoded in slices.

use crate::flow_control::turn::SliceResult;
use quoin_etcd::txn_chunks::TxnChunks;
use quoin_protocol::api::{self, Header};
use quoin_protocol::wire::TxnDraft;
use quoin_state::apply::{Failure, TxnReader};
use quoin_state::limits;
use quoin_storage::mvcc::View;
use quoin_storage::tree::TreeRead;

#[derive(Debug)]
enum Phase {
    Reading,
    /// Sending chunks over HTTP.
    Sending(TxnChunks),
    /// Writing the frame for the native request with this number.
    Drafting(TxnDraft, u64),
}

/// A transaction whose response is not complete.
#[derive(Debug)]
pub struct StreamedTxn {
    header: Header,
    pub reader: TxnReader,
    /// The request's number, if it came over the native protocol.
    native: Option<u64>,
    phase: Phase,
    sent_bytes: usize,
    /// The error for the client if the response becomes too long.
    pub too_long: api::Error,
}

impl StreamedTxn {
    pub fn new(
        header: Header,
        reader: TxnReader,
        native: Option<u64>,
        too_long: api::Error,
    ) -> StreamedTxn {
        StreamedTxn {
            header,
            reader,
            native,
            phase: Phase::Reading,
            sent_bytes: 0,
            too_long,
        }
    }

    /// Returns the bytes of memory that the response holds.
    pub fn bytes(&self) -> usize {
        self.reader.bytes().saturating_sub(self.sent_bytes)
    }

    /// Returns whether the response needs no more memory than it holds.
    pub fn is_read(&self) -> bool {
        !matches!(self.phase, Phase::Reading)
    }

    /// Processes one slice.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        let before = out.len();
        match &mut self.phase {
            Phase::Reading => {
                if self.reader.step(view, self.reader.slice_entries())? {
                    self.begin_encoding();
                }
            }
            Phase::Sending(chunks) => {
                if chunks.step(out, limits::CHUNK_BYTES) {
                    return Ok(SliceResult::Complete);
                }
            }
            Phase::Drafting(draft, request) => {
                if draft.step(limits::CHUNK_BYTES) {
                    let finished = draft.finish(&self.header, *request, out);
                    finished.map_err(|_| api::Error::ResponseTooLarge)?;
                    return Ok(SliceResult::Complete);
                }
            }
        }
        self.sent_bytes += out.len() - before;
        Ok(if out.len() == before {
            SliceResult::Working
        } else {
            SliceResult::Chunk
        })
    }

    fn begin_encoding(&mut self) {
        let succeeded = self.reader.has_succeeded();
        let ranges = self.reader.take_ranges();
        self.phase = match self.native {
            None => Phase::Sending(TxnChunks::new(&self.header, succeeded, ranges)),
            Some(request) => {
                // The finished frame becomes the connection's output buffer. It has spare capacity, so that a few more
                // responses do not make the buffer grow, which could copy the whole frame.
                let capacity = self.reader.response_bytes() + limits::CHUNK_BYTES;
                Phase::Drafting(TxnDraft::new(succeeded, ranges, capacity), request)
            }
        };
    }
}
