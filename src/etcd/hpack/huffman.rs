//! The Huffman code of HPACK (RFC 7541, appendix B).

/// Decodes a string; `None` if it is invalid.
pub fn decode(encoded: &[u8]) -> Option<Vec<u8>> {
    // The shortest code has five bits.
    let mut text = Vec::with_capacity(encoded.len() * 8 / 5);
    let (mut code, mut length) = (0_u32, 0);
    for byte in encoded {
        for bit in (0..8).rev() {
            code = code << 1 | u32::from(byte >> bit & 1);
            length += 1;
            let codes = CODES.get(length)?;
            let offset = code.wrapping_sub(codes.first);
            if offset < codes.count {
                text.push(SYMBOLS[(codes.offset + offset) as usize]);
                (code, length) = (0, 0);
            }
        }
    }
    // The rest of the last byte must be filled with ones.
    (length < 8 && code + 1 == 1 << length).then_some(text)
}

#[cfg(test)]
pub fn encode(text: &[u8]) -> Vec<u8> {
    let mut bits = Vec::new();
    for byte in text {
        let length = BITS[usize::from(*byte)];
        let codes = &CODES[usize::from(length)];
        let offset = SYMBOLS.iter().position(|symbol| symbol == byte).unwrap() as u32;
        let code = codes.first + offset - codes.offset;
        bits.extend((0..length).rev().map(|bit| (code >> bit & 1) as u8));
    }
    bits.resize(bits.len().next_multiple_of(8), 1);
    bits.chunks(8)
        .map(|bits| bits.iter().fold(0, |byte, bit| byte << 1 | bit))
        .collect()
}

/// The codes of one length. They are consecutive, in the order of their symbols.
#[derive(Clone, Copy)]
struct CodesOfLength {
    first: u32,
    count: u32,
    /// The index of the first symbol with a code of this length, among all symbols.
    offset: u32,
}

const BITS_MAX: usize = 30;

/// The length of each byte's code in bits (RFC 7541, appendix B). The codes follow from the
/// lengths: shorter codes come first, and among equal lengths the order is that of the bytes.
#[rustfmt::skip]
const BITS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5,
    5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6,
    6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22,
    23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22,
    21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20,
    22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19,
    21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22,
    22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];

static CODES: [CodesOfLength; BITS_MAX + 1] = codes();
static SYMBOLS: [u8; 256] = symbols();

const fn codes() -> [CodesOfLength; BITS_MAX + 1] {
    let none = CodesOfLength {
        first: 0,
        count: 0,
        offset: 0,
    };
    let mut codes = [none; BITS_MAX + 1];
    let mut byte = 0;
    while byte < 256 {
        codes[BITS[byte] as usize].count += 1;
        byte += 1;
    }
    let mut length = 1;
    while length <= BITS_MAX {
        let before = codes[length - 1];
        codes[length].first = (before.first + before.count) << 1;
        codes[length].offset = before.offset + before.count;
        length += 1;
    }
    codes
}

const fn symbols() -> [u8; 256] {
    let mut symbols = [0; 256];
    let mut length = 1;
    let mut offset = 0;
    while length <= BITS_MAX {
        let mut byte = 0;
        while byte < 256 {
            if BITS[byte] as usize == length {
                symbols[offset] = byte as u8;
                offset += 1;
            }
            byte += 1;
        }
        length += 1;
    }
    symbols
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_is_that_of_the_rfc() {
        // From appendix C.4.1 and C.6.1.
        for (text, expected) in [
            ("www.example.com", "f1e3c2e5f23a6ba0ab90f4ff"),
            ("302", "6402"),
            ("private", "aec3771a4b"),
            (
                "Mon, 21 Oct 2013 20:13:21 GMT",
                "d07abe941054d444a8200595040b8166e082a62d1bff",
            ),
        ] {
            let value = encode(text.as_bytes());
            let hex: String = value.iter().map(|b| format!("{b:02x}")).collect();
            assert_eq!(hex, expected);
            assert_eq!(decode(&value).expect("a text"), text.as_bytes());
        }
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(decode(&encode(&all)).expect("a text"), all);
        // Zeros as padding, a whole byte of padding, and the end-of-string code.
        assert_eq!(decode(&[0b0001_1000]), None);
        assert_eq!(decode(&[0xff]), None);
        assert_eq!(decode(&[0xff; 5]), None);
    }
}
