//! Compares quoin with etcd, Redis and others: the same loads on the same disk, in turn, over
//! several rounds.
//!
//! `rows` lists the measurements and their bars, which are the ratios that quoin must reach;
//! `engine` runs them, and `result` compares the results with the bars. In each round, each server
//! starts on a copy of its keys and gets its loads; then it is killed. The order changes from round
//! to round. Other servers are measured with their own load tool and with ours, and the best result
//! counts. The rows about gRPC drive both sides with the same tool instead. With
//! `--release`, another quoin is the peer of every row (`release`).

#![forbid(unsafe_code)]

mod background;

mod disk;

mod engine;

mod experiments;

mod figure;

mod launch;

mod load;

// The tests that start servers include this file, too.
mod ports;

mod programs;

mod release;

mod result;

mod rows;

mod samples;

mod servers;

mod setup;

mod tools;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::args::{Flags, Parsed, flag, switch};
use disk::{Disk, SyncCounter};
use programs::Programs;
use result::ResultRow;
use setup::{Setup, Sizes};

pub use rows::bar_of;

/// The flags of `compare`.
pub const FLAGS: &Flags = &[&[
    flag("rounds", "N", "rounds [5]"),
    flag("seconds", "N", "time per measurement [5]"),
    flag(
        "rows",
        "LIST",
        "rows or experiments, by name, separated by commas; an unknown name lists all [the short \
         rows]",
    ),
    flag(
        "release",
        "PROGRAM",
        "compare with this quoin instead of other servers, with a bar of 0.9; tools/compare also \
         accepts a commit, and builds it",
    ),
    flag("restart-keys", "N", "keys of the row 'restart' [5m]"),
    flag(
        "many",
        "N",
        "number of watches of the row 'idle-watches' and of leases of the row 'leases' [1m]",
    ),
    flag(
        "stalled-events",
        "N",
        "row 'stalled-watches': events written [2m]",
    ),
    flag(
        "expiring",
        "N",
        "row 'expiry': leases that expire together [100k]",
    ),
    flag(
        "kubernetes-rate",
        "N",
        "row 'kubernetes': changes of objects per second [70 % of what etcd sustains, which takes 7 \
         minutes to find; with --release, 2000]",
    ),
    flag(
        "clients",
        "LIST",
        "client counts of etcd's own tool [50,100,200,400,1000]",
    ),
    flag(
        "programs",
        "PATH",
        "directory of the other servers' programs [build/bin]",
    ),
    flag(
        "data",
        "PATH",
        "directory for the servers' data [build/compare-data]",
    ),
    flag(
        "json",
        "FILE",
        "write each row as a JSON object on a line of its own",
    ),
    switch("bars", "exit with 1 if a row fails or misses its bar"),
]];

/// With fewer rounds, the result is not conclusive.
const MIN_ROUNDS: usize = 5;

/// Runs the comparison; returns false if `--bars` is given and a row fails or misses its bar.
pub fn main(parsed: &Parsed) -> Result<bool, String> {
    let rounds = parsed.number("rounds", 5, 1, 1000)? as usize;
    if parsed.has("bars") && rounds < MIN_ROUNDS {
        return Err(format!(
            "--rounds {rounds}: --bars needs at least {MIN_ROUNDS} rounds, because bars are held \
             against the median"
        ));
    }
    let names = parsed
        .text("rows")
        .map(|list| list.split(',').collect::<Vec<_>>());
    let (rows, setup) = match parsed.text("release") {
        None => (rows::select(names.as_deref())?, setup(parsed, rounds)?),
        Some(program) => (
            release::select(names.as_deref())?,
            setup(parsed, rounds)?.with_release(Path::new(program))?,
        ),
    };
    print_programs(&setup);
    let syncs = match &setup.disk {
        Ok(disk) if disk.sync_counter == SyncCounter::Flushes => {
            println!("disk: its flushes are counted");
            "flushes"
        }
        Ok(_) => {
            println!(
                "disk: it has no volatile cache, or supports FUA writes; writes are counted as syncs"
            );
            "writes"
        }
        Err(why) => {
            println!("disk: its writes cannot be counted, so rows of writes fail: {why}");
            "syncs"
        }
    };
    let samples = engine::measure(&setup, &rows);
    let results: Vec<ResultRow> = rows
        .iter()
        .map(|row| ResultRow::new(row, &samples))
        .collect();
    println!("\n{}", result::table(&results));
    samples.print_disk_writes(syncs);
    if let Some(file) = parsed.text("json") {
        let lines: String = results
            .iter()
            .map(|row| format!("{}\n", row.to_json()))
            .collect();
        fs::write(file, lines).map_err(|error| format!("--json {file}: {error}"))?;
    }
    Ok(!parsed.has("bars") || results.iter().all(ResultRow::meets_bar))
}

