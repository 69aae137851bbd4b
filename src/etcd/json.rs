//! Protobuf's JSON mapping in both directions, driven by the tables of `schema`.
//!
//! Input may use the field names of etcd's `.proto` files or lowerCamelCase; output uses those of
//! the files. 64-bit integers are strings, bytes are base64, and enums are names. Unknown names are
//! ignored, except by [`to_protobuf_strictly`]. Text that etcd's parsers refuse is refused here with
//! the same messages.

mod read;
pub mod schema;
mod split;
mod stream_writer;
mod write;

pub use split::Splitter;
pub use stream_writer::JsonStreamWriter;
pub use write::{put_json, quoted};

use crate::pb::{put_bytes, put_element, put_explicit, put_u64};
use base64::Engine as _;
use base64::alphabet::{Alphabet, STANDARD as PLAIN, URL_SAFE};
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::engine::{DecodePaddingMode, general_purpose::NO_PAD};
use read::{Reader, Token, first_value, integer, leading_number};
use schema::{Field, FieldType};

/// How deep messages may nest; a transaction within a transaction takes two levels. The store
/// accepts only 32 nested transactions; for more, it returns the same error as this parser.
const DEPTH_MAX: usize = 80;

const TOO_DEEP: &str = "etcdserver: too many operations in txn request";

/// What happens to the name of a field or of an enum's value that the tables lack.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unknown {
    Ignored,
    Refused,
}

/// Converts the text of a message to protobuf. Ignores anything after the message.
pub fn to_protobuf(fields: &[Field], text: &[u8]) -> Result<Vec<u8>, String> {
    convert(fields, text, Unknown::Ignored)
}

/// Like [`to_protobuf`], but refuses unknown names.
pub fn to_protobuf_strictly(fields: &[Field], text: &[u8]) -> Result<Vec<u8>, String> {
    convert(fields, text, Unknown::Refused)
}

fn convert(fields: &[Field], text: &[u8], unknown: Unknown) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    // As in etcd, an empty body is a message without fields.
    if let Some(value) = first_value(text)? {
        put_object(&mut out, fields, &mut Reader::of(value), unknown, DEPTH_MAX)?;
    }
    Ok(out)
}

fn put_object(
    out: &mut Vec<u8>,
    fields: &[Field],
    reader: &mut Reader<'_>,
    unknown: Unknown,
    depth: usize,
) -> Result<(), String> {
    let depth = depth.checked_sub(1).ok_or(TOO_DEEP)?;
    let Token::Object = reader.token()? else {
        return Err(reader.unexpected());
    };
    // The field numbers seen so far, as bits.
    let mut seen = 0u128;
    // Whether a field of the message's oneof was set; no message has more than one oneof.
    let mut chosen = false;
    while !reader.consume_close() {
        let Token::Text(name) = reader.token()? else {
            return Err(reader.unexpected());
        };
        let Some(field) = fields.iter().find(|field| is_name(field.name, &name)) else {
            if unknown == Unknown::Refused {
                return Err(reader.error(&format!("unknown field {}", reader.raw())));
            }
            reader.skip_value()?;
            continue;
        };
        let bit = 1u128.checked_shl(field.number).unwrap_or(0);
        if seen & bit != 0 {
            return Err(reader.error(&format!("duplicate field {}", reader.raw())));
        }
        seen |= bit;
        if reader.consume_null() {
            continue;
        }
        if let Some(choice) = field.oneof
            && std::mem::replace(&mut chosen, true)
        {
            let text = format!(
                "error parsing {}, oneof {choice} is already set",
                reader.raw()
            );
            return Err(reader.error(&text));
        }
        if !field.repeated {
            put_value(out, field, reader, unknown, depth)?;
            continue;
        }
        let Token::List = reader.token()? else {
            return Err(reader.unexpected());
        };
        while !reader.consume_close() {
            put_value(out, field, reader, unknown, depth)?;
        }
    }
    Ok(())
}

/// Whether a name matches a field, either as in etcd's `.proto` files or in lowerCamelCase.
fn is_name(field: &str, name: &str) -> bool {
    field == name || lower_camel_case(field).eq(name.chars())
}

