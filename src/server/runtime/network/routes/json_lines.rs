//! Streams through the JSON gateway. The body is a sequence of JSON texts, one per message; each
//! response is a `result` on a line of its own, sent as soon as it exists.

use super::exchange::{Exchange, UnsentBytes};
use super::json_text::{UnsentText, convert_text};
use super::metadata::Metadata;
use super::request_body::RequestBody;
use bytes::Bytes;
use quoin_etcd::http as pages;
use quoin_etcd::json::Splitter;
use quoin_etcd::json::schema::GatewayCall;
use quoin_etcd::{Code, Method, Status, message, timeout};
use quoin_front::CallToken;
use quoin_front::MethodMetrics;
use quoin_state::limits;

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// The conversion of a message to a line.
type Conversion = Pin<Box<dyn Future<Output = Result<UnsentText, Status>>>>;

/// A stream of requests and responses.
pub struct JsonLines {
    exchange: Rc<Exchange>,
    path: &'static GatewayCall,
    /// The number by which the front identifies the stream.
    number: u64,
    deadline_ns: u64,
    /// Whether the stream ends when the cluster has had no leader for a while.
    requires_leader: bool,
    token: CallToken,
    /// The request body, until it ends.
    body: Option<Box<dyn RequestBody>>,
    text: Splitter,
    /// The number of bytes of `text` that count against the front's budget for input.
    kept: usize,
    /// Whether a message is incomplete. If so, the time of its beginning was reported to the front.
    partial: bool,
    /// The number of messages without a response.
    unanswered: usize,
    has_message: bool,
    /// Whether the front must be asked for the next chunk of a response.
    ready_for_chunk: bool,
    /// The next line, while it is being converted from a message.
    conversion: Option<Conversion>,
    /// The rest of the current line.
    line: UnsentText,
    /// The error in the request, if there is one.
    failed: Option<Status>,
    over: bool,
    began_ns: u64,
}

impl JsonLines {
    /// Creates the stream; reads nothing yet.
    pub fn new(
        exchange: &Rc<Exchange>,
        path: &'static GatewayCall,
        body: Box<dyn RequestBody>,
        deadline_ns: u64,
        metadata: Metadata,
    ) -> JsonLines {
        let calls = &exchange.handle.context.counters.calls;
        calls.record_start(path.1, metadata.version);
        if metadata.requires_leader {
            exchange.require_leader();
        }
        JsonLines {
            exchange: Rc::clone(exchange),
            path,
            number: exchange.add_call(path.1),
            deadline_ns,
            requires_leader: metadata.requires_leader,
            token: metadata.token.clone(),
            body: Some(body),
            text: Splitter::default(),
            kept: 0,
            partial: false,
            unanswered: 0,
            has_message: false,
            ready_for_chunk: false,
            conversion: None,
            line: UnsentText::default(),
            failed: metadata.check_leader(&exchange.handle).err(),
            over: false,
            began_ns: exchange.handle.now_ns(),
        }
    }

    fn method(&self) -> Method {
        self.path.1
    }

    fn counters(&self) -> &MethodMetrics {
        self.exchange
            .handle
            .context
            .counters
            .calls
            .of(self.method())
    }

    /// Waits for the first line, which shows whether the stream is accepted or refused.
    pub fn poll_first(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.poll_line(cx).map(|line| line.unwrap_or(Ok(())))
    }

    /// Returns what `take` removes from the current line; nothing follows an error.
    pub fn poll_piece<T>(
        &mut self,
        cx: &mut Context<'_>,
        take: fn(&mut UnsentText) -> Option<T>,
    ) -> Poll<Option<Result<T, Status>>> {
        if let Some(piece) = take(&mut self.line) {
            return Poll::Ready(Some(Ok(piece)));
        }
        match ready!(self.poll_line(cx)) {
            Some(Err(status)) => Poll::Ready(Some(Err(status))),
            Some(Ok(())) | None => Poll::Ready(take(&mut self.line).map(Ok)),
        }
    }

