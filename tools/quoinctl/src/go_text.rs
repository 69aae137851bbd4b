//! Text as etcd's tools, which are written in Go, read and print it: integers, durations, quoted
//! strings, and words on a line.

use crate::printable::is_printable;
use quoin_etcd::go_duration;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

/// Reads the integer of a flag: `16`, `+16`, `0x10`, `0o20`, `020`, `0b10000` or `1_6`. Warns if
/// the user may have meant a decimal number with leading zeros.
pub fn parse_integer<T: TryFrom<i128>>(text: &str) -> Result<T, String> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        // Go refuses `09`, which can only be decimal.
        [b'0', ..] if !unsigned.contains(['8', '9']) => (8, unsigned),
        _ => (10, unsigned),
    };
    let is_valid = digits.chars().all(|c| c == '_' || c.is_digit(radix))
        && !unsigned.split('_').any(str::is_empty);
    let number = i128::from_str_radix(&digits.replace('_', ""), radix).ok();
    let number = number
        .filter(|_| is_valid)
        .ok_or("a whole number is expected")?;
    if let Ok(decimal) = unsigned.parse::<i128>()
        && decimal != number
    {
        eprintln!(
            "warning: {unsigned} is read as {number}: as in etcdctl, a leading 0 means octal"
        );
    }
    let number = if text.starts_with('-') {
        -number
    } else {
        number
    };
    T::try_from(number).map_err(|_| "the number is out of range".to_owned())
}

/// Reads a duration such as `1m30s` or `1.5h`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let nanos = go_duration::parse(text).and_then(|nanos| u64::try_from(nanos).ok());
    let duration = nanos.map(Duration::from_nanos);
    duration.ok_or_else(|| format!("'{text}' is not a duration such as 500ms, 5s or 1m30s"))
}

/// Writes the id of a lease in hexadecimal. A negative one has a sign, so that it can be read again.
pub fn lease_id(id: i64) -> String {
    match id {
        0.. => format!("{id:016x}"),
        _ => format!("-{:015x}", id.unsigned_abs()),
    }
}

/// Writes bytes as a Go string literal in double quotes.
pub fn quote(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' => out.extend(['\\', c]),
                '\x07' => out.push_str("\\a"),
                '\x08' => out.push_str("\\b"),
                '\x0c' => out.push_str("\\f"),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                '\x0b' => out.push_str("\\v"),
                c if (c as u32) < 0x20 || c == '\x7f' => {
                    let _ = write!(out, "\\x{:02x}", c as u32);
                }
                c if !is_printable(c) => {
                    let _ = match c as u32 {
                        code @ ..=0xffff => write!(out, "\\u{code:04x}"),
                        code => write!(out, "\\U{code:08x}"),
                    };
                }
                c => out.push(c),
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(out, "\\x{byte:02x}");
        }
    }
    out.push('"');
    out
}

/// Reads a Go string literal at the beginning of `text`, in double quotes or backquotes. Returns
/// its bytes and the text after it.
pub fn unquote(text: &str) -> Result<(Vec<u8>, &str), String> {
    if let Some(raw) = text.strip_prefix('`') {
        let (raw, rest) = raw.split_once('`').ok_or("a backquote is not closed")?;
        return Ok((raw.as_bytes().to_vec(), rest));
    }
    let mut rest = text
        .strip_prefix('"')
        .ok_or_else(|| format!("a string in double quotes is expected at '{text}'"))?;
    let mut bytes = Vec::new();
    loop {
        let end = rest
            .find(['"', '\\'])
            .ok_or_else(|| format!("a double quote is not closed: {text}"))?;
        bytes.extend_from_slice(&rest.as_bytes()[..end]);
        let escaped = rest[end..].strip_prefix('\\');
        rest = match escaped {
            Some(escaped) => unescape(escaped, &mut bytes)?,
            None => return Ok((bytes, &rest[end + 1..])),
        };
    }
}

/// Reads an escape sequence without its backslash; returns the text after it.
fn unescape<'a>(text: &'a str, into: &mut Vec<u8>) -> Result<&'a str, String> {
    let unknown = || {
        let sequence: String = text.chars().take(1).collect();
        format!("\\{sequence} is not an escape sequence; write \\\\ for a backslash")
    };
    let first = text.chars().next().ok_or_else(unknown)?;
    let single = match first {
        'a' => 0x07,
        'b' => 0x08,
        'f' => 0x0c,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 0x0b,
        '\\' | '"' | '\'' => first as u8,
        _ => {
            let (skip, length, radix) = match first {
                'x' => (1, 2, 16),
                'u' => (1, 4, 16),
                'U' => (1, 8, 16),
                '0'..='7' => (0, 3, 8),
                _ => return Err(unknown()),
            };
            let digits = text.get(skip..skip + length).ok_or_else(unknown)?;
            let number = u32::from_str_radix(digits, radix).map_err(|_| unknown())?;
            match length {
                2 | 3 => into.push(u8::try_from(number).map_err(|_| unknown())?),
                _ => {
                    let c = char::from_u32(number).ok_or_else(unknown)?;
                    into.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                }
            }
            return Ok(&text[skip + length..]);
        }
    };
    into.push(single);
    Ok(&text[1..])
}

