//! Protobuf's wire format: reads the fields of a message in place, and writes them.
//!
//! Hand-written, because requests borrow the received bytes and responses are written directly to
//! the output; generated code would copy both. Where speed does not matter, [`bytes_of`] and its like
//! are shorter than prost's structs, and [`read_fields`] can refuse unknown fields, which prost skips.

/// An invalid protobuf message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed(pub &'static str);

impl std::fmt::Display for Malformed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for Malformed {}

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const LENGTH: u64 = 2;
const GROUP: u64 = 3;
const GROUP_END: u64 = 4;
const FIXED32: u64 = 5;

/// How deep groups may nest, as in Go's parser.
const GROUPS_MAX: usize = 10_000;

/// The only error that etcd reports for an invalid message.
const INVALID: Malformed = Malformed("proto: cannot parse invalid wire-format data");

/// The value of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    /// An integer, a boolean or an enum.
    Varint(u64),
    /// Bytes, a string, a message, or packed numbers.
    Bytes(&'a [u8]),
    /// A fixed-size number or a group; no message of etcd has one.
    Other,
}

impl<'a> Value<'a> {
    /// Returns the value as `bytes`; `None` if the field has another wire type, and is therefore
    /// unknown.
    pub fn bytes(self) -> Option<&'a [u8]> {
        match self {
            Value::Bytes(bytes) => Some(bytes),
            Value::Varint(_) | Value::Other => None,
        }
    }

    /// Returns the value as `int64` or `uint64`.
    pub fn number(self) -> Option<u64> {
        match self {
            Value::Varint(number) => Some(number),
            Value::Bytes(_) | Value::Other => None,
        }
    }

    /// Sets a field of type `bytes`.
    pub fn set_bytes(self, field: &mut &'a [u8]) {
        if let Some(bytes) = self.bytes() {
            *field = bytes;
        }
    }

    /// Sets a field of type `string`, which must be valid UTF-8.
    pub fn set_string(self, field: &mut &'a [u8]) -> Result<(), Malformed> {
        if let Some(bytes) = self.bytes() {
            if std::str::from_utf8(bytes).is_err() {
                return Err(Malformed("string field contains invalid UTF-8"));
            }
            *field = bytes;
        }
        Ok(())
    }

    /// Sets a field of type `int64`.
    pub fn set_i64(self, field: &mut i64) {
        if let Some(number) = self.number() {
            *field = number as i64;
        }
    }

    /// Sets a field of type `bool`.
    pub fn set_bool(self, field: &mut bool) {
        if let Some(number) = self.number() {
            *field = number != 0;
        }
    }

    /// Sets a field of an enum type. Enums have 32 bits; longer numbers are truncated, as in every
    /// protobuf parser.
    pub fn set_enum(self, field: &mut i32) {
        if let Some(number) = self.number() {
            *field = number as i32;
        }
    }
}

