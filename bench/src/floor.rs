//! Measures the limits of this machine, which no server on it can exceed.

mod replicated;

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::os::{cores, pin};
use crate::record::{encode, histogram};
use crate::report::{format_count, micros, time};
use crate::values::{directory, number};

pub use replicated::replicated_write;

/// The flags of `floor`.
#[derive(Debug, clap::Args)]
pub struct FloorArgs {
    /// Directory whose disk is measured
    #[arg(long, value_name = "PATH", default_value = ".", value_parser = directory)]
    dir: PathBuf,
    /// Time per measurement
    #[arg(long, value_name = "N", default_value = "2", value_parser = number::<u64>(1, 3600))]
    seconds: u64,
    /// Bytes of a synced write, a multiple of 4096
    #[arg(long, value_name = "BYTES", default_value = "4096")]
    #[arg(value_parser = number::<usize>(4096, 16 << 20))]
    block: usize,
    /// Writes the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<String>,
}

/// A limit: the duration of one operation.
pub struct Measurement {
    /// The name of the operation.
    pub name: &'static str,
    /// The duration of each repetition in nanoseconds.
    pub latencies: Histogram<u64>,
    /// The operations per second when they run one at a time.
    pub rate: f64,
}

impl Measurement {
    /// Returns the median in nanoseconds.
    pub fn median(&self) -> u64 {
        self.latencies.value_at_quantile(0.5)
    }
}

/// Measures all limits and prints them.
pub fn main(args: &FloorArgs) -> Result<(), String> {
    let (dir, block) = (&args.dir, args.block);
    let duration = Duration::from_secs(args.seconds);
    if !block.is_multiple_of(4096) {
        return Err(format!("--block {block}: not a multiple of 4096"));
    }
    let mut measurements = vec![synced_write(dir, block, duration)?];
    let placements = match cores()[..] {
        [] => return Err("the kernel did not report which cores this process may use".into()),
        [only] => vec![("loopback, same core", (only, only))],
        [first, second, ..] => vec![
            ("loopback, same core", (first, first)),
            ("loopback, other core", (first, second)),
        ],
    };
    for (name, cores) in placements {
        measurements.push(round_trip(name, Some(cores), None, duration)?);
    }
    let file = SyncedFile::create(dir, block)?;
    measurements.push(round_trip(
        "write over loopback",
        None,
        Some(file),
        duration,
    )?);
    for (name, members) in [("one member", 1), ("three members", 3)] {
        measurements.push(replicated_write(name, dir, block, members, duration)?);
    }
    println!(
        "{:<22} {:>10} {:>10} {:>10} {:>12} {:>10}",
        "", "p50", "p99", "max", "serial rate", "p99.9"
    );
    for measurement in &measurements {
        println!(
            "{:<22} {:>10} {:>10} {:>10} {:>10}/s {:>10}",
            measurement.name,
            time(measurement.median()),
            time(measurement.latencies.value_at_quantile(0.99)),
            time(measurement.latencies.max()),
            format_count(measurement.rate),
            time(measurement.latencies.value_at_quantile(0.999))
        );
    }
    println!(
        "\nsynced write: {block} bytes over zeroed blocks in {}, O_DIRECT | O_DSYNC",
        { dir.display() }
    );
    println!("write over loopback: one client, and a server that does nothing but a synced write");
    println!("members: the same, but each has a log thread, and a majority must have written");
    match &args.json {
        None => Ok(()),
        Some(file) => std::fs::write(file, format!("{}\n", to_json(&measurements)))
            .map_err(|error| format!("--json {file}: {error}")),
    }
}

fn to_json(measurements: &[Measurement]) -> Value {
    let list = measurements.iter().map(|measurement| {
        json!({
            "name": measurement.name,
            "rate": measurement.rate,
            "p50_us": micros(measurement.median()),
            "p99_us": micros(measurement.latencies.value_at_quantile(0.99)),
            "p999_us": micros(measurement.latencies.value_at_quantile(0.999)),
            "max_us": micros(measurement.latencies.max()),
            "histogram_ns": encode(&measurement.latencies),
        })
    });
    Value::Array(list.collect())
}

/// Overwrites zeroed blocks of a file one by one; each write is durable before the next begins.
pub fn synced_write(dir: &Path, block: usize, duration: Duration) -> Result<Measurement, String> {
    let mut file = SyncedFile::create(dir, block)?;
    repeat("synced write", duration, || file.write())
}

/// Repeats an operation for a duration, and measures each repetition.
pub fn repeat<E>(
    name: &'static str,
    duration: Duration,
    mut operation: impl FnMut() -> Result<(), E>,
) -> Result<Measurement, E> {
    let mut latencies = histogram();
    let begin = Instant::now();
    let mut last = begin;
    while last - begin < duration {
        operation()?;
        let now = Instant::now();
        latencies.saturating_record((now - last).as_nanos() as u64);
        last = now;
    }
    let rate = latencies.len() as f64 / (last - begin).as_secs_f64().max(1e-9);
    Ok(Measurement {
        name,
        latencies,
        rate,
    })
}