/// Splits a line into words, at the characters for which `is_space` holds. A word in double quotes
/// may contain escape sequences, a word in single quotes is literal.
pub fn words(line: &[u8], is_space: fn(&char) -> bool) -> Result<Vec<OsString>, String> {
    let space_bytes = |bytes: &[u8]| {
        let first = text_at(&bytes[..bytes.len().min(4)]).chars().next();
        first.filter(is_space).map(char::len_utf8)
    };
    let mut words = Vec::new();
    let mut rest = line;
    while let Some((first, tail)) = rest.split_first() {
        if let Some(bytes) = space_bytes(rest) {
            rest = &rest[bytes..];
            continue;
        }
        let (word, end) = match first {
            b'"' => {
                let text = text_at(rest);
                let (word, after) = unquote(text).map_err(|why| {
                    if text.len() < rest.len() {
                        NOT_UTF8.to_owned()
                    } else {
                        why
                    }
                })?;
                (word, text.len() - after.len())
            }
            b'\'' => {
                let length = tail.iter().position(|byte| *byte == b'\'');
                let length = length.ok_or("a single quote is not closed")?;
                (tail[..length].to_vec(), length + 2)
            }
            _ => {
                let end = (0..rest.len()).find(|at| space_bytes(&rest[*at..]).is_some());
                let end = end.unwrap_or(rest.len());
                (rest[..end].to_vec(), end)
            }
        };
        words.push(OsString::from_vec(word));
        rest = &rest[end..];
    }
    Ok(words)
}

/// Why a string in double quotes is refused. Go would replace its bytes without notice.
pub const NOT_UTF8: &str = "in double quotes, write bytes that are not UTF-8 like \\xff";

/// Returns the bytes up to the first one that is not UTF-8.
fn text_at(bytes: &[u8]) -> &str {
    bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_go_does_not_print_is_escaped() {
        let hidden = "\u{202e}\u{ad}\u{200b}\u{feff}\u{e000}\u{378}\u{a0}\u{e0001}";
        let escaped = r#""\u202e\u00ad\u200b\ufeff\ue000\u0378\u00a0\U000e0001""#;
        assert_eq!(quote(hidden.as_bytes()), escaped);
        assert_eq!(quote("\u{301}é語😀".as_bytes()), "\"\u{301}é語😀\"");
    }
    use std::ffi::OsStr;

    #[test]
    fn a_duration_is_not_negative() {
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert!(parse_duration("-1s").is_err());
    }

    #[test]
    fn strings_are_quoted_as_in_go() {
        for (bytes, text) in [
            (&b"a b"[..], r#""a b""#),
            (b"\"\\\n\x01\x7f", r#""\"\\\n\x01\x7f""#),
            (b"\xff\xc3\xbc", "\"\\xff\u{fc}\""),
            ("\u{a0}\u{2028}".as_bytes(), r#""\u00a0\u2028""#),
        ] {
            assert_eq!(quote(bytes), text);
            assert_eq!(unquote(text), Ok((bytes.to_vec(), "")));
        }
        let octal = unquote(r#""\101\U0001F600" = x"#);
        assert_eq!(octal, Ok(("A\u{1F600}".as_bytes().to_vec(), " = x")));
        assert_eq!(unquote("`a\\n` b"), Ok((b"a\\n".to_vec(), " b")));
        for text in ["a", "\"a", "`a", r#""\q""#, r#""\x1""#, r#""\400""#, "\"\\"] {
            assert!(unquote(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_line_is_split_into_words() {
        let words = |line: &str| words(line.as_bytes(), char::is_ascii_whitespace);
        let split = |line| words(line).map(|words| words.join(OsStr::new("|")));
        let expected = r"put|a b|c\n d|e=f";
        assert_eq!(split(r#" put "a b"  'c\n d' e=f "#), Ok(expected.into()));
        assert_eq!(split(""), Ok("".into()));
        assert!(split("put 'a").is_err());
        assert!(split("put \"a").is_err());
    }
}
