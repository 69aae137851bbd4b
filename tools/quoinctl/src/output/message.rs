//! Messages with named and numbered fields, written as JSON or as protobuf, as etcdctl does.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin_etcd::pb::{put_element, put_explicit};
use std::fmt::Write as _;

/// The value of a field.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Int(i64),
    Uint(u64),
    Bool(bool),
    Bytes(Vec<u8>),
    Text(String),
    Message(Message),
    /// A repeated field.
    List(Vec<Value>),
    /// A list or message that is missing, where Go prints `null`.
    Null,
}

impl Value {
    pub fn to_json(&self) -> String {
        let mut out = String::new();
        write_json(self, &mut out);
        out
    }
}

#[derive(Debug, Clone, PartialEq)]
struct Field {
    name: &'static str,
    /// The number in protobuf; 0 if the field exists only in JSON.
    number: u32,
    value: Value,
    /// Whether the field is written even if its value is 0 or empty.
    always: bool,
}

/// A message: its fields in order.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Message {
    fields: Vec<Field>,
}

impl Message {
    /// Adds a field that is left out if its value is 0 or empty.
    pub fn field(mut self, number: u32, name: &'static str, value: Value) -> Message {
        self.fields.push(Field {
            name,
            number,
            value,
            always: false,
        });
        self
    }

    /// Adds a field that is written even if its value is 0 or empty, as that of a oneof is.
    pub fn explicit_field(mut self, number: u32, name: &'static str, value: Value) -> Message {
        self.fields.push(Field {
            name,
            number,
            value,
            always: true,
        });
        self
    }

    /// Adds a field that JSON always contains, and protobuf never.
    pub fn json_field(self, name: &'static str, value: Value) -> Message {
        self.explicit_field(0, name, value)
    }

    pub fn to_protobuf(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let fields = self.fields.iter().filter(|field| field.number != 0);
        for field in fields {
            match &field.value {
                Value::List(values) => {
                    for value in values {
                        encode(field.number, value, &mut out);
                    }
                }
                value if !field.always && is_default(value) => {}
                value => encode(field.number, value, &mut out),
            }
        }
        out
    }
}

/// Whether a field with this value is left out. Empty messages are not left out.
fn is_default(value: &Value) -> bool {
    match value {
        Value::Int(number) => *number == 0,
        Value::Uint(number) => *number == 0,
        Value::Bool(is_set) => !is_set,
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::Text(text) => text.is_empty(),
        Value::List(values) => values.is_empty(),
        Value::Null => true,
        Value::Message(_) => false,
    }
}

fn write_object(message: &Message, out: &mut String) {
    let mut separator = '{';
    for field in &message.fields {
        if field.always || !is_default(&field.value) {
            out.push(separator);
            // No name needs an escape, and a long range has millions of them.
            out.extend(["\"", field.name, "\":"]);
            write_json(&field.value, out);
            separator = ',';
        }
    }
    out.push_str(if separator == '{' { "{}" } else { "}" });
}

fn write_json(value: &Value, out: &mut String) {
    match value {
        Value::Int(number) => {
            let _ = write!(out, "{number}");
        }
        Value::Uint(number) => {
            let _ = write!(out, "{number}");
        }
        Value::Bool(is_set) => out.push_str(if *is_set { "true" } else { "false" }),
        Value::Bytes(bytes) => {
            out.push('"');
            STANDARD.encode_string(bytes, out);
            out.push('"');
        }
        Value::Text(text) => write_text(text, out),
        Value::Message(message) => write_object(message, out),
        Value::List(values) => {
            out.push('[');
            for (at, value) in values.iter().enumerate() {
                if at > 0 {
                    out.push(',');
                }
                write_json(value, out);
            }
            out.push(']');
        }
        Value::Null => out.push_str("null"),
    }
}

/// Writes a JSON string; like Go, it also escapes what has a meaning in HTML.
fn write_text(text: &str, out: &mut String) {
    for c in serde_json::Value::from(text).to_string().chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                let _ = write!(out, "\\u{:04x}", c as u32);
            }
            c => out.push(c),
        }
    }
}

fn encode(number: u32, value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Int(value) => put_explicit(out, number, *value as u64),
        Value::Uint(value) => put_explicit(out, number, *value),
        Value::Bool(is_set) => put_explicit(out, number, u64::from(*is_set)),
        Value::Bytes(bytes) => put_element(out, number, bytes),
        Value::Text(text) => put_element(out, number, text.as_bytes()),
        Value::Message(message) => put_element(out, number, &message.to_protobuf()),
        // Protobuf has no lists of lists.
        Value::List(_) | Value::Null => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Message {
        let pair = Message::default()
            .field(1, "key", Value::Bytes(b"a<".to_vec()))
            .field(2, "version", Value::Int(300))
            .field(3, "lease", Value::Int(0));
        Message::default()
            .field(1, "kvs", Value::List(vec![Value::Message(pair)]))
            .field(2, "more", Value::Bool(false))
            .json_field("name", Value::Text("<\n\"\u{fc}".to_owned()))
            .json_field("events", Value::Null)
    }

    #[test]
    fn json_is_that_of_go() {
        let expected =
            r#"{"kvs":[{"key":"YTw=","version":300}],"name":"\u003c\n\"ü","events":null}"#;
        assert_eq!(Value::Message(sample()).to_json(), expected);
        assert_eq!(Value::Message(Message::default()).to_json(), "{}");
    }

    #[test]
    fn protobuf_leaves_out_what_is_zero() {
        let expected = [0x0a, 7, 0x0a, 2, b'a', b'<', 0x10, 0xac, 0x02];
        assert_eq!(sample().to_protobuf(), expected);
        let negative = Message::default().field(1, "id", Value::Int(-1));
        assert_eq!(negative.to_protobuf().len(), 11);
    }
}
