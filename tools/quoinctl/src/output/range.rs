//! Prints the response to a range while its pairs arrive. The bytes are those of the whole response.

use super::kv::{pair_message, summary_fields, summary_message};
use super::{Format, Message, Output, Value, response_message};
use crate::error::CommandError;
use quoin_protocol::api::{Header, OwnedKeyValue, RangeSummary};
use std::io;

/// The first byte of a pair in protobuf. A message that ends with it is invalid.
const PAIR_TAG: u8 = 2 << 3 | 2;

/// Prints the next pair of a range.
pub type PrintPair<'p> = dyn FnMut(OwnedKeyValue) -> Result<(), CommandError> + 'p;

impl Output<'_> {
    /// Prints a range whose pairs `read` passes on, before it returns the rest of the response.
    ///
    /// If `read` fails, JSON and protobuf are left invalid, and the fields lack their last two. The simple format
    /// has no end, so only the exit code shows the failure.
    pub fn print_range(
        &mut self,
        header: &Header,
        read: impl FnOnce(&mut PrintPair<'_>) -> Result<RangeSummary, CommandError>,
    ) -> Result<(), CommandError> {
        self.refuse_table()?;
        self.begin_range(header)?;
        let mut has_pairs = false;
        let summary = read(&mut |pair| {
            let is_first = !std::mem::replace(&mut has_pairs, true);
            Ok(self.range_pair(&pair, is_first)?)
        });
        if summary.is_err() && self.format == Format::Protobuf {
            // If this fails, too, the first error is the cause.
            let _ = self.printer.to.write_all(&[PAIR_TAG]);
        }
        Ok(self.end_range(summary?, has_pairs)?)
    }

    fn begin_range(&mut self, header: &Header) -> io::Result<()> {
        let printer = &mut self.printer;
        let head = response_message(header);
        match self.format {
            Format::Fields => printer.header_fields(header),
            Format::Json => write!(printer.to, "{{{}", json_members(head)),
            Format::Protobuf => printer.to.write_all(&head.to_protobuf()),
            Format::Simple | Format::Table => Ok(()),
        }
    }

    fn range_pair(&mut self, pair: &OwnedKeyValue, is_first: bool) -> io::Result<()> {
        let printer = &mut self.printer;
        match self.format {
            Format::Fields => printer.pair_fields("", pair),
            Format::Json => {
                let before = if is_first { r#","kvs":["# } else { "," };
                write!(printer.to, "{before}{}", pair_message(pair).to_json())
            }
            Format::Protobuf => {
                let element = Message::default().field(2, "kvs", pair_message(pair));
                printer.to.write_all(&element.to_protobuf())
            }
            Format::Simple | Format::Table => printer.pair(pair),
        }
    }

    fn end_range(&mut self, summary: RangeSummary, has_pairs: bool) -> io::Result<()> {
        let printer = &mut self.printer;
        let tail = summary_message(Message::default(), summary);
        match self.format {
            Format::Fields => summary_fields(printer, summary),
            Format::Json => {
                let members = json_members(tail);
                let end_of_pairs = if has_pairs { "]" } else { "" };
                let comma = if members.is_empty() { "" } else { "," };
                writeln!(printer.to, "{end_of_pairs}{comma}{members}}}")
            }
            Format::Protobuf => printer.to.write_all(&tail.to_protobuf()),
            Format::Simple | Format::Table => Ok(()),
        }
    }
}

/// Returns a message in JSON, without its outer braces.
fn json_members(message: Message) -> String {
    let object = Value::Message(message).to_json();
    object[1..object.len() - 1].to_owned()
}