/// Returns the characters of a field's name in lowerCamelCase.
fn lower_camel_case(field: &str) -> impl Iterator<Item = char> {
    let mut begins = false;
    field.chars().filter_map(move |letter| match letter {
        '_' => {
            begins = true;
            None
        }
        letter if std::mem::take(&mut begins) => Some(letter.to_ascii_uppercase()),
        letter => Some(letter),
    })
}

fn put_value(
    out: &mut Vec<u8>,
    field: &Field,
    reader: &mut Reader<'_>,
    unknown: Unknown,
    depth: usize,
) -> Result<(), String> {
    if let FieldType::Message(fields) = field.kind {
        let mut message = Vec::new();
        put_object(&mut message, fields, reader, unknown, depth)?;
        put_element(out, field.number, &message);
        return Ok(());
    }
    let token = reader.token()?;
    let put = match (field.kind, &token) {
        (FieldType::Bytes, Token::Text(text)) => {
            decode_base64(text).map(|bytes| put_text(out, field, &bytes))
        }
        (FieldType::Text, Token::Text(text)) => {
            put_text(out, field, text.as_bytes());
            Some(())
        }
        (FieldType::Int64, token) => {
            number::<i64>(token).map(|number| put_number(out, field, number as u64))
        }
        (FieldType::Uint64, token) => {
            number::<u64>(token).map(|number| put_number(out, field, number))
        }
        (FieldType::Uint32, token) => {
            number::<u32>(token).map(|number| put_number(out, field, u64::from(number)))
        }
        (FieldType::Bool, Token::Bool(value)) => {
            put_number(out, field, u64::from(*value));
            Some(())
        }
        (FieldType::Enum(names), Token::Text(text)) => {
            let number = names.iter().position(|name| name == text);
            let put = number.map(|number| put_number(out, field, number as u64));
            put.or((unknown == Unknown::Ignored).then_some(()))
        }
        (FieldType::Enum(_), Token::Number(_)) => {
            number::<i32>(&token).map(|number| put_number(out, field, i64::from(number) as u64))
        }
        _ => None,
    };
    put.ok_or_else(|| {
        let kind = match field.kind {
            FieldType::Bytes => "bytes",
            FieldType::Text => "string",
            FieldType::Int64 => "int64",
            FieldType::Uint64 => "uint64",
            FieldType::Uint32 => "uint32",
            FieldType::Bool => "bool",
            FieldType::Enum(_) => "enum",
            FieldType::Message(_) => "message",
        };
        let name = lower_camel_case(field.name).collect::<String>();
        let raw = reader.raw();
        reader.error(&format!("invalid value for {kind} field {name}: {raw}"))
    })
}

/// Parses an integer, which may also be given as a string.
fn number<T: std::str::FromStr>(token: &Token<'_>) -> Option<T> {
    let number = match token {
        Token::Number(number) => number,
        Token::Text(text) if text.trim().len() == text.len() => leading_number(text)?,
        _ => return None,
    };
    integer(number)?.parse().ok()
}

/// Omits 0, the default, unless the field is repeated or optional.
fn put_number(out: &mut Vec<u8>, field: &Field, number: u64) {
    if field.repeated || field.optional {
        put_explicit(out, field.number, number);
    } else {
        put_u64(out, field.number, number);
    }
}

/// Appends a text or bytes. An empty value is the default, and is omitted unless the field is
/// repeated.
fn put_text(out: &mut Vec<u8>, field: &Field, bytes: &[u8]) {
    if field.repeated {
        put_element(out, field.number, bytes)
    } else {
        put_bytes(out, field.number, bytes)
    }
}

