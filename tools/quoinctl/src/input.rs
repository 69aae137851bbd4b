//! Reads lines of text as editors and shells save them: in UTF-8 or UTF-16, with or without a byte
//! order mark, and with or without carriage returns.

use std::io::{self, BufRead, Read as _};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// The longest line. A file that is not text may have no line breaks at all.
const LINE_BYTES_MAX: usize = 1 << 30;

/// How many lines of standard input were read.
static STDIN_LINES: AtomicUsize = AtomicUsize::new(0);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    /// UTF-8; other bytes are passed on.
    Bytes,
    /// What `>` writes in Windows PowerShell.
    Utf16Little,
    Utf16Big,
}

/// A line in UTF-8, without its line break.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    pub bytes: Vec<u8>,
    /// False if the input ends without a line break.
    pub is_complete: bool,
}

/// Returns the next line of standard input; `None` at its end. All callers share one reader, because
/// the commands of a script read the lines that follow them.
pub fn stdin_line() -> io::Result<Option<Line>> {
    static READER: Mutex<LineReader> = Mutex::new(LineReader { encoding: None });
    let mut reader = READER.lock().unwrap_or_else(PoisonError::into_inner);
    let line = reader.next(&mut io::stdin().lock())?;
    STDIN_LINES.fetch_add(usize::from(line.is_some()), Ordering::Relaxed);
    Ok(line)
}

/// Returns the number of the line that [`stdin_line`] has returned last, counted from 1.
pub fn stdin_line_number() -> usize {
    STDIN_LINES.load(Ordering::Relaxed)
}

/// Reads the lines of one input, and nothing beyond the line that it returns.
#[derive(Debug, Default)]
pub struct LineReader {
    /// `None` before the first line.
    encoding: Option<Encoding>,
}

impl LineReader {
    /// Returns the next line; `None` at the end of the input.
    pub fn next(&mut self, input: &mut dyn BufRead) -> io::Result<Option<Line>> {
        let mut input = input.take(LINE_BYTES_MAX as u64);
        let mut bytes = Vec::new();
        if input.read_until(b'\n', &mut bytes)? == 0 {
            return Ok(None);
        }
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => *self.encoding.insert(detect(&bytes)?),
        };
        if encoding != Encoding::Bytes {
            bytes = finish_utf16(&mut input, bytes, encoding)?.into_bytes();
        }
        if input.limit() == 0 {
            return Err(invalid("the line is longer than 1 GiB"));
        }
        // After `cat`, each of several files begins with its mark.
        if bytes.starts_with("\u{feff}".as_bytes()) {
            bytes.drain(..3);
        }
        let is_complete = bytes.pop_if(|last| *last == b'\n').is_some();
        bytes.pop_if(|last| *last == b'\r');
        Ok(Some(Line { bytes, is_complete }))
    }
}

/// Recognizes UTF-16 by its byte order mark, or by the zero byte in a first character from ASCII.
fn detect(first: &[u8]) -> io::Result<Encoding> {
    match first {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, ..] | [_, 0, 0, 0, ..] => Err(invalid(
            "the input is UTF-32, or not text; convert it to UTF-8",
        )),
        [0xff, 0xfe, ..] | [_, 0, ..] => Ok(Encoding::Utf16Little),
        [0xfe, 0xff, ..] | [0, _, ..] => Ok(Encoding::Utf16Big),
        _ => Ok(Encoding::Bytes),
    }
}

/// Reads the rest of a line that begins with `bytes`: the byte of a line feed is also a half of other
/// characters.
fn finish_utf16(
    input: &mut dyn BufRead,
    mut bytes: Vec<u8>,
    order: Encoding,
) -> io::Result<String> {
    let unit = |pair: &[u8; 2]| match order {
        Encoding::Utf16Big => u16::from_be_bytes(*pair),
        _ => u16::from_le_bytes(*pair),
    };
    loop {
        if bytes.len() % 2 == 1 && input.take(1).read_to_end(&mut bytes)? == 0 {
            return Err(invalid(
                "the input ends in the middle of a UTF-16 character",
            ));
        }
        let is_complete = bytes.last_chunk().map(unit) == Some(u16::from(b'\n'));
        if is_complete || input.read_until(b'\n', &mut bytes)? == 0 {
            let text = char::decode_utf16(bytes.as_chunks().0.iter().map(unit));
            return text
                .collect::<Result<_, _>>()
                .map_err(|_| invalid("the line is not valid UTF-16"));
        }
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(mut input: &[u8]) -> io::Result<Vec<(Vec<u8>, bool)>> {
        let mut reader = LineReader::default();
        let lines = std::iter::from_fn(|| reader.next(&mut input).transpose());
        lines
            .map(|line| line.map(|it| (it.bytes, it.is_complete)))
            .collect()
    }

    #[test]
    fn all_encodings_have_the_same_lines() {
        // In UTF-16, these characters contain the byte of a line feed.
        let second = "\u{10a}\u{a00}\u{100}\u{a0a}\u{1f60a}";
        let expected = [("a", true), (second, true), ("", true), ("z", false)];
        let expected = expected.map(|(line, is_complete)| (line.into(), is_complete));
        for (mark, end) in [("", "\n"), ("\u{feff}", "\n"), ("\u{feff}", "\r\n")] {
            let text = format!("{mark}a{end}{second}{end}{end}z");
            let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
            for input in [
                text.clone().into_bytes(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ] {
                assert_eq!(lines(&input).expect("valid"), expected, "{input:?}");
            }
        }
    }

    #[test]
    fn damaged_text_is_refused() {
        for input in [
            &b"\xff\xfea"[..],
            b"\xff\xfe\x00\xd8\n\0",
            b"\xff\xfe\0\0a\0\0\0",
        ] {
            assert!(lines(input).is_err(), "{input:?}");
        }
    }
}
