//! Prints the responses of key-value calls, and what watches report.

use super::{Message, Printable, Printer, Value, header_message, response_message};
use quoin_client::ClientResponse;
use quoin_etcd::creates_revision;
use quoin_protocol::api::{
    DeleteRangeResponse, EventKind, Header, OwnedEvent, OwnedKeyValue, PutResponse, RangeResponse,
    RangeSummary, Response, TxnResponse,
};
use std::io;

pub(super) fn pair_message(kv: &OwnedKeyValue) -> Value {
    let message = Message::default()
        .field(1, "key", Value::Bytes(kv.key.clone()))
        .field(2, "create_revision", Value::Int(kv.create_revision))
        .field(3, "mod_revision", Value::Int(kv.mod_revision))
        .field(4, "version", Value::Int(kv.version))
        .field(5, "value", Value::Bytes(kv.value.clone()))
        .field(6, "lease", Value::Int(kv.lease));
    Value::Message(message)
}

pub(super) fn pair_messages(kvs: &[OwnedKeyValue]) -> Value {
    Value::List(kvs.iter().map(pair_message).collect())
}

fn previous_message(kv: Option<&OwnedKeyValue>) -> Value {
    kv.map_or(Value::Null, pair_message)
}

/// The response to an operation on keys, by itself or within a transaction.
pub(super) trait Operation {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()>;
    /// Writes the fields after the header.
    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()>;
    /// Adds the fields to a message with a header.
    fn message(&self, header: Message) -> Message;
}

impl Operation for RangeResponse {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.kvs.iter().try_for_each(|kv| to.pair(kv))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.kvs.iter().try_for_each(|kv| to.pair_fields("", kv))?;
        summary_fields(to, summary_of(self))
    }

    fn message(&self, header: Message) -> Message {
        let with_pairs = header.field(2, "kvs", pair_messages(&self.kvs));
        summary_message(with_pairs, summary_of(self))
    }
}

fn summary_of(range: &RangeResponse) -> RangeSummary {
    RangeSummary {
        more: range.more,
        count: range.count,
    }
}

/// Writes the fields that follow the pairs of a range.
pub(super) fn summary_fields(to: &mut Printer<'_>, summary: RangeSummary) -> io::Result<()> {
    to.field("More", summary.more)?;
    to.field("Count", summary.count)
}

/// Adds these fields to a message.
pub(super) fn summary_message(message: Message, summary: RangeSummary) -> Message {
    message
        .field(3, "more", Value::Bool(summary.more))
        .field(4, "count", Value::Int(summary.count))
}

impl Operation for PutResponse {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line("OK")?;
        self.prev_kv.iter().try_for_each(|kv| to.pair(kv))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        let mut previous = self.prev_kv.iter();
        previous.try_for_each(|kv| to.pair_fields("Prev", kv))
    }

    fn message(&self, header: Message) -> Message {
        header.field(2, "prev_kv", previous_message(self.prev_kv.as_ref()))
    }
}

impl Operation for DeleteRangeResponse {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line(self.deleted)?;
        self.prev_kvs.iter().try_for_each(|kv| to.pair(kv))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.field("Deleted", self.deleted)?;
        let mut previous = self.prev_kvs.iter();
        previous.try_for_each(|kv| to.pair_fields("Prev", kv))
    }

    fn message(&self, header: Message) -> Message {
        header.field(2, "deleted", Value::Int(self.deleted)).field(
            3,
            "prev_kvs",
            pair_messages(&self.prev_kvs),
        )
    }
}

impl<T: Operation> Printable for ClientResponse<T> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.body.simple(to)
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.header_fields(&self.header)?;
        self.body.fields(to)
    }

    fn json(&self, _hex: bool) -> Value {
        Value::Message(self.body.message(response_message(&self.header)))
    }

    fn protobuf(&self) -> Option<Message> {
        Some(self.body.message(response_message(&self.header)))
    }
}

/// Returns a response within a transaction, with the number and name of its field in etcd's
/// `.proto` files, or in quoin's.
fn operation(response: &Response) -> Option<(u32, &'static str, &dyn Operation)> {
    match response {
        Response::Range(range) => Some((1, "response_range", range)),
        Response::Put(put) => Some((2, "response_put", put)),
        Response::DeleteRange(delete) => Some((3, "response_delete_range", delete)),
        Response::Add(add) => Some((5, "response_add", add)),
        Response::Append(append) => Some((6, "response_append", append)),
        Response::Claim(claim) => Some((7, "response_claim", claim)),
        // Other responses cannot occur, because quoinctl sends no nested transactions.
        _ => None,
    }
}

