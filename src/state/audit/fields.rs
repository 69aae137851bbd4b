//! The fields of a line. They consist of printable ASCII, whatever bytes a client has sent.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use core::net::SocketAddr;
use std::fmt::Write as _;

/// The bytes of a key that a record contains. A longer key is identified by its length and checksum.
const AUDIT_KEY_BYTES: usize = 1024;

/// Identifies a key of which a record contains only the beginning.
#[derive(Debug, Clone, Copy)]
pub(super) struct LongKey {
    length: u32,
    crc: u32,
}

/// Returns the part of a key that a record contains, and what identifies the key if it is longer.
#[inline]
pub(super) fn shorten(key: &[u8]) -> (&[u8], Option<LongKey>) {
    if key.len() <= AUDIT_KEY_BYTES {
        return (key, None);
    }
    let long = LongKey {
        length: u32::try_from(key.len()).unwrap_or(u32::MAX),
        crc: crc32fast::hash(key),
    };
    (&key[..AUDIT_KEY_BYTES], Some(long))
}

/// Fields of a JSON object, each with a comma before it.
#[derive(Debug, Clone, Default)]
pub struct JsonFields(pub(super) String);

impl JsonFields {
    #[inline]
    fn name(&mut self, name: &str) {
        self.0.push_str(",\"");
        self.0.push_str(name);
        self.0.push_str("\":");
    }

    #[inline]
    fn string(&mut self, text: &str) {
        let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) & (byte != b'"') & (byte != b'\\');
        self.0.push('"');
        // Without an early exit, the compiler checks many bytes at once.
        if text.bytes().fold(true, |all, byte| all & is_plain(byte)) {
            self.0.push_str(text);
        } else {
            for unit in text.encode_utf16() {
                match u8::try_from(unit) {
                    Ok(byte) if is_plain(byte) => self.0.push(byte.into()),
                    Ok(byte @ (b'"' | b'\\')) => self.0.extend(['\\', byte.into()]),
                    // Writing to a string cannot fail, here and below.
                    _ => _ = write!(self.0, "\\u{unit:04x}"),
                }
            }
        }
        self.0.push('"');
    }

    /// Adds a text.
    #[inline]
    pub fn text(&mut self, name: &str, text: &str) -> &mut Self {
        self.name(name);
        self.string(text);
        self
    }

    /// Adds a list of texts.
    pub fn texts(&mut self, name: &str, texts: &[String]) -> &mut Self {
        self.name(name);
        self.0.push('[');
        for (at, text) in texts.iter().enumerate() {
            if at > 0 {
                self.0.push(',');
            }
            self.string(text);
        }
        self.0.push(']');
        self
    }

    /// Adds a number.
    #[inline]
    pub fn number(&mut self, name: &str, number: u64) -> &mut Self {
        self.name(name);
        let _ = write!(self.0, "{number}");
        self
    }

    /// Adds a field whose value is `true`, if it `is_set`.
    pub fn flag(&mut self, name: &str, is_set: bool) -> &mut Self {
        if is_set {
            self.name(name);
            self.0.push_str("true");
        }
        self
    }

    /// Adds the id of a member or of a cluster, as quoinctl prints it.
    pub fn id(&mut self, name: &str, id: u64) -> &mut Self {
        self.text(name, &format!("{id:x}"))
    }

    /// Adds the id of a lease as quoinctl prints it, unless it is 0.
    #[inline]
    pub fn lease(&mut self, id: i64) -> &mut Self {
        let _ = match id {
            0 => Ok(()),
            1.. => write!(self.0, ",\"lease\":\"{id:016x}\""),
            _ => write!(self.0, ",\"lease\":\"-{:015x}\"", id.unsigned_abs()),
        };
        self
    }

    /// Adds the user and the address of a client, as far as they are known.
    pub fn client(&mut self, user: &str, address: Option<SocketAddr>) -> &mut Self {
        if !user.is_empty() {
            self.bytes("user", user.as_bytes());
        }
        if let Some(address) = address {
            let _ = write!(self.0, ",\"address\":\"{address}\"");
        }
        self
    }

    /// Adds a key, or a name of any length.
    pub fn bytes(&mut self, name: &str, bytes: &[u8]) -> &mut Self {
        let (kept, long) = shorten(bytes);
        self.shortened(name, kept, long)
    }

    /// Adds a key or an interval, as a range request names it.
    pub fn keys(&mut self, key: &[u8], range_end: &[u8]) -> &mut Self {
        self.bytes("key", key);
        match range_end {
            [] => self,
            end => self.bytes("range_end", end),
        }
    }

    /// Adds the result of [`shorten`].
    #[inline]
    pub(super) fn shortened(
        &mut self,
        name: &str,
        kept: &[u8],
        long: Option<LongKey>,
    ) -> &mut Self {
        let Some(LongKey { length, crc }) = long else {
            return self.whole(name, kept);
        };
        self.whole(&format!("{name}_start"), kept)
            .number(&format!("{name}_length"), length.into())
            .number(&format!("{name}_crc32"), crc.into())
    }

    #[inline]
    fn whole(&mut self, name: &str, bytes: &[u8]) -> &mut Self {
        match str::from_utf8(bytes) {
            Ok(text) => self.text(name, text),
            Err(_) => self.text(&format!("{name}_base64"), &STANDARD.encode(bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;

    fn parse(key: &[u8]) -> Value {
        let mut fields = JsonFields::default();
        fields.bytes("key", key);
        assert!(fields.0.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
        serde_json::from_str(&format!("{{{}}}", &fields.0[1..])).unwrap()
    }

    proptest! {
        #[test]
        fn any_text_and_any_bytes_can_be_read_back(text in "(?s).{0,40}", bytes: Vec<u8>) {
            prop_assert_eq!(&parse(text.as_bytes())["key"], &Value::from(text));
            let line = parse(&bytes);
            let read = match line["key"].as_str() {
                Some(text) => text.as_bytes().to_vec(),
                None => STANDARD.decode(line["key_base64"].as_str().unwrap()).unwrap(),
            };
            prop_assert_eq!(read, bytes);
        }
    }

    #[test]
    fn long_keys_with_the_same_beginning_differ() {
        let start = "k".repeat(AUDIT_KEY_BYTES);
        assert_eq!(parse(start.as_bytes())["key"], start);
        let [a, b] = ["a", "b"].map(|end| parse(format!("{start}{end}").as_bytes()));
        assert_eq!(a["key_start"], start);
        assert_eq!(a["key_length"], AUDIT_KEY_BYTES + 1);
        assert_ne!(a["key_crc32"], b["key_crc32"]);
    }
}
