//! Decides which characters of a key or value can be shown as they are.
//!
//! `str::escape_debug` also escapes combining marks, which makes Hindi, Thai and many other scripts unreadable.

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup as Group};

/// Returns whether a character is a letter, mark, number, punctuation, symbol or the ASCII space, as Go's
/// `unicode.IsPrint` does.
pub fn is_printable(c: char) -> bool {
    let category = CodePointMapData::<GeneralCategory>::new().get(c);
    c == ' ' || !Group::Other.union(Group::Separator).contains(category)
}

/// Returns the text with Rust's escapes for quotes, backslashes and what is not printable. A combining mark at the
/// start is escaped, too, because it would attach itself to what is printed before the text.
pub fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        if at > 0 && !c.is_ascii() && is_printable(c) {
            out.push(c);
        } else {
            out.extend(c.escape_debug());
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_with_combining_marks_stays_readable() {
        for text in ["हिंदी", "ที่", "e\u{301} 語", "❤\u{fe0f}"] {
            assert_eq!(escaped(text), text);
        }
    }

    #[test]
    fn what_a_terminal_would_hide_or_act_on_is_escaped() {
        assert_eq!(
            escaped("\u{301}a\n\x1b\u{9b}\u{202e}\u{a0}\\\""),
            r#"\u{301}a\n\u{1b}\u{9b}\u{202e}\u{a0}\\\""#
        );
    }
}