/// A file of zeroed blocks for synced overwrites; removed when this is dropped.
pub struct SyncedFile {
    path: PathBuf,
    file: File,
    buffer: Vec<u8>,
    block: usize,
    blocks: usize,
    next: usize,
}

impl SyncedFile {
    /// Creates a new file in `dir`, written in blocks of `block` bytes.
    pub fn create(dir: &Path, block: usize) -> Result<SyncedFile, String> {
        const FILE_BYTES: usize = 16 << 20;
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let path = dir.join(format!(
            ".quoin-bench-floor.{}.{number}",
            std::process::id()
        ));
        let blocks = (FILE_BYTES / block).max(1);
        let opened = write_zeros(&path, block, blocks).and_then(|()| {
            let flags = libc::O_DIRECT | libc::O_DSYNC;
            OpenOptions::new()
                .write(true)
                .custom_flags(flags)
                .open(&path)
        });
        match opened {
            Ok(file) => {
                let buffer = vec![0xA5; block + 4096];
                Ok(SyncedFile {
                    path,
                    file,
                    buffer,
                    block,
                    blocks,
                    next: 0,
                })
            }
            Err(error) => {
                // Removes the incomplete file, if there is one. An error here is ignored, because
                // the earlier one is reported.
                let _ = std::fs::remove_file(&path);
                Err(match error.kind() {
                    io::ErrorKind::InvalidInput => {
                        format!("{}: this file system refuses O_DIRECT", path.display())
                    }
                    _ => format!("{}: {error}", path.display()),
                })
            }
        }
    }

    /// Overwrites the next block; returns once it is durable.
    pub fn write(&mut self) -> Result<(), String> {
        // O_DIRECT requires memory that is aligned to the disk's sectors.
        let from = self.buffer.as_ptr().align_offset(4096);
        let data = &self.buffer[from..from + self.block];
        let at = (self.next % self.blocks * self.block) as u64;
        self.next += 1;
        self.file
            .write_all_at(data, at)
            .map_err(|error| format!("{}: {error}", self.path.display()))
    }
}

impl Drop for SyncedFile {
    fn drop(&mut self) {
        // If the file cannot be removed, nothing can be done about it.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Writes zeros, so that a later overwrite changes no metadata of the file.
fn write_zeros(path: &Path, block: usize, blocks: usize) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create_new(true).open(path)?;
    let zeros = vec![0; block];
    for at in 0..blocks {
        file.write_all_at(&zeros, (at * block) as u64)?;
    }
    file.sync_all()
}

/// Sends one byte back and forth over loopback TCP between two blocking threads. `cores` are those
/// of the client and of the server, if they are to be pinned. If there is a `file`, the server
/// writes a block of it before each response.
pub fn round_trip(
    name: &'static str,
    cores: Option<(usize, usize)>,
    file: Option<SyncedFile>,
    duration: Duration,
) -> Result<Measurement, String> {
    measure_round_trip(name, cores, file, duration).map_err(|error| format!("{name}: {error}"))
}

fn measure_round_trip(
    name: &'static str,
    cores: Option<(usize, usize)>,
    mut file: Option<SyncedFile>,
    duration: Duration,
) -> io::Result<Measurement> {
    let (near, far) = cores.unzip();
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let echo = std::thread::spawn(move || -> io::Result<()> {
        far.map_or(Ok(()), pin)?;
        let (mut socket, _) = listener.accept()?;
        socket.set_nodelay(true)?;
        let mut byte = [0];
        while socket.read(&mut byte)? == 1 {
            if let Some(file) = &mut file {
                file.write().map_err(io::Error::other)?;
            }
            socket.write_all(&byte)?;
        }
        Ok(())
    });
    // This side has its own thread as well, so that the caller's affinity does not change.
    let ping = std::thread::spawn(move || -> io::Result<Measurement> {
        near.map_or(Ok(()), pin)?;
        let mut socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        let mut byte = [7];
        repeat(name, duration, || {
            socket.write_all(&byte)?;
            socket.read_exact(&mut byte)
        })
    });
    let panicked = |_| io::Error::other("a thread panicked");
    let measurement = ping.join().map_err(panicked)?;
    echo.join().map_err(panicked)??;
    measurement
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_is_measured_and_leaves_no_file() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let duration = Duration::from_millis(50);
        let write = synced_write(dir.path(), 8192, duration).unwrap();
        assert!(write.rate > 0.0 && write.median() > 0);
        let (core, file) = (cores()[0], SyncedFile::create(dir.path(), 4096).unwrap());
        let trip = round_trip("loopback", Some((core, core)), Some(file), duration).unwrap();
        assert!(trip.rate > 0.0);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(to_json(&[write, trip]).as_array().unwrap().len() == 2);
    }

    #[test]
    fn a_missing_directory_is_named() {
        let error = synced_write(Path::new("/no/such/place"), 4096, Duration::ZERO);
        assert!(error.err().unwrap().contains("/no/such/place"));
    }
}
