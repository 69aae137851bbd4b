//! gRPC's framing: before each message, one byte shows whether it is compressed, and four contain
//! its length.

use super::status::{Code, Status};

/// The length of the prefix of each message.
pub const PREFIX_BYTES: usize = 5;

/// The result of parsing the beginning of the received bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parsed<'a> {
    /// A complete message.
    Message {
        /// The message without its prefix.
        message: &'a [u8],
        /// Whether the message is compressed; the call's headers say how.
        compressed: bool,
        /// The length of the message with its prefix.
        consumed: usize,
    },
    /// An incomplete message.
    NeedMore {
        /// The length of the message with its prefix, as far as it is known.
        total: usize,
    },
}

/// Parses the message at the beginning of `bytes`. If it is longer than `bytes_max`, it is refused
/// as soon as its prefix has arrived.
pub fn parse(bytes: &[u8], bytes_max: usize) -> Result<Parsed<'_>, Status> {
    let Some((prefix, rest)) = bytes.split_first_chunk::<PREFIX_BYTES>() else {
        return Ok(Parsed::NeedMore {
            total: PREFIX_BYTES,
        });
    };
    let [compressed, a, b, c, d] = *prefix;
    if compressed > 1 {
        return Err(Status::new(
            Code::Internal,
            format!("grpc: received unexpected payload format {compressed}"),
        ));
    }
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if length > bytes_max {
        return Err(too_long(length, bytes_max));
    }
    Ok(match rest.get(..length) {
        Some(message) => Parsed::Message {
            message,
            compressed: compressed == 1,
            consumed: PREFIX_BYTES + length,
        },
        None => Parsed::NeedMore {
            total: PREFIX_BYTES + length,
        },
    })
}

/// Returns the status for a message whose length exceeds `bytes_max`.
pub fn too_long(length: usize, bytes_max: usize) -> Status {
    Status::new(
        Code::ResourceExhausted,
        format!("grpc: received message larger than max ({length} vs. {bytes_max})"),
    )
}

/// Returns how many bytes of a stream's last message are missing after `piece`, if `missing_bytes`
/// bytes were missing before it. If a message begins in a piece, the piece contains its whole
/// prefix.
pub fn missing_bytes(mut piece: &[u8], mut missing_bytes: usize) -> usize {
    loop {
        let here = missing_bytes.min(piece.len());
        piece = &piece[here..];
        missing_bytes -= here;
        let Some([_, length @ ..]) = piece.first_chunk::<PREFIX_BYTES>() else {
            return missing_bytes;
        };
        missing_bytes = PREFIX_BYTES + u32::from_be_bytes(*length) as usize;
    }
}

/// Reserves the prefix of a message; returns its position.
pub fn begin(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; PREFIX_BYTES]);
    start
}

/// Writes the prefix of the message that ends here.
///
/// # Panics
/// If the message is longer than 4 GiB; responses are limited to far less.
pub fn finish(out: &mut [u8], start: usize) {
    announce(out, start, 0);
}

/// Like [`finish`], for a message of which `missing` more bytes will follow.
pub fn announce(out: &mut [u8], start: usize, missing: usize) {
    let length = out.len() - start - PREFIX_BYTES + missing;
    let length = u32::try_from(length).expect("answers are bounded far below 4 GiB");
    out[start + 1..start + PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_read_back() {
        let mut out = b"before".to_vec();
        let start = begin(&mut out);
        out.extend_from_slice(b"hello");
        finish(&mut out, start);
        assert_eq!(&out[6..], b"\0\0\0\0\x05hello");
        let mut followed = out[6..].to_vec();
        followed.push(9);
        let whole = Parsed::Message {
            message: b"hello",
            compressed: false,
            consumed: 10,
        };
        assert_eq!(parse(&followed, 5), Ok(whole));
        for short in 0..10 {
            let total = if short < 5 { 5 } else { 10 };
            assert_eq!(parse(&out[6..6 + short], 5), Ok(Parsed::NeedMore { total }));
        }
    }

    #[test]
    fn what_is_left_of_a_message_is_known() {
        let stream = b"\0\0\0\0\x05hello\0\0\0\0\0\0\0\0\0\x02ab";
        assert_eq!(missing_bytes(stream, 0), 0);
        assert_eq!(missing_bytes(&stream[..7], 0), 3);
        assert_eq!(missing_bytes(&stream[7..10], 3), 0);
        assert_eq!(missing_bytes(&stream[7..8], 3), 2);
        assert_eq!(missing_bytes(&stream[..20], 0), 2);
        assert_eq!(missing_bytes(b"", 4), 4);
    }

    #[test]
    fn what_is_too_long_or_of_no_known_format_is_refused_by_its_prefix() {
        let long = parse(b"\0\0\0\0\x06", 5).unwrap_err();
        assert_eq!(long.code, Code::ResourceExhausted);
        assert_eq!(
            long.message,
            "grpc: received message larger than max (6 vs. 5)"
        );
        let odd = parse(b"\x02\0\0\0\x01", 5).unwrap_err();
        assert_eq!(odd.code, Code::Internal);
        assert_eq!(odd.message, "grpc: received unexpected payload format 2");
        let compressed = Parsed::Message {
            message: b"a",
            compressed: true,
            consumed: 6,
        };
        assert_eq!(parse(b"\x01\0\0\0\x01a", 5), Ok(compressed));
    }
}