/// Decodes base64 in either alphabet, with padding if the length is a multiple of four, otherwise
/// without. As in Go, line breaks are ignored, and so are the unused bits of the last character.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let alphabet: &Alphabet = if text.contains(['-', '_']) {
        &URL_SAFE
    } else {
        &PLAIN
    };
    let padding = match text.len() % 4 {
        0 => DecodePaddingMode::RequireCanonical,
        _ => DecodePaddingMode::RequireNone,
    };
    let config: GeneralPurposeConfig = NO_PAD
        .with_decode_padding_mode(padding)
        .with_decode_allow_trailing_bits(true);
    let engine = GeneralPurpose::new(alphabet, config);
    if text.contains(['\r', '\n']) {
        engine.decode(text.replace(['\r', '\n'], "")).ok()
    } else {
        engine.decode(text).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::schema::GATEWAY_CALLS;
    use super::*;
    use crate::decode;

    fn path(name: &str) -> &'static schema::GatewayCall {
        GATEWAY_CALLS
            .iter()
            .find(|(path, ..)| *path == name)
            .unwrap()
    }

    #[test]
    fn both_spellings_of_names_and_numbers_are_read() {
        let (_, method, fields, _) = path("/kv/range");
        let read = |text: &str| to_protobuf(fields, text.as_bytes());
        let snake = read(
            r#"{"key":"Zm9v","range_end":"_w","limit":"5","sort_order":"DESCEND","keys_only":true,"x":[1]}"#,
        );
        let lower_camel_case = read(
            r#"{"keysOnly":true,"sortOrder":2,"limit":5,"rangeEnd":"/w==","key":"Zm9v","sort_target":"NEW"}"#,
        );
        let decoded = |message: &[u8]| format!("{:?}", decode(*method, message).unwrap());
        assert_eq!(
            decoded(&snake.unwrap()),
            decoded(&lower_camel_case.unwrap())
        );
        assert_eq!(read(" "), Ok(Vec::new()));
        for wrong in [
            "{",
            "[]",
            r#"{"key":"%"}"#,
            r#"{"key":1}"#,
            r#"{"limit":"x"}"#,
            r#"{"limit":[1]}"#,
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
        let trailing = read(r#" {"limit":5} trailing"#);
        assert_eq!(trailing, read(r#"{"limit":5}"#));
    }

    #[test]
    fn numbers_and_bytes_are_read_as_etcd_reads_them() {
        let (_, method, fields, _) = path("/kv/put");
        let put = |text: String| -> Result<(Vec<u8>, i64), String> {
            let message = to_protobuf(fields, text.as_bytes())?;
            match decode(*method, &message).unwrap().unwrap().request {
                quoin_protocol::api::Request::Put(put) => Ok((put.key.to_vec(), put.lease)),
                other => panic!("{other:?}"),
            }
        };
        for (text, number) in [
            ("1.0", 1),
            ("1e0", 1),
            (r#""1.0""#, 1),
            ("9.9e1", 99),
            ("-0", 0),
            ("0.0", 0),
            (r#""-0""#, 0),
            (r#""1 2""#, 1),
            (r#""\u0031""#, 1),
            ("9.223372036854775807e18", i64::MAX),
            ("-9223372036854775808", i64::MIN),
        ] {
            let lease = put(format!(r#"{{"lease":{text}}}"#)).map(|(_, lease)| lease);
            assert_eq!(lease, Ok(number), "{text}");
        }
        for text in [
            r#""+1""#,
            r#""01""#,
            r#"" 1""#,
            r#""1\n""#,
            r#""""#,
            "1.5",
            "9223372036854775808",
            "1e19",
            "true",
        ] {
            let said = put(format!(r#"{{"lease":{text}}}"#));
            let expected =
                format!("proto: (line 1:10): invalid value for int64 field lease: {text}");
            assert_eq!(said, Err(expected));
        }
        for (text, bytes) in [
            ("YR==", &b"a"[..]),
            ("Zm9", b"fo"),
            ("Zm8=", b"fo"),
            ("Zm9v\\n", b"foo"),
            ("Zm\\r\\n9v", b"foo"),
            ("-_8", b"\xfb\xff"),
            ("+/8=", b"\xfb\xff"),
            ("", b""),
        ] {
            let key = put(format!(r#"{{"key":"{text}"}}"#)).map(|(key, _)| key);
            assert_eq!(key, Ok(bytes.to_vec()), "{text}");
        }
        for text in [
            "Zg=", "Z", "-/+_", "====", "Zm 9v", "Zg==Zg==", "Zm9v====", "é",
        ] {
            assert!(put(format!(r#"{{"key":"{text}"}}"#)).is_err(), "{text}");
        }
    }

    /// The error messages are those of etcd 3.7.3.
    #[test]
    fn a_message_says_each_thing_once() {
        let said = |name: &str, text: &str| {
            let (_, _, fields, _) = path(name);
            to_protobuf(fields, text.as_bytes()).map(|_| ())
        };
        for (name, text, expected) in [
            (
                "/kv/put",
                r#"{"key":"Zm9v","key":"YQ=="}"#,
                r#"proto: (line 1:15): duplicate field "key""#,
            ),
            (
                "/kv/put",
                "{\"é\":[1],\n \"prev_kv\":null,\"prevKv\":null}",
                r#"proto: (line 2:17): duplicate field "prevKv""#,
            ),
            (
                "/kv/txn",
                r#"{"success":[{"request_put":{},"request_range":{}}]}"#,
                r#"proto: (line 1:31): error parsing "request_range", oneof etcdserverpb.RequestOp.request is already set"#,
            ),
            (
                "/kv/txn",
                r#"{"compare":[{"version":0,"value":""}]}"#,
                r#"proto: (line 1:26): error parsing "value", oneof etcdserverpb.Compare.target_union is already set"#,
            ),
            (
                "/watch",
                r#"{"create_request":{},"progress_request":{}}"#,
                r#"proto: (line 1:22): error parsing "progress_request", oneof etcdserverpb.WatchRequest.request_union is already set"#,
            ),
            (
                "/kv/txn",
                r#"{"success":{}}"#,
                "proto: syntax error (line 1:12): unexpected token {",
            ),
            (
                "/kv/put",
                " null",
                "proto: syntax error (line 1:1): unexpected token null",
            ),
        ] {
            assert_eq!(said(name, text), Err(expected.to_owned()));
        }
        for (name, text) in [
            (
                "/kv/txn",
                r#"{"success":[{"request_put":{},"request_range":null}]}"#,
            ),
            ("/kv/put", r#"{"x":{"a":1,"a":[[]]},"x":2}"#),
        ] {
            assert_eq!(said(name, text), Ok(()), "{text}");
        }
        let numbers = |fields: &[Field]| fields.iter().map(|field| field.number).max();
        assert!(
            GATEWAY_CALLS
                .iter()
                .filter_map(|(_, _, fields, _)| numbers(fields))
                .max()
                < Some(128)
        );
    }

    #[test]
    fn a_filter_whose_number_is_nought_is_kept() {
        let (_, _, fields, _) = path("/watch");
        let text = br#"{"create_request":{"filters":["NOPUT",1.0]}}"#;
        let message = to_protobuf(fields, text);
        assert_eq!(message, Ok(b"\x0a\x04\x28\0\x28\x01".to_vec()));
    }

    #[test]
    fn nested_messages_go_both_ways() {
        let (_, _, fields, _) = path("/kv/txn");
        let text = r#"{"compare":[{"result":"GREATER","key":"aw==","value":""}],"success":[{"request_txn":{"failure":[{"request_put":{"key":"aw==","value":"dg==","lease":"-7"}}]}},{"request_range":{}}]}"#;
        let message = to_protobuf(fields, text.as_bytes()).unwrap();
        let mut back = String::new();
        put_json(&mut back, fields, &message).unwrap();
        assert_eq!(back, text.replace(r#","value":"""#, ""));
        let deep = format!(
            "{}{}",
            r#"{"success":[{"request_txn":"#.repeat(200),
            "}]}".repeat(200)
        );
        assert!(to_protobuf(fields, deep.as_bytes()).is_err());
    }

    #[test]
    fn answers_are_text() {
        let (_, _, _, answer) = path("/maintenance/alarm");
        let mut text = String::new();
        let message =
            b"\x0a\x02\x18\x05\x12\x0d\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x10\x01";
        put_json(&mut text, answer, message).unwrap();
        assert_eq!(
            text,
            r#"{"header":{"revision":"5"},"alarms":[{"memberID":"18446744073709551615","alarm":"NOSPACE"}]}"#
        );
        assert!(put_json(&mut text, answer, &[0x0a]).is_err());
        assert_eq!(quoted("a\"\n"), r#""a\"\n""#);
    }
}