    /// Waits for the next line, and stores it in `line`; nothing follows an error.
    fn poll_line(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<(), Status>>> {
        if self.over {
            return Poll::Ready(None);
        }
        let exchange = Rc::clone(&self.exchange);
        if exchange.handle.context.is_stopping() {
            return self.refuse(quoin_protocol::api::Error::Stopped.into());
        }
        if exchange.is_past_deadline(self.deadline_ns) {
            return self.refuse(timeout::deadline_exceeded());
        }
        if self.requires_leader && exchange.has_lost_leader() {
            return self.refuse(quoin_protocol::api::Error::NoLeader.into());
        }
        if self.conversion.is_some() {
            return self.poll_conversion(cx);
        }
        if self.failed.is_none()
            && let Err(status) = self.read(cx)
        {
            // Earlier messages are answered first.
            self.failed = Some(status);
            self.body = None;
        }
        if self.ready_for_chunk {
            if !exchange.may_write_chunk(cx) {
                return Poll::Pending;
            }
            self.ready_for_chunk = false;
            exchange.continue_response(self.number);
        }
        exchange.take_responses();
        match exchange.next_response(self.number) {
            Some(Ok((framed, more))) => {
                self.ready_for_chunk = more;
                if !more && !self.method().is_subscription() {
                    self.unanswered = self.unanswered.saturating_sub(1);
                }
                self.convert(framed);
                self.poll_conversion(cx)
            }
            Some(Err(status))
                if self.unanswered > 1 && self.method().answers_others_before(&status) =>
            {
                self.unanswered -= 1;
                self.failed.get_or_insert(status);
                self.body = None;
                // A further response may be waiting.
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Some(Err(status)) => self.refuse(status),
            None if self.unanswered == 0 || self.method().is_subscription() => {
                match self.failed.take() {
                    Some(status) => self.refuse(status),
                    // The client has sent everything, but its watches continue.
                    None if self.body.is_some() || self.method().is_subscription() => Poll::Pending,
                    None => {
                        self.end(Code::Ok);
                        Poll::Ready(None)
                    }
                }
            }
            // The front wakes the task when it has a response.
            None => Poll::Pending,
        }
    }

    /// Begins to convert a message.
    fn convert(&mut self, framed: Bytes) {
        let path = self.path;
        let bytes = framed.len();
        let unsent_bytes = UnsentBytes::new(&self.exchange, bytes);
        self.conversion = Some(Box::pin(async move {
            let convert = move || pages::answer(path, &framed[message::PREFIX_BYTES..]);
            let text = convert_text(bytes, convert).await?;
            Ok(UnsentText::new(text, Some(unsent_bytes)))
        }));
    }

    fn poll_conversion(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<(), Status>>> {
        let Some(conversion) = &mut self.conversion else {
            return Poll::Pending;
        };
        let line = ready!(conversion.as_mut().poll(cx));
        self.conversion = None;
        match line {
            Ok(line) => {
                self.line = line;
                self.counters().sent.add(1);
                Poll::Ready(Some(Ok(())))
            }
            Err(status) => self.refuse(status),
        }
    }

    fn refuse(&mut self, status: Status) -> Poll<Option<Result<(), Status>>> {
        self.end(status.code);
        Poll::Ready(Some(Err(status)))
    }

    /// Ends the stream and counts its outcome, once.
    fn end(&mut self, code: Code) {
        if !std::mem::replace(&mut self.over, true) {
            let took_ns = self.exchange.handle.now_ns().saturating_sub(self.began_ns);
            self.counters().record_end(code, took_ns);
        }
    }

    /// Reads the messages that have arrived, as far as the front accepts them.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        loop {
            while self.has_capacity()
                && let Some(text) = self.text.next_message()
            {
                self.call(&text)?;
            }
            self.count()?;
            let full = !self.has_capacity();
            let Some(body) = &mut self.body else {
                return Ok(());
            };
            if full {
                return Ok(());
            }
            match body.poll_data(cx) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Some(data)) => self.text.push(&data?),
                Poll::Ready(None) => {
                    self.body = None;
                    while let Some(text) = self.text.next_message() {
                        self.call(&text)?;
                    }
                    let rest = self.text.take_rest();
                    // An empty body is a message without fields.
                    let empty = !self.has_message && !self.method().is_stream();
                    if !rest.is_empty() || empty {
                        self.call(&rest)?;
                    }
                }
            }
        }
    }

    /// Whether the front accepts the next message. If not, it wakes the task later.
    fn has_capacity(&self) -> bool {
        self.exchange
            .has_capacity_for(self.method(), self.text.len())
    }

    fn call(&mut self, text: &[u8]) -> Result<(), Status> {
        self.set_partial(false);
        if !self.method().is_stream() && self.has_message {
            return Ok(());
        }
        self.has_message = true;
        let method = self.method();
        let message = pages::message(self.path, text, self.bytes_max())?;
        self.unanswered += usize::from(method.has_response_per_message());
        self.counters().received.add(1);
        let by = self.token.credentials();
        self.exchange.send(by, self.number, method, &message);
        Ok(())
    }

    /// Reports to the front how many bytes are kept, and since when a message has been incomplete.
    fn count(&mut self) -> Result<(), Status> {
        let keeps = self.text.len();
        // The JSON text is longer than the message, because base64 turns three bytes into four.
        if keeps > self.bytes_max() * 2 {
            let text = "grpc: received message larger than max";
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        if !self.exchange.charge_input(keeps, self.kept) {
            self.kept = 0;
            return Err(quoin_protocol::api::Error::TooManyRequests.into());
        }
        self.exchange
            .record_upload(keeps, keeps.saturating_sub(self.kept));
        self.kept = keeps;
        self.set_partial(keeps > 0);
        Ok(())
    }

    /// Reports to the front that an incomplete message begins now, or that it is complete.
    fn set_partial(&mut self, partial: bool) {
        if partial != std::mem::replace(&mut self.partial, partial) {
            let since_ns = partial.then(|| self.exchange.handle.now_ns());
            self.exchange.set_partial_since(since_ns);
        }
    }

    /// The longest message of a stream.
    fn bytes_max(&self) -> usize {
        let bytes_max = self
            .exchange
            .handle
            .with_front(|front| front.message_bytes_max());
        bytes_max.min(limits::WHOLE_MESSAGE_BYTES_MAX)
    }
}

impl Drop for JsonLines {
    fn drop(&mut self) {
        self.end(Code::Canceled);
        self.exchange.remove_call(self.number);
        self.exchange.charge_input(0, self.kept);
        self.set_partial(false);
        self.exchange.handle.end_call(self.number);
    }
}