impl Printable for ClientResponse<TxnResponse> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line(if self.body.succeeded {
            "SUCCESS"
        } else {
            "FAILURE"
        })?;
        let operations = self.body.responses.iter().filter_map(operation);
        for (_, _, operation) in operations {
            to.line("")?;
            operation.simple(to)?;
        }
        Ok(())
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.header_fields(&self.header)?;
        to.field("Succeeded", self.body.succeeded)?;
        for (header, response) in with_headers(self) {
            if let Some((_, _, operation)) = operation(response) {
                to.header_fields(&header)?;
                operation.fields(to)?;
            }
        }
        Ok(())
    }

    fn json(&self, _hex: bool) -> Value {
        let wrap = |operation| Message::default().json_field("Response", Value::Message(operation));
        Value::Message(txn_message(self, wrap))
    }

    fn protobuf(&self) -> Option<Message> {
        Some(txn_message(self, |operation| operation))
    }
}

/// Returns the responses of a transaction with their headers, which contain only a revision.
/// Responses before the first change have the revision before the transaction; all others have the
/// revision of the transaction.
fn with_headers(
    txn: &ClientResponse<TxnResponse>,
) -> impl Iterator<Item = (Header, &Response)> + use<'_> {
    let responses = &txn.body.responses;
    let first_change = responses.iter().position(creates_revision);
    responses.iter().enumerate().map(move |(at, response)| {
        let is_before = first_change.is_some_and(|first| at < first);
        let header = Header {
            revision: txn.header.revision - i64::from(is_before),
            ..Header::default()
        };
        (header, response)
    })
}

/// Returns the message of a transaction. Go's JSON has one more level around each response than
/// protobuf has; `wrap` adds it.
fn txn_message(txn: &ClientResponse<TxnResponse>, wrap: impl Fn(Message) -> Message) -> Message {
    let message = |(header, response)| {
        let (number, name, operation) = operation(response)?;
        let body = Value::Message(operation.message(response_message(&header)));
        let operation = Message::default().field(number, name, body);
        Some(Value::Message(wrap(operation)))
    };
    let responses = with_headers(txn).filter_map(message).collect();
    response_message(&txn.header)
        .field(2, "succeeded", Value::Bool(txn.body.succeeded))
        .field(3, "responses", Value::List(responses))
}

/// A message of a watch.
#[derive(Debug, Default)]
pub struct WatchReport<'a> {
    pub header: Header,
    pub events: &'a [OwnedEvent],
    /// The oldest revision to watch from, if the watch ended because of a compaction.
    pub compact_revision: i64,
    /// Whether the watch has ended.
    pub cancelled: bool,
}

/// Returns the name of an event's kind.
pub fn event_kind(event: &OwnedEvent) -> &'static str {
    match event.kind {
        EventKind::Put => "PUT",
        EventKind::Delete => "DELETE",
    }
}

fn event_message(event: &OwnedEvent) -> Value {
    let message = Message::default()
        .field(
            1,
            "type",
            Value::Int((event.kind == EventKind::Delete).into()),
        )
        .field(2, "kv", pair_message(&event.kv))
        .field(3, "prev_kv", previous_message(event.prev_kv.as_ref()));
    Value::Message(message)
}

impl Printable for WatchReport<'_> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        for event in self.events {
            to.line(event_kind(event))?;
            event.prev_kv.iter().try_for_each(|kv| to.pair(kv))?;
            to.pair(&event.kv)?;
        }
        Ok(())
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.header_fields(&self.header)?;
        for event in self.events {
            to.field("Type", event_kind(event))?;
            let mut previous = event.prev_kv.iter();
            previous.try_for_each(|kv| to.pair_fields("Prev", kv))?;
            to.pair_fields("", &event.kv)?;
        }
        Ok(())
    }

    /// Like etcdctl, prints the Go struct `WatchResponse` and not the protobuf message.
    fn json(&self, _hex: bool) -> Value {
        let events = match self.events {
            [] => Value::Null,
            events => Value::List(events.iter().map(event_message).collect()),
        };
        let message = Message::default()
            .json_field("Header", Value::Message(header_message(&self.header)))
            .json_field("Events", events)
            .json_field("CompactRevision", Value::Int(self.compact_revision))
            .json_field("Canceled", Value::Bool(self.cancelled))
            .json_field("Created", Value::Bool(false))
            .json_field("CancelReason", Value::Text(String::new()));
        Value::Message(message)
    }

    fn protobuf(&self) -> Option<Message> {
        let events = self.events.iter().map(event_message).collect();
        let message = response_message(&self.header)
            .field(4, "canceled", Value::Bool(self.cancelled))
            .field(5, "compact_revision", Value::Int(self.compact_revision))
            .field(11, "events", Value::List(events));
        Some(message)
    }
}