fn setup(parsed: &Parsed, rounds: usize) -> Result<Setup, String> {
    let data = PathBuf::from(parsed.text("data").unwrap_or("build/compare-data"));
    fs::create_dir_all(&data).map_err(|error| format!("--data {}: {error}", data.display()))?;
    Ok(Setup {
        programs: Programs::find(Path::new(parsed.text("programs").unwrap_or("build/bin"))),
        disk: Disk::under(&data),
        data,
        rounds,
        span: Duration::from_secs(parsed.number("seconds", 5, 1, 3600)?),
        client_counts: counts(parsed.text("clients").unwrap_or("50,100,200,400,1000"))?,
        sizes: Sizes {
            restart_keys: parsed.number("restart-keys", 5_000_000, 1000, 1 << 40)?,
            many: parsed.number("many", 1_000_000, 1000, 1 << 24)?,
            stalled_events: parsed.number("stalled-events", 2_000_000, 1000, 1 << 40)?,
            expiring: parsed.number("expiring", 100_000, 100, 1 << 24)?,
        },
        kubernetes_rate: match parsed.fraction("kubernetes-rate", 1.0, 1e6)? {
            Some(rate) => OnceLock::from(rate),
            None if parsed.has("release") => OnceLock::from(release::KUBERNETES_RATE),
            None => OnceLock::new(),
        },
        peak_memory: Arc::default(),
        release: None,
    })
}

fn counts(list: &str) -> Result<Vec<usize>, String> {
    list.split(',')
        .map(|text| match text.parse() {
            Ok(count @ 1..=10_000) => Ok(count),
            _ => Err(format!(
                "--clients {text}: not a number between 1 and 10000"
            )),
        })
        .collect()
}

/// Prints the participants.
fn print_programs(setup: &Setup) {
    let programs = &setup.programs;
    let others = vec![
        ("etcd", &programs.etcd, true),
        ("etcd's benchmark tool", &programs.benchmark, false),
        ("h2load", &programs.h2load, true),
        ("redis-server", &programs.redis, true),
        ("redis-benchmark", &programs.redis_benchmark, true),
    ];
    let peers = match &setup.release {
        Some(release) => vec![("release", &release.programs.quoin, true)],
        None => others,
    };
    for (name, program, has_version) in [("quoin", &programs.quoin, true)].into_iter().chain(peers)
    {
        match program {
            Some(file) if has_version => {
                let version = programs::version(file);
                println!("{name:<22} {version} ({})", file.display());
            }
            Some(file) => println!("{name:<22} {}", file.display()),
            None => println!("{name:<22} MISSING"),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_flags_read_are_the_flags_known() {
        let source = include_str!("mod.rs");
        for read in ["text(\"", "number(\"", "fraction(\"", "has(\""] {
            for rest in source.split(read).skip(1) {
                let name = rest.split('"').next().unwrap_or_default();
                assert!(
                    super::FLAGS[0].iter().any(|flag| flag.name == name),
                    "--{name}"
                );
            }
        }
    }
}
