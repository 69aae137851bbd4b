//! Integers in the formats of Go's flag package: `128`, `0x80`, `0o200`, `0200`, `1_000`.

/// Parses an integer.
pub fn parse(value: &str) -> Option<i128> {
    let (negative, digits) = match value.as_bytes().first()? {
        b'-' => (true, &value[1..]),
        b'+' => (false, &value[1..]),
        _ => (false, value),
    };
    let lower = digits.to_ascii_lowercase();
    // As in Go, a leading 0 without a letter means octal.
    let (radix, digits) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, &*lower),
    };
    let has_prefix = digits.len() < lower.len();
    // An underscore must stand between two digits, or after the prefix of the base.
    let bare = digits.strip_prefix('_').filter(|_| has_prefix);
    let parts = bare.unwrap_or(digits).split('_');
    let digits = parts.map(|part| if part.is_empty() { None } else { Some(part) });
    let digits: String = digits.collect::<Option<String>>()?;
    // `from_str_radix` would accept a second sign.
    let is_number = digits.chars().all(|c| c.is_digit(radix));
    let number = i128::from_str_radix(&digits, radix)
        .ok()
        .filter(|_| is_number)?;
    Some(if negative { -number } else { number })
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn gos_numbers_are_read_and_others_refused() {
        for (text, number) in [
            ("0", 0),
            ("128", 128),
            ("-1", -1),
            ("+5", 5),
            ("0x10", 16),
            ("0X_1f", 31),
            ("010", 8),
            ("0o10", 8),
            ("0b101", 5),
            ("1_000", 1_000),
        ] {
            assert_eq!(parse(text), Some(number), "{text}");
        }
        for text in [
            "", "-", "+-1", "--1", "x", "1x", "_1", "1_", "1__0", "08", "0x", "0x+1", "1.5", " 1",
            "1e3",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
