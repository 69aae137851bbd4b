//! Reads text as editors and shells save it: in UTF-8, or in the encoding that its byte order mark
//! names, and with or without carriage returns.

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use std::fs;
use std::io::{self, BufRead, Read as _};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// The longest line. A file that is not text may have no line breaks at all.
const LINE_BYTES_MAX: usize = 1 << 30;

/// How many lines of standard input were read.
static STDIN_LINES: AtomicUsize = AtomicUsize::new(0);

/// Returns the text of a file.
pub fn read_text(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?)
}

/// Returns the text of a whole input.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    match UTF_8.decode(bytes) {
        (text, _, false) => Ok(text.into_owned()),
        (_, encoding, true) => Err(malformed(encoding)),
    }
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
    encoding: Option<&'static Encoding>,
}

impl LineReader {
    /// Returns the next line; `None` at the end of the input.
    pub fn next(&mut self, input: &mut dyn BufRead) -> io::Result<Option<Line>> {
        let mut input = input.take(LINE_BYTES_MAX as u64);
        let mut bytes = Vec::new();
        if input.read_until(b'\n', &mut bytes)? == 0 {
            return Ok(None);
        }
        let marked = || Encoding::for_bom(&bytes).map_or(UTF_8, |(encoding, _)| encoding);
        let encoding = *self.encoding.get_or_insert_with(marked);
        // Other input is passed on, because keys and values may be any bytes, as in etcdctl.
        if encoding != UTF_8 {
            bytes = decode_line(encoding, bytes.as_slice().chain(&mut input))?;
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

/// Converts one line to UTF-8. The decoder gets single bytes, because only it can find the end of the
/// line: the byte of a line feed is also a half of other characters.
fn decode_line(encoding: &'static Encoding, input: impl BufRead) -> io::Result<Vec<u8>> {
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let (mut bytes, mut line, mut character) = (input.bytes(), Vec::new(), [0; 4]);
    loop {
        let byte = bytes.next().transpose()?;
        let is_last = byte.is_none();
        let (result, _, length) =
            decoder.decode_to_utf8_without_replacement(byte.as_slice(), &mut character, is_last);
        if result != DecoderResult::InputEmpty {
            return Err(malformed(encoding));
        }
        line.extend_from_slice(&character[..length]);
        if is_last || line.ends_with(b"\n") {
            return Ok(line);
        }
    }
}

fn malformed(encoding: &'static Encoding) -> io::Error {
    invalid(&format!("the text is not valid {}", encoding.name()))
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
        for end in ["\n", "\r\n"] {
            let text = format!("a{end}{second}{end}{end}z");
            let marked = format!("\u{feff}{text}");
            let utf16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
            for input in [
                text.clone().into_bytes(),
                marked.clone().into_bytes(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ] {
                assert_eq!(lines(&input).expect("valid"), expected, "{input:?}");
                assert_eq!(decode(&input).expect("valid"), text, "{input:?}");
            }
        }
    }

    #[test]
    fn damaged_text_is_refused() {
        for input in [&b"\xff\xfea"[..], b"\xff\xfe\x00\xd8\n\0"] {
            assert!(lines(input).is_err(), "{input:?}");
            assert!(decode(input).is_err(), "{input:?}");
        }
    }
}
