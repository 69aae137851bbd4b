//! Converts a message to text while it arrives in chunks. A chunk ends between two fields, perhaps of a nested message.

use super::schema::{Field, FieldType};
use super::write::{put_json_value, put_name};
use crate::pb::{Fields, Malformed};

/// A message whose text has begun.
#[derive(Debug)]
struct OpenMessage {
    fields: &'static [Field],
    /// The offset of its end within the outermost message.
    end: u64,
    /// Whether no field has been written yet.
    first: bool,
    /// The field whose list is open.
    list: Option<u32>,
}

impl OpenMessage {
    fn begin(text: &mut String, fields: &'static [Field], end: u64) -> OpenMessage {
        text.push('{');
        OpenMessage {
            fields,
            end,
            first: true,
            list: None,
        }
    }

    /// Writes what precedes a value of the field with this number; `None` if the schema lacks it.
    fn begin_value(&mut self, text: &mut String, number: u32) -> Option<&'static Field> {
        let field = self.fields.iter().find(|field| field.number == number)?;
        if self.list == Some(number) {
            text.push(',')
        } else {
            self.close_list(text);
            put_name(text, field, &mut self.first);
            if field.repeated {
                text.push('[');
                self.list = Some(number);
            }
        }
        Some(field)
    }

    fn close_list(&mut self, text: &mut String) {
        if self.list.take().is_some() {
            text.push(']');
        }
    }

    fn close(mut self, text: &mut String) {
        self.close_list(text);
        text.push('}');
    }
}

/// A partially converted message. Its fields must arrive in the order of the schema, and the values
/// of a repeated field one after the other.
#[derive(Debug)]
pub struct JsonStreamWriter {
    fields: &'static [Field],
    /// The outermost message comes first.
    open: Vec<OpenMessage>,
    /// The length of the chunks so far.
    received: u64,
}

impl JsonStreamWriter {
    /// Begins a message with these fields.
    pub fn new(fields: &'static [Field]) -> JsonStreamWriter {
        JsonStreamWriter {
            fields,
            open: Vec::new(),
            received: 0,
        }
    }

    /// Converts a chunk and appends it to `text`.
    pub fn put(&mut self, text: &mut String, piece: &[u8]) -> Result<(), Malformed> {
        self.begin(text);
        self.received += piece.len() as u64;
        let offset = |reader: &Fields<'_>| self.received - reader.remaining() as u64;
        let mut reader = Fields::of(piece);
        loop {
            while let Some(ended) = self.open.pop_if(|message| message.end <= offset(&reader)) {
                ended.close(text);
            }
            let message = self.open.last_mut().expect("the outermost has no end");
            if let Some((number, length)) = reader.enter_incomplete() {
                let kind = message.begin_value(text, number).map(|field| field.kind);
                let Some(FieldType::Message(fields)) = kind else {
                    return Err(Malformed("a chunk ends within a value"));
                };
                let end = offset(&reader).saturating_add(length);
                self.open.push(OpenMessage::begin(text, fields, end));
            } else if let Some((number, value)) = reader.field()? {
                if let Some(field) = message.begin_value(text, number) {
                    put_json_value(text, field, value)?;
                }
            } else {
                return Ok(());
            }
        }
    }

    /// Appends the end of the message.
    pub fn end(&mut self, text: &mut String) {
        self.begin(text);
        while let Some(message) = self.open.pop() {
            message.close(text);
        }
    }

    fn begin(&mut self, text: &mut String) {
        if self.open.is_empty() {
            self.open
                .push(OpenMessage::begin(text, self.fields, u64::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{put_json, schema::GATEWAY_CALLS};
    use super::*;
    use crate::{encode_response, message, pb};
    use quoin_protocol::api::{Header, OwnedKeyValue, RangeResponse, Response};

    /// Returns the positions at which the fields of a message end.
    fn ends(message: &[u8]) -> Vec<usize> {
        let whole = |end: &usize| pb::check(&message[..*end]).is_ok();
        (0..=message.len()).filter(whole).collect()
    }

    #[test]
    fn a_message_in_pieces_is_the_text_of_the_whole() {
        let (_, _, _, fields) = GATEWAY_CALLS
            .iter()
            .find(|path| path.0 == "/kv/range")
            .unwrap();
        let header = Header {
            cluster_id: 1,
            member_id: 2,
            revision: 3,
            raft_term: 4,
        };
        let pair = |n: u8| OwnedKeyValue {
            key: vec![b'k', n],
            value: vec![n; usize::from(n)],
            version: 1,
            ..OwnedKeyValue::default()
        };
        for pairs in [0, 1, 5] {
            let response = Response::Range(RangeResponse {
                kvs: (0..pairs).map(pair).collect(),
                more: pairs > 1,
                count: i64::from(pairs),
            });
            let mut framed = Vec::new();
            encode_response(&header, &response, &mut framed);
            let message = &framed[message::PREFIX_BYTES..];
            let mut expected = String::new();
            put_json(&mut expected, fields, message).unwrap();
            let ends = ends(message);
            assert!(ends.len() > usize::from(pairs) + 1);
            for (at, first) in ends.iter().enumerate() {
                for second in &ends[at..] {
                    let (mut text, mut pieces) = (String::new(), JsonStreamWriter::new(fields));
                    pieces.put(&mut text, &message[..*first]).unwrap();
                    pieces.put(&mut text, &message[*first..*second]).unwrap();
                    pieces.put(&mut text, &message[*second..]).unwrap();
                    pieces.end(&mut text);
                    assert_eq!(text, expected);
                }
            }
        }
        assert!(
            JsonStreamWriter::new(fields)
                .put(&mut String::new(), &[0x0a])
                .is_err()
        );
    }
}
