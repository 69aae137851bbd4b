//! Converts protobuf messages to JSON.

use super::schema::{Field, FieldType};
use crate::pb::{Fields, Malformed, Value};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;
use std::fmt::Write as _;

/// Converts a protobuf message to text and appends it to `text`.
pub fn put_json(text: &mut String, fields: &[Field], message: &[u8]) -> Result<(), Malformed> {
    let mut values = Vec::new();
    let mut reader = Fields::of(message);
    while let Some(value) = reader.field()? {
        values.push(value);
    }
    text.push('{');
    let mut first = true;
    for field in fields {
        let mut of_field = values.iter().filter(|(number, _)| *number == field.number);
        if field.repeated {
            let mut items = of_field.peekable();
            if items.peek().is_none() {
                continue;
            }
            put_name(text, field, &mut first);
            for (at, (_, value)) in items.enumerate() {
                text.push(if at == 0 { '[' } else { ',' });
                put_json_value(text, field, *value)?;
            }
            text.push(']');
        } else if let Some((_, value)) = of_field.next_back() {
            put_name(text, field, &mut first);
            put_json_value(text, field, *value)?;
        }
    }
    text.push('}');
    Ok(())
}

pub(super) fn put_name(text: &mut String, field: &Field, first: &mut bool) {
    if !std::mem::take(first) {
        text.push(',');
    }
    // Writing to a string cannot fail, here and below.
    let _ = write!(text, "\"{}\":", field.name);
}

pub(super) fn put_json_value(
    text: &mut String,
    field: &Field,
    value: Value<'_>,
) -> Result<(), Malformed> {
    let number = value.number().unwrap_or(0);
    let bytes = value.bytes().unwrap_or(b"");
    let _ = match field.kind {
        FieldType::Bytes => {
            text.push('"');
            STANDARD.encode_string(bytes, text);
            text.push('"');
            Ok(())
        }
        FieldType::Text => write!(text, "{}", quoted(&String::from_utf8_lossy(bytes))),
        FieldType::Int64 => write!(text, "\"{}\"", number as i64),
        FieldType::Uint64 => write!(text, "\"{number}\""),
        FieldType::Uint32 => write!(text, "{}", number as u32),
        FieldType::Bool => write!(text, "{}", number != 0),
        FieldType::Enum(names) => match usize::try_from(number).ok().and_then(|at| names.get(at)) {
            Some(name) => write!(text, "\"{name}\""),
            None => write!(text, "{}", number as i32),
        },
        FieldType::Message(fields) => return put_json(text, fields, bytes),
    };
    Ok(())
}

/// Returns a string as JSON, with quotes.
pub fn quoted(text: &str) -> String {
    Json::from(text).to_string()
}
