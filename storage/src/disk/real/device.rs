//! What the kernel reports about the block device of a file.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns whether the device of `file` is known to make a write durable without a flush of its cache: it has
/// FUA, or no write cache.
pub(super) fn writes_without_flush(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| {
        let (major, minor) = (
            rustix::fs::major(metadata.dev()),
            rustix::fs::minor(metadata.dev()),
        );
        reports_no_flush(Path::new(&format!("/sys/dev/block/{major}:{minor}")))
    })
}

/// `device` is its directory in sysfs. That of a partition lies in that of its disk, which has the settings.
fn reports_no_flush(device: &Path) -> bool {
    let is = |setting: &str, value: &str| {
        let mut queues = ["queue", "../queue"].iter();
        let found =
            queues.find_map(|queue| fs::read_to_string(device.join(queue).join(setting)).ok());
        found.is_some_and(|found| found.trim() == value)
    };
    is("fua", "1") || is("write_cache", "write through")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_disk_with_fua_or_without_a_cache_needs_no_flush() {
        let disk = tempfile::tempdir().unwrap();
        let [queue, partition] = ["queue", "partition"].map(|name| disk.path().join(name));
        fs::create_dir(&queue).unwrap();
        fs::create_dir(&partition).unwrap();
        assert!(!reports_no_flush(disk.path()));
        for (fua, cache, needs_no_flush) in [
            ("0\n", "write back\n", false),
            ("1\n", "write back\n", true),
            ("0\n", "write through\n", true),
        ] {
            fs::write(queue.join("fua"), fua).unwrap();
            fs::write(queue.join("write_cache"), cache).unwrap();
            assert_eq!(reports_no_flush(disk.path()), needs_no_flush);
            assert_eq!(reports_no_flush(&partition), needs_no_flush);
        }
    }
}
