//! Keeps the disk steady during a measurement, and measures the space of files.

use rustix::fs::{Advice, fadvise};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// The duration above which a synced write of a few bytes is slow.
const SLOW: Duration = Duration::from_millis(15);
/// The time without a slow write after which a disk is steady.
const STEADY: Duration = Duration::from_secs(6);

/// Waits until synced writes in `directory` are steadily fast, or for a minute at most.
///
/// After files were written or removed, the kernel still writes and discards blocks for seconds.
/// A virtual machine with free page reporting also returns freed memory, including the memory that
/// cached the files, to its host every two seconds. Some hosts, such as Firecracker, do not serve
/// the disk meanwhile, for 50 to 150 ms each time.
pub fn wait_until_steady(directory: &Path) -> Result<(), String> {
    wait_for_fast_writes(directory, STEADY, 10 * STEADY)
}

/// Like [`wait_until_steady`], but spans only one report of free pages, and gives up after seconds.
pub fn wait_briefly(directory: &Path) -> Result<(), String> {
    wait_for_fast_writes(directory, Duration::from_millis(2200), STEADY)
}

fn wait_for_fast_writes(
    directory: &Path,
    steady: Duration,
    timeout: Duration,
) -> Result<(), String> {
    let path = directory.join("steady");
    let begun = Instant::now();
    let written = fs::File::create(&path).and_then(|mut file| {
        let mut fast_since = begun;
        while fast_since.elapsed() < steady && begun.elapsed() < timeout {
            let write_begun = Instant::now();
            file.write_all(b"steady?")?;
            file.sync_data()?;
            if write_begun.elapsed() > SLOW {
                fast_since = Instant::now();
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        fs::remove_file(&path)
    });
    written.map_err(|error| format!("{}: {error}", path.display()))
}

/// Removes the files below `directory` from the page cache. Otherwise the kernel may free this memory
/// later, while a server is measured, and that can delay the disk (see [`wait_until_steady`]).
pub fn drop_from_cache(directory: &Path) -> Result<(), String> {
    let error = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
    for entry in fs::read_dir(directory).map_err(|e| error(directory, e))? {
        let path = entry.map_err(|e| error(directory, e))?.path();
        if path.is_dir() {
            drop_from_cache(&path)?;
        } else if path.is_file() {
            let file = fs::File::open(&path).map_err(|e| error(&path, e))?;
            fadvise(&file, 0, None, Advice::DontNeed).map_err(|e| error(&path, e.into()))?;
        }
    }
    Ok(())
}

/// Returns the space of a file on the disk.
pub fn space_of(file: &Path) -> Result<f64, String> {
    let metadata = fs::metadata(file).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok((metadata.blocks() * 512) as f64)
}