/// Reads the fields of a message in the order of the bytes.
#[derive(Debug, Clone)]
pub struct Fields<'a> {
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    /// Begins to read `message`.
    pub fn of(message: &'a [u8]) -> Fields<'a> {
        Fields { rest: message }
    }

    /// Returns the number and the value of the next field; `None` at the end.
    #[inline]
    pub fn field(&mut self) -> Result<Option<(u32, Value<'a>)>, Malformed> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let (number, kind) = self.tag()?;
        let value = match kind {
            VARINT => Value::Varint(self.varint()?),
            LENGTH => {
                let length = self.varint()?;
                Value::Bytes(self.take(length)?)
            }
            FIXED64 => {
                self.take(8)?;
                Value::Other
            }
            FIXED32 => {
                self.take(4)?;
                Value::Other
            }
            GROUP => {
                self.skip_group(number)?;
                Value::Other
            }
            _ => return Err(INVALID),
        };
        Ok(Some((number, value)))
    }

    /// If the next field is longer than the remaining bytes, steps into it, and returns its number and its length.
    pub fn enter_incomplete(&mut self) -> Option<(u32, u64)> {
        let mut within = self.clone();
        let (number, kind) = within.tag().ok()?;
        let length = within.varint().ok()?;
        (kind == LENGTH && length > within.rest.len() as u64).then(|| {
            *self = within;
            (number, length)
        })
    }

    /// Returns the number of bytes that have not been read.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Skips the rest of a group, including the groups within it.
    #[cold]
    fn skip_group(&mut self, number: u32) -> Result<(), Malformed> {
        let mut open = vec![number];
        while let Some(innermost) = open.last() {
            let (number, kind) = self.tag()?;
            match kind {
                VARINT => drop(self.varint()?),
                LENGTH => {
                    let length = self.varint()?;
                    self.take(length)?;
                }
                FIXED64 => drop(self.take(8)?),
                FIXED32 => drop(self.take(4)?),
                GROUP if open.len() < GROUPS_MAX => open.push(number),
                GROUP_END if number == *innermost => drop(open.pop()),
                _ => return Err(INVALID),
            }
        }
        Ok(())
    }

    /// Reads the number and the wire type of a field.
    #[inline]
    fn tag(&mut self) -> Result<(u32, u64), Malformed> {
        let tag = self.varint()?;
        let number = u32::try_from(tag >> 3)
            .ok()
            .filter(|number| (1..1 << 29).contains(number))
            .ok_or(INVALID)?;
        Ok((number, tag & 7))
    }

    /// Returns the next packed number; `None` at the end.
    pub fn packed(&mut self) -> Result<Option<u64>, Malformed> {
        if self.rest.is_empty() {
            Ok(None)
        } else {
            self.varint().map(Some)
        }
    }

    fn take(&mut self, length: u64) -> Result<&'a [u8], Malformed> {
        let split = usize::try_from(length)
            .ok()
            .and_then(|length| self.rest.split_at_checked(length));
        let (taken, rest) = split.ok_or(INVALID)?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    fn varint(&mut self) -> Result<u64, Malformed> {
        let mut value = 0;
        for (at, byte) in self.rest.iter().enumerate().take(10) {
            value |= u64::from(byte & 0x7f) << (7 * at);
            if byte & 0x80 == 0 {
                if at == 9 && *byte > 1 {
                    return Err(INVALID);
                }
                self.rest = &self.rest[at + 1..];
                return Ok(value);
            }
        }
        Err(INVALID)
    }
}

/// Calls `read` for each field of a message; `None` if it refuses one, or the message is invalid.
pub fn read_fields<'m>(
    message: &'m [u8],
    mut read: impl FnMut(u32, Value<'m>) -> Option<()>,
) -> Option<()> {
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field().ok()? {
        read(number, value)?;
    }
    Some(())
}

/// Returns the fields of type `bytes` with these numbers; a missing one is empty.
pub fn bytes_of<const N: usize>(
    message: &[u8],
    numbers: [u32; N],
) -> Result<[&[u8]; N], Malformed> {
    values_of(message, numbers, Value::bytes)
}

/// Returns the integers and booleans with these field numbers; a missing one is 0.
pub fn numbers_of<const N: usize>(
    message: &[u8],
    numbers: [u32; N],
) -> Result<[i64; N], Malformed> {
    values_of(message, numbers, |value| Some(value.number()? as i64))
}

fn values_of<'m, T: Copy + Default, const N: usize>(
    message: &'m [u8],
    numbers: [u32; N],
    read: fn(Value<'m>) -> Option<T>,
) -> Result<[T; N], Malformed> {
    let mut found = [T::default(); N];
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        if let Some(at) = numbers.iter().position(|wanted| *wanted == number) {
            found[at] = read(value).unwrap_or(found[at]);
        }
    }
    Ok(found)
}

