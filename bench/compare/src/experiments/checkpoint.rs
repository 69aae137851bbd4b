//! Puts and synced writes while checkpoints run, compared with those between checkpoints.

use std::fs;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use quoin_bench::background::while_running;
use quoin_bench::floor::SyncedFile;
use quoin_bench::options::{Stop, Target};
use quoin_bench::report::micros;

pub const CHECKPOINT: Experiment = Experiment::alone("checkpoint", round);

fn round(setup: &Setup) -> Result<Sample, String> {
    // The debug messages report checkpoints.
    let server = setup.start_with(Target::Quoin, Mode::DebugLog, DataSet::SMALL)?;
    let mut options = server.puts(DataSet::SMALL, 64, 1);
    // Checkpoints are seconds apart, so a shorter load might contain none.
    options.stop = Stop::After(setup.span.max(Duration::from_secs(20)));
    options.trace = true;
    let ((outcome, syncs), windows) = while_running(
        |ended| checkpoints(&server.log(), ended),
        || {
            while_running(
                |ended| synced_writes(&setup.data, ended),
                || quoin_bench::run::run(&options),
            )
        },
    )?;
    let puts = outcome.trace.iter().map(|(at, latency)| {
        let answered = outcome.began + Duration::from_nanos(*at);
        (answered, Duration::from_nanos(*latency))
    });
    let puts = during_and_between(puts, &windows)?;
    let syncs = during_and_between(syncs.into_iter(), &windows)?;
    let load = "puts 64x1, and a synced write of 4 KiB every 5 ms";
    Ok(Sample::of(load)
        .compared(Figure::P99, puts.0, puts.1)
        .compared(Figure::SyncP99, syncs.0, syncs.1))
}

/// A period of time.
type Window = (SystemTime, SystemTime);

/// Returns the p99 of the operations that overlap with a window, and of the others, in
/// microseconds. Each item is the end of an operation and its duration.
///
/// Operations after the last window do not count: the next checkpoint may already run, but the
/// server logs only its end.
fn during_and_between(
    items: impl Iterator<Item = (SystemTime, Duration)>,
    windows: &[Window],
) -> Result<(f64, f64), String> {
    let mut during = quoin_bench::record::histogram();
    let mut between = quoin_bench::record::histogram();
    let last = windows.iter().map(|(_, to)| *to).max();
    for (end, took) in items {
        let begin = end - took;
        if windows.iter().any(|(from, to)| begin < *to && end > *from) {
            during.saturating_record(took.as_nanos() as u64);
        } else if last.is_some_and(|last| end <= last) {
            between.saturating_record(took.as_nanos() as u64);
        }
    }
    if during.is_empty() || between.is_empty() {
        return Err(format!(
            "{} checkpoints ran during the load, so there is nothing to compare; try a longer --seconds",
            windows.len()
        ));
    }
    let p99 = |side: &hdrhistogram::Histogram<u64>| micros(side.value_at_quantile(0.99));
    Ok((p99(&during), p99(&between)))
}

/// Writes 4 KiB durably every 5 ms, to measure how long a sync of this disk currently takes.
fn synced_writes(
    directory: &Path,
    ended: &AtomicBool,
) -> Result<Vec<(SystemTime, Duration)>, String> {
    let mut file = SyncedFile::create(directory, 4096)?;
    let mut taken = Vec::new();
    while !ended.load(Ordering::Relaxed) {
        let begin = Instant::now();
        file.write()?;
        taken.push((SystemTime::now(), begin.elapsed()));
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(taken)
}

/// Returns when checkpoints ran; the server logs the end and the duration of each.
fn checkpoints(log: &Path, ended: &AtomicBool) -> Result<Vec<Window>, String> {
    let describe = |error: std::io::Error| format!("{}: {error}", log.display());
    let mut file = fs::File::open(log).map_err(describe)?;
    file.seek(SeekFrom::End(0)).map_err(describe)?;
    let mut windows = Vec::new();
    let mut text = String::new();
    while !ended.load(Ordering::Relaxed) {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).map_err(describe)?;
        let now = SystemTime::now();
        text += &String::from_utf8_lossy(&bytes);
        while let Some(end) = text.find('\n') {
            if let Some(took) = checkpoint_time(&text[..end]) {
                windows.push((now - took, now));
            }
            text.drain(..=end);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(windows)
}

/// Returns the duration of a checkpoint, if the line reports one.
fn checkpoint_time(line: &str) -> Option<Duration> {
    let (_, rest) = line.split_once("checkpoint of ")?;
    let (_, rest) = rest.split_once(" bytes written in ")?;
    let millis = rest.split(' ').next()?.parse().ok()?;
    Some(Duration::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_overlaps_with_a_window_is_told_apart() {
        let second = |at: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(at);
        let took = Duration::from_secs;
        let items = [
            (second(5), took(1)),
            (second(12), took(3)),
            (second(20), took(2)),
            // A checkpoint that is not in the log yet may have delayed it.
            (second(40), took(9)),
        ];
        let windows = [(second(10), second(11)), (second(30), second(31))];
        let (during, between) = during_and_between(items.into_iter(), &windows).unwrap();
        assert!((2.9e6..3.1e6).contains(&during), "{during}");
        assert!((1.9e6..2.1e6).contains(&between), "{between}");
        assert!(during_and_between(items.into_iter(), &[]).is_err());
    }

    #[test]
    fn checkpoints_are_read_from_the_log() {
        let line = "2026-01-01 DEBUG checkpoint of 123 bytes written in 45 ms";
        assert_eq!(checkpoint_time(line), Some(Duration::from_millis(45)));
        assert_eq!(checkpoint_time("checkpoint of 12 bytes failed"), None);
    }
}
