//! Escapes what could control a terminal, in the notation of Go, in which etcd's tools quote text.

use std::fmt::Write as _;

/// Returns whether a terminal or a viewer of logs acts on a character instead of showing it: the
/// controls of C0 and C1, DEL, Unicode's separators of lines, and its controls of direction.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Returns bytes as text, with escapes for invalid UTF-8 and for all controls except those in `kept`.
///
/// JSON stays valid and keeps its meaning: the controls that its strings may contain get the form
/// `\u009b`, which it shares with Go. Backslashes stay, so a second pass changes nothing.
pub fn escape(bytes: &[u8], kept: &[char]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            // Writing to a string cannot fail, here and below.
            let _ = match c {
                _ if !is_control(c) || kept.contains(&c) => text.write_char(c),
                '\n' | '\r' | '\t' => write!(text, "{}", c.escape_default()),
                ..' ' => write!(text, "\\x{:02x}", u32::from(c)),
                _ => write!(text, "\\u{:04x}", u32::from(c)),
            };
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}