/// Returns the elements of a repeated field of messages.
pub fn elements_of(message: &[u8], field: u32) -> Result<Vec<&[u8]>, Malformed> {
    let mut elements = Vec::new();
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        elements.extend(value.bytes().filter(|_| number == field));
    }
    Ok(elements)
}

/// Checks that bytes are a valid message, whatever its fields.
pub fn check(message: &[u8]) -> Result<(), Malformed> {
    let mut fields = Fields::of(message);
    while fields.field()?.is_some() {}
    Ok(())
}

/// Returns the length of a varint in bytes.
#[inline]
pub fn varint_bytes(value: u64) -> usize {
    let bits = 64 - (value | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

/// Appends a varint.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends a field of type `uint64`; omits 0.
#[inline]
pub fn put_u64(out: &mut Vec<u8>, field: u32, value: u64) {
    if value != 0 {
        put_varint(out, u64::from(field) << 3 | VARINT);
        put_varint(out, value);
    }
}

/// Appends a number even if it is 0, as a repeated or optional field and a field of a oneof require.
pub fn put_explicit(out: &mut Vec<u8>, field: u32, value: u64) {
    put_varint(out, u64::from(field) << 3 | VARINT);
    put_varint(out, value);
}

/// Appends a field of type `int64`; omits 0.
#[inline]
pub fn put_i64(out: &mut Vec<u8>, field: u32, value: i64) {
    put_u64(out, field, value as u64);
}

/// Appends a field of type `bool`; omits `false`.
#[inline]
pub fn put_bool(out: &mut Vec<u8>, field: u32, value: bool) {
    put_u64(out, field, u64::from(value));
}

/// Appends a field of type `bytes` or `string`; omits an empty one.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, field: u32, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_element(out, field, bytes);
    }
}

