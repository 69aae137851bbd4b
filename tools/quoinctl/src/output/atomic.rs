//! Prints the responses of add, append and claim. Their messages are those of `docs/reference/quoin.proto`.

use super::kv::{Operation, pair_messages};
use super::{Message, Printer, Value};
use crate::go_text::quote;
use quoin_protocol::api::{AddResponse, AppendResponse, ClaimResponse, OutOfBoundsResponse};
use std::io;

impl Operation for AddResponse {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line(self.sum)
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.field("Sum", self.sum)
    }

    fn message(&self, header: Message) -> Message {
        header.explicit_field(2, "sum", Value::Int(self.sum))
    }
}

impl Operation for OutOfBoundsResponse {
    /// Prints nothing, so that no script takes it for a sum. The command's error has the reason.
    fn simple(&self, _to: &mut Printer<'_>) -> io::Result<()> {
        Ok(())
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.field("OutOfBounds", true)?;
        to.field("Key", quote(&self.key))?;
        to.field("Value", self.value)?;
        to.field("AboveCeiling", self.above_ceiling)
    }

    fn message(&self, header: Message) -> Message {
        let refusal = Message::default()
            .field(1, "key", Value::Bytes(self.key.clone()))
            .field(2, "value", Value::Int(self.value))
            .field(3, "above_ceiling", Value::Bool(self.above_ceiling));
        header.field(4, "out_of_bounds", Value::Message(refusal))
    }
}

impl Operation for AppendResponse {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.key(&self.key)
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.field("Key", quote(&self.key))
    }

    fn message(&self, header: Message) -> Message {
        header.field(2, "key", Value::Bytes(self.key.clone()))
    }
}

impl Operation for ClaimResponse {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.kvs.iter().try_for_each(|kv| to.pair(kv))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.kvs.iter().try_for_each(|kv| to.pair_fields("", kv))
    }

    fn message(&self, header: Message) -> Message {
        header.field(2, "kvs", pair_messages(&self.kvs))
    }
}
