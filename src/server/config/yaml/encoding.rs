//! Reads the text of a configuration file.

use encoding_rs::UTF_8;
use std::fs::File;
use std::io::{self, Read as _};

/// The size limit of a configuration file. A larger file was probably named by mistake.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the text of a file in UTF-8, or in UTF-16 with a byte order mark.
pub fn read_file(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    let file = File::open(path)?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("the file is longer than 1 MiB"));
    }
    decode(&bytes).map_err(|why| io::Error::other(format!("{why}; save the file as UTF-8")))
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let line = |at: usize| text[..at].split('\n').count();
    if is_malformed && let Some(at) = text.find(char::REPLACEMENT_CHARACTER) {
        return Err(format!("line {} is not {}", line(at), encoding.name()));
    }
    // The parser would take a zero for the end of the file, and lose the settings after it.
    let text = text.trim_end_matches('\0');
    match text.find('\0') {
        None => Ok(text.to_owned()),
        Some(at) => Err(format!(
            "line {} contains a zero byte, as in UTF-32 or in UTF-16 without a byte order mark",
            line(at)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        for (bytes, why) in [
            (&b"name: a\n# M\xfcller\n"[..], "line 2 is not UTF-8"),
            (b"name: a\n\0data-dir: b", "line 2 contains a zero byte"),
            (b"n\0a\0m\0e\0", "without a byte order mark"),
            (b"\xff\xfe\0\0n\0\0\0a\0\0\0", "UTF-32"),
            (b"\xff\xfen\0a", "line 1 is not UTF-16LE"),
            (b"\xfe\xff\xd8\0\0a", "line 1 is not UTF-16BE"),
        ] {
            let refused = decode(bytes).unwrap_err();
            assert!(refused.contains(why), "{bytes:?}: {refused}");
        }
    }
}