/// Appends an element of a repeated field of type `bytes` or `string`, or an encoded message.
#[inline]
pub fn put_element(out: &mut Vec<u8>, field: u32, bytes: &[u8]) {
    begin_message(out, field, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends the tag and the length of a nested message.
#[inline]
pub fn begin_message(out: &mut Vec<u8>, field: u32, length: usize) {
    put_varint(out, u64::from(field) << 3 | LENGTH);
    put_varint(out, length as u64);
}

/// Appends a nested message whose length is known only after it has been written.
pub fn put_message(out: &mut Vec<u8>, field: u32, write: impl FnOnce(&mut Vec<u8>)) {
    put_varint(out, u64::from(field) << 3 | LENGTH);
    let at = out.len();
    out.push(0);
    write(out);
    let length = out.len() - at - 1;
    if length < 0x80 {
        out[at] = length as u8;
        return;
    }
    let mut prefix = Vec::with_capacity(10);
    put_varint(&mut prefix, length as u64);
    out.splice(at..=at, prefix);
}

/// Returns how many bytes [`put_i64`] writes for a field number below 16.
#[inline]
pub fn i64_field_len(value: i64) -> usize {
    match value {
        0 => 0,
        value => 1 + varint_bytes(value as u64),
    }
}

/// Returns how many bytes [`put_bytes`] writes for `length` bytes and a field number below 16.
#[inline]
pub fn bytes_field_len(length: usize) -> usize {
    match length {
        0 => 0,
        length => 1 + varint_bytes(length as u64) + length,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn fields(message: &[u8]) -> Result<Vec<(u32, Value<'_>)>, Malformed> {
        let mut fields = Fields::of(message);
        let mut all = Vec::new();
        while let Some(field) = fields.field()? {
            all.push(field);
        }
        Ok(all)
    }

    #[test]
    fn the_examples_of_the_format_are_read() {
        // From the documentation of the format: a = 150, and b = "testing".
        assert_eq!(
            fields(&[0x08, 0x96, 0x01]),
            Ok(vec![(1, Value::Varint(150))])
        );
        let text = b"\x12\x07testing";
        assert_eq!(fields(text), Ok(vec![(2, Value::Bytes(b"testing"))]));
        let fixed = [0x0d, 1, 2, 3, 4, 0x11, 1, 2, 3, 4, 5, 6, 7, 8];
        assert_eq!(
            fields(&fixed),
            Ok(vec![(1, Value::Other), (2, Value::Other)])
        );
    }

    #[test]
    fn what_is_no_message_is_refused() {
        for bytes in [
            &[0x08][..],
            &[0x08, 0x80],
            &[0x12, 5, 1],
            &[0x00, 0],
            &[0x0f],
            &[0x08, 255, 255, 255, 255, 255, 255, 255, 255, 255, 2],
            &[0xff; 12],
            &[0x12, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1],
            // Groups: without an end, with the end of another, an end alone, and an invalid field
            // inside.
            &[0x0b],
            &[0x0b, 0x14],
            &[0x0c],
            &[0x0b, 0x00, 1, 0x0c],
            &[0x0b, 0x12, 5, 0x0c],
        ] {
            assert_eq!(fields(bytes), Err(INVALID), "{bytes:?}");
        }
        let mut text = &b"old"[..];
        assert!(Value::Bytes(b"\xff").set_string(&mut text).is_err());
        assert_eq!(Value::Varint(1).set_string(&mut text), Ok(()));
        assert_eq!(text, b"old");
        assert_eq!(
            Value::Bytes("\u{e4}".as_bytes()).set_string(&mut text),
            Ok(())
        );
        assert_eq!(text, "\u{e4}".as_bytes());
    }

    #[test]
    fn the_last_value_of_the_right_type_is_picked() {
        let message = b"\x08\x05\x08\x07\x0a\x01a\x12\x01b\x12\x01c\x10\x09";
        assert_eq!(numbers_of(message, [1, 3]), Ok([7, 0]));
        assert_eq!(bytes_of(message, [2, 3]), Ok([&b"c"[..], b""]));
        assert_eq!(elements_of(message, 2), Ok(vec![&b"b"[..], b"c"]));
        assert_eq!(numbers_of(&message[..6], [1]), Err(INVALID));
    }

    #[test]
    fn groups_are_passed_over() {
        // A varint, bytes, fixed-size numbers, and an empty group with another field number.
        let group = [
            0x6b, 0x08, 5, 0x12, 1, b'a', 0x0d, 1, 2, 3, 4, 0x11, 1, 2, 3, 4, 5, 6, 7, 8, 0x63,
            0x64, 0x6c,
        ];
        let message = [&group[..], &[0x08, 7]].concat();
        assert_eq!(
            fields(&message),
            Ok(vec![(13, Value::Other), (1, Value::Varint(7))])
        );
        let nested = |depth: usize| [vec![0x0b; depth], vec![0x0c; depth]].concat();
        assert_eq!(fields(&nested(GROUPS_MAX)), Ok(vec![(1, Value::Other)]));
        assert_eq!(fields(&nested(GROUPS_MAX + 1)), Err(INVALID));
        assert_eq!(fields(&vec![0x0b; 1 << 20]), Err(INVALID));
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(number in any::<u64>(), field in 1u32..1000, text in prop::collection::vec(any::<u8>(), 0..300)) {
            let mut out = Vec::new();
            put_u64(&mut out, field, number);
            put_bytes(&mut out, field, &text);
            put_message(&mut out, field, |out| out.extend_from_slice(&text));
            let mut expected = Vec::new();
            if number != 0 {
                expected.push((field, Value::Varint(number)));
            }
            if !text.is_empty() {
                expected.push((field, Value::Bytes(&text)));
            }
            expected.push((field, Value::Bytes(&text)));
            prop_assert_eq!(fields(&out), Ok(expected));
            let mut varint = Vec::new();
            put_varint(&mut varint, number);
            prop_assert_eq!(varint.len(), varint_bytes(number));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = fields(&bytes);
        }
    }
}
