//! Response streams through the JSON gateway: each chunk is converted to text and sent, then the
//! next one is requested once the socket has accepted it.

use super::exchange::{Exchange, ResponseStart, UnsentBytes};
use bytes::Bytes;
use quoin_etcd::json::JsonStreamWriter;
use quoin_etcd::json::schema::GatewayCall;
use std::fmt;
use std::rc::Rc;
use std::task::{Context, Poll};

/// The response broke off. The connection is closed or the stream reset, so the client sees that the response is
/// incomplete.
#[derive(Debug)]
pub struct BrokenResponse;

impl fmt::Display for BrokenResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the rest of the response cannot be read")
    }
}

impl std::error::Error for BrokenResponse {}

/// A response whose first chunk has arrived.
pub struct JsonChunks {
    exchange: Rc<Exchange>,
    /// The number by which the front identifies the call.
    number: u64,
    text: JsonStreamWriter,
    /// The chunk to be converted next.
    chunk: Option<Bytes>,
    /// The bytes of the last chunk. The front counts them at least until the next chunk is requested,
    /// so that it detects a client that stops reading.
    unsent_bytes: Option<UnsentBytes>,
    /// Whether more chunks follow.
    more: bool,
    /// Whether the front has been asked for the next chunk.
    requested: bool,
}

impl JsonChunks {
    /// Creates the response to call `number`, which begins with `first`.
    pub fn new(
        exchange: &Rc<Exchange>,
        path: &'static GatewayCall,
        number: u64,
        first: ResponseStart,
    ) -> JsonChunks {
        let (_, _, _, fields) = path;
        JsonChunks {
            exchange: Rc::clone(exchange),
            number,
            text: JsonStreamWriter::new(fields),
            chunk: Some(first.message),
            unsent_bytes: Some(first.unsent_bytes),
            more: true,
            requested: false,
        }
    }

    /// Returns the text of the next chunk; `None` at the end.
    pub fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, BrokenResponse>>> {
        if self.chunk.is_none() {
            self.unsent_bytes = None;
            if !self.more {
                return Poll::Ready(None);
            }
            match self.next() {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Err(broken)) => return Poll::Ready(Some(Err(broken))),
                Poll::Ready(Ok(())) => {}
            }
        }
        if !self.exchange.may_write_chunk(cx) {
            return Poll::Pending;
        }
        let chunk = self.chunk.take().unwrap_or_default();
        let mut text = String::with_capacity(chunk.len() * 3 / 2);
        let put = self.text.put(&mut text, &chunk);
        if !self.more {
            self.text.end(&mut text);
        }
        Poll::Ready(Some(put.map(|()| text.into()).map_err(|_| BrokenResponse)))
    }

    /// Requests the next chunk from the front.
    fn next(&mut self) -> Poll<Result<(), BrokenResponse>> {
        if !std::mem::replace(&mut self.requested, true) {
            self.exchange.continue_response(self.number);
        }
        self.exchange.take_responses();
        match self.exchange.next_response(self.number) {
            // The front wakes the task when it has the chunk.
            None => Poll::Pending,
            Some(Err(_)) => {
                self.more = false;
                Poll::Ready(Err(BrokenResponse))
            }
            Some(Ok((chunk, more))) => {
                self.unsent_bytes = Some(UnsentBytes::new(&self.exchange, chunk.len()));
                self.chunk = Some(chunk);
                (self.more, self.requested) = (more, false);
                Poll::Ready(Ok(()))
            }
        }
    }
}

impl Drop for JsonChunks {
    fn drop(&mut self) {
        self.exchange.remove_call(self.number);
        if self.more {
            self.exchange.handle.end_call(self.number);
        }
    }
}
