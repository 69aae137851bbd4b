//! Moves the data of a server into the page cache and out of it, and checks the result.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quoin_bench::os;

/// How often an eviction is tried. The kernel skips pages that are being read or written.
const ATTEMPTS: usize = 20;

/// The files that a server has mapped: quoin's tree file, or etcd's database.
#[derive(Debug)]
pub struct MappedFiles {
    paths: Vec<PathBuf>,
}

impl MappedFiles {
    /// Returns the files below `directory` that a process has mapped; there must be one.
    pub fn of(process: u32, directory: &Path) -> Result<MappedFiles, String> {
        let directory = fs::canonicalize(directory).map_err(|error| describe(directory, error))?;
        let mut paths: Vec<PathBuf> = mappings(process)?.into_iter().map(|it| it.1).collect();
        paths.retain(|path| path.starts_with(&directory) && path.is_file());
        paths.sort();
        paths.dedup();
        if paths.is_empty() {
            Err(format!(
                "the server maps no file in {}",
                directory.display()
            ))
        } else {
            Ok(MappedFiles { paths })
        }
    }

    /// Reads the files into the page cache; returns their length.
    pub fn read(&self) -> Result<u64, String> {
        self.sum(|mut file| io::copy(&mut file, &mut io::sink()))
    }

    /// Reads the files into the page cache; fails if they do not stay there.
    pub fn load(&self) -> Result<(), String> {
        let length = self.read()?;
        let cached = self.sum(os::cached_bytes)?;
        if cached >= length / 100 * 95 {
            Ok(())
        } else {
            Err(format!(
                "only {cached} of the store's {length} bytes stay in memory, so it cannot be \
                 measured warm; use fewer keys"
            ))
        }
    }

    /// Evicts the files until at most `bytes_max` are in memory. `process` is the server, if it
    /// runs: the kernel keeps pages that a process has mapped.
    pub fn evict(&self, process: Option<u32>, bytes_max: u64) -> Result<(), String> {
        let mut cached = 0;
        for _ in 0..ATTEMPTS {
            if let Some(process) = process {
                self.page_out(process)?;
            }
            cached = self.sum(|file| {
                // The kernel keeps dirty pages, too.
                file.sync_data()?;
                rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
                os::cached_bytes(file)
            })?;
            if cached <= bytes_max {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Err(format!(
            "{cached} bytes of the store are still in memory after {ATTEMPTS} evictions, and at \
             most {bytes_max} may be; --data must be on a disk"
        ))
    }

    fn page_out(&self, process: u32) -> Result<(), String> {
        for (addresses, path) in mappings(process)? {
            if self.paths.contains(&path) {
                os::page_out(process, addresses).map_err(|error| {
                    format!("process_madvise, which needs Linux 5.10 and CAP_SYS_NICE: {error}")
                })?;
            }
        }
        Ok(())
    }

    /// Opens each file, and adds up the results of `count`.
    fn sum(&self, count: impl Fn(&File) -> io::Result<u64>) -> Result<u64, String> {
        let of = |path: &PathBuf| {
            let counted = File::open(path).and_then(|file| count(&file));
            counted.map_err(|error| describe(path, error))
        };
        self.paths.iter().map(of).sum()
    }
}

fn describe(path: &Path, error: io::Error) -> String {
    format!("{}: {error}", path.display())
}

/// Returns the addresses and the path of each mapping of a file in a process.
fn mappings(process: u32) -> Result<Vec<(Range<usize>, PathBuf)>, String> {
    let file = PathBuf::from(format!("/proc/{process}/maps"));
    let text = fs::read_to_string(&file).map_err(|error| describe(&file, error))?;
    Ok(text.lines().filter_map(parse_mapping).collect())
}

fn parse_mapping(line: &str) -> Option<(Range<usize>, PathBuf)> {
    let (start, end) = line.split_once(' ')?.0.split_once('-')?;
    let address = |text| usize::from_str_radix(text, 16).ok();
    // No field before the path contains a slash.
    let path = &line[line.find('/')?..];
    Some((address(start)?..address(end)?, path.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mappings_of_files_are_found() {
        let file = "7f00-8f00 r--s 00000000 fe:00 12      /my data/tree";
        let expected = (0x7f00..0x8f00, "/my data/tree".into());
        assert_eq!(parse_mapping(file), Some(expected));
        assert_eq!(
            parse_mapping("7f00-8f00 rw-p 00000000 00:00 0 [heap]"),
            None
        );
    }

    #[test]
    fn pages_that_stay_in_memory_fail_the_eviction() {
        // The pages of this file have no disk to go to.
        let file = rustix::fs::memfd_create("store", rustix::fs::MemfdFlags::CLOEXEC).unwrap();
        let number = std::os::fd::AsRawFd::as_raw_fd(&file);
        let paths = vec![PathBuf::from(format!("/proc/self/fd/{number}"))];
        fs::write(&paths[0], vec![1; 1 << 16]).unwrap();
        let files = MappedFiles { paths };
        files.load().unwrap();
        let error = files.evict(None, 4096).unwrap_err();
        assert!(error.contains("still in memory"), "{error}");
    }
}
