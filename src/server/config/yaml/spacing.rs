//! Adds white space that YAML 1.2 requires and etcd does not: a space after `key:` and a tab, a space
//! before a comment, and the indentation of further lines inside brackets or quotes. The meaning of
//! the text stays the same.

use yaml_rust2::scanner::{Marker, ScanError, Scanner, TokenType};

/// The maximum number of corrections, each of which scans the text again, and of bytes that the text
/// may grow to. Beyond them, the parser reports the error.
const CORRECTIONS_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 1 << 18;

const INDENTATION: &str = "                ";

/// Returns the text for the parser. Its lines have the same numbers.
pub fn normalize(text: &str) -> String {
    let mut text = text.replace("\r\n", "\n").replace('\r', "\n");
    // At the very end of a text, the parser takes an empty block for a line break.
    if text.ends_with('\n') {
        text.push('#');
    }
    for _ in 0..CORRECTIONS_MAX {
        if text.len() > TEXT_BYTES_MAX || correct_first_error(&mut text).is_none() {
            break;
        }
    }
    text
}

/// Removes the line break that the parser adds to a block (`|` or `>`) if the file ends inside the
/// block's last line. `data-dir` would otherwise name another directory than in etcd.
pub fn remove_added_line_break(block: &mut String, file: &str) {
    let last_line = file.rsplit('\n').next().unwrap_or(file);
    let content = last_line.trim_start_matches(' ');
    let is_in_block = last_line.starts_with(' ') && !content.is_empty();
    if is_in_block
        && block
            .strip_suffix('\n')
            .is_some_and(|rest| rest.ends_with(content))
    {
        block.pop();
    }
}

/// Returns `None` if there is no error, or if white space cannot correct it.
fn correct_first_error(text: &mut String) -> Option<()> {
    let (error, is_in_brackets) = first_error(text)?;
    let (line, at) = offsets(text, error.marker())?;
    match error.info() {
        "':' must be followed by a valid YAML whitespace"
        | "comments must be separated from other tokens by whitespace" => text.insert(at, ' '),
        "invalid indentation"
        | "invalid indentation in flow construct"
        | "tabs disallowed within this context (block indentation)"
            if is_in_brackets =>
        {
            text.insert_str(line, INDENTATION);
        }
        // The marker is at the value, and the tab is in a later line.
        "while scanning a plain scalar, found a tab" if is_in_brackets => {
            let line = at + text[at..].find("\n\t")? + 1;
            text.insert_str(line, INDENTATION);
        }
        // The parser reports this only inside quotes.
        "tab cannot be used as indentation" => text.insert_str(line, INDENTATION),
        "invalid indentation in quoted scalar" => {
            let quoted = at..at + quoted_length(&text[at..])?;
            let indented = text[quoted.clone()].replace('\n', &format!("\n{INDENTATION}"));
            text.replace_range(quoted, &indented);
        }
        _ => return None,
    }
    Some(())
}

/// Returns the first error, and whether it is inside brackets or braces.
fn first_error(text: &str) -> Option<(ScanError, bool)> {
    let mut scanner = Scanner::new(text.chars());
    let mut depth = 0;
    loop {
        match scanner.next_token().map(|token| token.map(|token| token.1)) {
            Ok(Some(TokenType::FlowSequenceStart | TokenType::FlowMappingStart)) => depth += 1,
            Ok(Some(TokenType::FlowSequenceEnd | TokenType::FlowMappingEnd)) => depth -= 1,
            Ok(Some(_)) => {}
            Ok(None) => return None,
            Err(error) => return Some((error, depth > 0)),
        }
    }
}

/// Returns the offsets in bytes of a marker's line, and of the marker.
fn offsets(text: &str, marker: &Marker) -> Option<(usize, usize)> {
    let before = text.split_inclusive('\n').take(marker.line() - 1);
    let line: usize = before.map(str::len).sum();
    let (column, _) = text[line..].char_indices().nth(marker.col())?;
    Some((line, line + column))
}

/// Returns the offset of the quote that closes the one at the beginning of the text.
fn quoted_length(text: &str) -> Option<usize> {
    let mut characters = text.char_indices().peekable();
    let (_, quote) = characters.next()?;
    while let Some((at, character)) = characters.next() {
        let is_doubled = characters.peek().is_some_and(|(_, next)| *next == '\'');
        match (quote, character) {
            ('"', '\\') => _ = characters.next(),
            ('\'', '\'') if is_doubled => _ = characters.next(),
            ('"', '"') | ('\'', '\'') => return Some(at),
            _ => {}
        }
    }
    None
}
