//! Recognizes files that are not snapshots of quoin or etcd, and says what to do with each.

use crate::error::{CommandError, failed};
use crate::printable::escaped;
use quoin_data::etcd_file::layout::is_bolt;
use quoin_storage::snapshot::{Decompressing, MAGIC};
use std::fs::{self, File};
use std::io::{BufReader, Read, Seek as _};
use std::path::Path;

/// Enough bytes to recognize every kind of file below.
const HEAD_BYTES: u64 = 512;

/// The first bytes of compressed files, the program that made them, and the one that decompresses
/// them.
const COMPRESSED: [(&[u8], &str, &str); 5] = [
    (b"\x1f\x8b", "gzip", "gunzip"),
    (b"\x28\xb5\x2f\xfd", "zstd", "unzstd"),
    (b"\xfd7zXZ\0", "xz", "unxz"),
    (b"BZh", "bzip2", "bunzip2"),
    (b"\x04\x22\x4d\x18", "lz4", "unlz4"),
];

/// Refuses a file that is not a snapshot, and names what it is. Accepts everything that
/// begins like one.
pub fn check(file: impl AsRef<Path>) -> Result<(), CommandError> {
    let file = file.as_ref();
    let path = &*file.to_string_lossy();
    let failed = |error| failed(format_args!("{path}: {error}"));
    let kind = fs::metadata(file).map_err(failed)?.file_type();
    if kind.is_dir() {
        return Err(not_a_snapshot(path, describe_directory(file)));
    }
    if !kind.is_file() {
        // Do not read from a pipe: the bytes would be missing later.
        return Ok(());
    }
    let mut head = Vec::new();
    let mut file = File::open(file).map_err(failed)?;
    if may_decompress_to_snapshot(&file) {
        return Ok(());
    }
    file.rewind().map_err(failed)?;
    file.take(HEAD_BYTES)
        .read_to_end(&mut head)
        .map_err(failed)?;
    if head.is_empty() {
        return Err(CommandError::Damaged(format!(
            "{path} is empty: the snapshot was never written, or a copy failed; take it again"
        )));
    }
    match describe_file(&head) {
        None => Ok(()),
        Some(what) => Err(not_a_snapshot(path, what)),
    }
}

/// Returns whether a file is compressed as quoin does it, and has no other contents than a snapshot. The
/// reader of the snapshot reports a damaged beginning.
fn may_decompress_to_snapshot(file: &File) -> bool {
    let Ok(mut input) = Decompressing::new(BufReader::new(file)) else {
        return false;
    };
    let mut magic = [0; MAGIC.len()];
    input.is_compressed() && (input.read_exact(&mut magic).is_err() || magic == MAGIC)
}

fn not_a_snapshot(path: &str, what: String) -> CommandError {
    failed(format_args!("{path} is not a quoin snapshot: {what}"))
}

/// Describes a file that begins with these bytes; `None` if it is a snapshot.
fn describe_file(head: &[u8]) -> Option<String> {
    let starts = |with: &[u8]| head.starts_with(with);
    // The file may be shorter than the magic.
    if starts(&MAGIC) || MAGIC.starts_with(head) || is_bolt(head) {
        return None;
    }
    for (magic, packed, unpack) in COMPRESSED {
        if starts(magic) {
            return Some(format!(
                "it is compressed with {packed}; decompress it first, with {unpack}"
            ));
        }
    }
    if head.get(257..262) == Some(b"ustar") {
        return Some("it is a tar archive; unpack it first, with tar -xf".to_owned());
    }
    if starts(b"quoinid\n") || starts(b"quointr") || starts(b"QUOINLOG") {
        return Some(
            "it is a single file of a server's data directory; a server starts on a copy of the \
             whole directory, without 'restore'"
                .to_owned(),
        );
    }
    let text = String::from_utf8_lossy(&head[..head.len().min(40)]);
    let is_text = !text.contains(|c: char| c == '\u{fffd}' || c.is_control() && !c.is_whitespace());
    Some(if is_text {
        format!(
            "it is text, perhaps the error page of a download; it begins with '{}'",
            escaped(&text)
        )
    } else {
        "its first bytes match no known format; take a snapshot with 'etcdctl snapshot save'"
            .to_owned()
    })
}

fn describe_directory(path: &Path) -> String {
    let has = |name| fs::exists(path.join(name)).unwrap_or(false);
    if has("identity") || has("member/identity") {
        "it is the data directory of a quoin server; a server starts on it, or on a copy of it, with \
         --data-dir"
            .to_owned()
    } else if has("member") {
        "it is the data directory of an etcd member; after a clean stop of etcd, start a quoin \
         server on it with --data-dir, or name its file member/snap/db"
            .to_owned()
    } else {
        "it is a directory; name the file that 'etcdctl snapshot save' wrote".to_owned()
    }
}
