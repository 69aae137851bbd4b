//! Counts the flushes and bytes written to the disk, from the block device's own counters.
//!
//! On a device with a volatile write cache, a write is durable after a flush, and the kernel counts
//! the flushes. A device needs no flush if it has no such cache (`write_cache` is "write through")
//! or supports FUA writes. On these devices the writes are counted instead, at least one for each
//! durable batch. The counters are those of the whole device, so they include whatever else writes
//! to it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The counter that measures durable writes on this device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncCounter {
    /// Flush requests.
    Flushes,
    /// Write requests, because the device has no volatile cache or supports FUA writes.
    Writes,
}

/// The devices that hold a directory.
#[derive(Debug, Clone)]
pub struct Disk {
    devices: Vec<PathBuf>,
    /// The counter of durable writes.
    pub sync_counter: SyncCounter,
}

/// The counters at one moment, or the difference between two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Flushes or writes; see [`SyncCounter`].
    pub syncs: u64,
    /// Bytes written.
    pub bytes: u64,
}

impl Disk {
    /// Returns the devices that hold `directory`.
    pub fn under(directory: &Path) -> Result<Disk, String> {
        let device = fs::metadata(directory)
            .map_err(|error| format!("{}: {error}", directory.display()))?
            .dev();
        let name = format!("{}:{}", libc::major(device), libc::minor(device));
        let link = Path::new("/sys/dev/block").join(&name);
        let node = fs::canonicalize(&link).map_err(|_| {
            format!(
                "{} is not on a block device (its device is {name})",
                directory.display()
            )
        })?;
        let mut devices = Vec::new();
        whole_disks(&node, &mut devices, 0);
        let setting = |device: &PathBuf, file: &str| {
            fs::read_to_string(device.join("queue").join(file)).unwrap_or_default()
        };
        let flushes = devices.iter().all(|device| {
            setting(device, "write_cache").trim() == "write back"
                && setting(device, "fua").trim() == "0"
        });
        let sync_counter = if flushes {
            SyncCounter::Flushes
        } else {
            SyncCounter::Writes
        };
        Ok(Disk {
            devices,
            sync_counter,
        })
    }

    /// Reads the counters.
    pub fn read(&self) -> Result<Counters, String> {
        let mut sum = Counters::default();
        for device in &self.devices {
            let file = device.join("stat");
            let text = fs::read_to_string(&file)
                .map_err(|error| format!("{}: {error}", file.display()))?;
            let (flushes, writes, bytes) = parse(&text)
                .ok_or_else(|| format!("{}: no flush counter (needs Linux 5.5)", file.display()))?;
            sum.syncs += if self.sync_counter == SyncCounter::Flushes {
                flushes
            } else {
                writes
            };
            sum.bytes += bytes;
        }
        Ok(sum)
    }
}

impl Counters {
    /// Returns the difference from `before`.
    pub fn since(self, before: Counters) -> Counters {
        Counters {
            syncs: self.syncs.saturating_sub(before.syncs),
            bytes: self.bytes.saturating_sub(before.bytes),
        }
    }
}

/// Finds the whole disks below a partition or a mapped device.
fn whole_disks(node: &Path, found: &mut Vec<PathBuf>, depth: usize) {
    // Flushes are counted only for the whole disk.
    let node = match (node.join("partition").exists(), node.parent()) {
        (true, Some(disk)) => disk,
        _ => node,
    };
    let below: Vec<PathBuf> = fs::read_dir(node.join("slaves"))
        .into_iter()
        .flatten()
        .filter_map(|entry| fs::canonicalize(entry.ok()?.path()).ok())
        .collect();
    if below.is_empty() || depth > 8 {
        let node = node.to_path_buf();
        if !found.contains(&node) {
            found.push(node);
        }
    } else {
        below
            .iter()
            .for_each(|node| whole_disks(node, found, depth + 1));
    }
}

/// Parses the flushes, writes and written bytes of a device's `stat` file
/// (Documentation/block/stat.rst).
fn parse(text: &str) -> Option<(u64, u64, u64)> {
    let fields: Vec<u64> = text
        .split_whitespace()
        .map_while(|field| field.parse().ok())
        .collect();
    Some((
        *fields.get(15)?,
        *fields.get(4)?,
        fields.get(6)?.checked_mul(512)?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_are_those_of_the_kernel() {
        let text = "153871 27335 8190674 77548 22630 83286 40404560 230400 0 28792 313755 7216 \
                    74 326584 4249 691 1556";
        assert_eq!(parse(text), Some((691, 22_630, 40_404_560 * 512)));
        assert_eq!(parse("1 2 3 4 5 6 7 8 9 10 11"), None);
        assert_eq!(parse(""), None);
    }

    #[test]
    fn differences_never_wrap() {
        let (early, late) = (
            Counters {
                syncs: 5,
                bytes: 100,
            },
            Counters {
                syncs: 7,
                bytes: 300,
            },
        );
        assert_eq!(
            late.since(early),
            Counters {
                syncs: 2,
                bytes: 200
            }
        );
        assert_eq!(early.since(late), Counters::default());
    }
}
