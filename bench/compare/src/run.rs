//! The command `run`: selects rows, measures them, and reports the results.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crate::experiments::regressions::ROUNDS_MIN;
use crate::load::Side;
use crate::programs::Programs;
use crate::result::ResultRow;
use crate::rows::Row;
use crate::setup::{Setup, Sizes};
use crate::{engine, page, programs, release, result, rows, scaling_chart, sustained};
use quoin_bench::disk_counters::{Disk, SyncCounter};
use quoin_bench::values::{directory, fraction, items, number, positive_duration};

/// The flags of `run`.
#[derive(Debug, clap::Args)]
pub struct CompareArgs {
    /// Rounds; the sustained rows always have one [default: 5; for the page, 1 or 3; for 'release',
    /// 4, and up to 9 while a figure looks worse]
    #[arg(long, value_name = "N", value_parser = number::<usize>(1, 1000))]
    rounds: Option<usize>,
    /// Time per measurement, except in the sustained rows [default: 5; for the page, by part]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 3600))]
    seconds: Option<u64>,
    /// With --rows page: drops rounds, and then parts, that would probably end after this time
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    #[arg(conflicts_with_all = ["rounds", "seconds", "sustained_seconds", "overwrites"])]
    time_limit: Option<Duration>,
    /// Rows or experiments, by name, separated by commas; 'page' measures the manual's performance
    /// page, and 'release' fails if a figure is worse than in the last release [default: the short rows]
    #[arg(long, value_name = "LIST")]
    rows: Option<String>,
    /// Lists the rows of --rows, or all, with their peers and required ratios; measures nothing
    #[arg(long)]
    list: bool,
    /// Compares with this quoin instead of other servers, with a required ratio of 0.9;
    /// tools/compare also accepts a commit, and builds it
    #[arg(long, value_name = "BINARY")]
    release: Option<PathBuf>,
    /// The peer 'release' of the rows that have it; tools/compare builds the last release by default
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// Measures this quoin [default: the one in --programs, or next to this program]
    #[arg(long, value_name = "BINARY")]
    quoin: Option<PathBuf>,
    #[command(flatten)]
    sizes: Sizes,
    /// Row 'kubernetes': changes of objects per second [default: 70 % of what etcd sustains, which
    /// takes 7 minutes to find; with --release, 2000]
    #[arg(long, value_name = "N", value_parser = fraction(1.0, 1e6))]
    kubernetes_rate: Option<f64>,
    /// Client counts of etcd's own tool
    #[arg(long, value_name = "LIST", default_value = "50,100,200,400,1000", value_parser = number::<usize>(1, 10_000))]
    #[arg(value_delimiter = ',')]
    clients: Vec<usize>,
    /// Directory of the other servers' binaries
    #[arg(long, value_name = "PATH", default_value = "build/bin", value_parser = directory)]
    programs: PathBuf,
    /// Directory for the servers' data
    #[arg(long, value_name = "PATH", default_value = "build/compare-data")]
    #[arg(value_parser = directory)]
    data: PathBuf,
    /// Writes each row as a JSON object on a line of its own
    #[arg(long, value_name = "FILE")]
    json: Option<String>,
    /// Exits with 1 if a row fails or misses its required ratio
    #[arg(long)]
    bars: bool,
    #[command(flatten)]
    sustained: sustained::SustainedFlags,
}

/// With fewer rounds, the result is not conclusive.
const MIN_ROUNDS: usize = 5;

/// Runs the comparison; returns false if a row fails or misses its bar, with `--bars` or in the group `release`.
pub fn main(args: &CompareArgs) -> Result<bool, String> {
    let names: Option<Vec<&str>> = args.rows.as_deref().map(|list| items(list).collect());
    if names.as_ref().is_some_and(Vec::is_empty) {
        return Err("--rows: the list is empty".into());
    }
    let parts = page::select(names.as_deref().unwrap_or_default())?;
    if parts.is_empty() && args.time_limit.is_some() {
        return Err("--time-limit applies only to --rows page".into());
    }
    if !parts.is_empty() && (args.bars || args.release.is_some() || args.baseline.is_some()) {
        return Err("--bars, --release and --baseline do not apply to --rows page".into());
    }
    let rows = match args.release {
        None if !parts.is_empty() => parts.iter().flat_map(|it| it.rows.clone()).collect(),
        None => rows::select(names.as_deref())?,
        Some(_) => release::select(names.as_deref())?,
    };
    if args.list {
        let lists_all = names.is_none() && args.release.is_none();
        let rows = if lists_all {
            rows::all().copied().collect()
        } else {
            rows
        };
        // The reader may be `head`, which closes the pipe.
        let _ = std::io::stdout().write_all(rows::list(&rows).as_bytes());
        return Ok(true);
    }
    check_lengths(args, &rows)?;
    let mut setup = setup(args)?;
    let needs_release = |row: &&Row| row.sides().any(|side| side == Side::Release);
    if let Some(row) = rows.iter().find(needs_release) {
        let program = args.release.as_ref().or(args.baseline.as_ref());
        setup = setup.with_release(program.ok_or_else(|| {
            let name = row.name;
            format!("the row {name} compares with a release; specify its binary with --baseline")
        })?)?;
    } else if let Some(program) = &args.baseline {
        setup = setup.with_release(program)?;
    }
    print_programs(&setup, args.release.is_none());
    let syncs = print_disk(&setup);
    if !parts.is_empty() {
        return measure_page(args, setup, &parts, syncs);
    }
    let results = measure(args, &setup, &rows, syncs)?;
    write_json(args, &results)?;
    write_scaling_chart(&results, &args.data)?;
    let mut decisive = results
        .iter()
        .filter(|row| args.bars || row.allows_for_noise);
    Ok(decisive.all(ResultRow::meets_bar))
}

/// Refuses values of `--rounds` and `--seconds` that do not suit the rows.
fn check_lengths(args: &CompareArgs, rows: &[Row]) -> Result<(), String> {
    let rounds = args.rounds.unwrap_or(MIN_ROUNDS);
    if args.bars && rounds < MIN_ROUNDS && rows.iter().any(|row| row.scenario().is_none()) {
        return Err(format!(
            "--rounds {rounds}: --bars needs at least {MIN_ROUNDS} rounds, because required \
             ratios apply to the median"
        ));
    }
    if rounds < ROUNDS_MIN && rows.iter().any(Row::finds_regressions) {
        return Err(format!(
            "--rounds {rounds}: the rows 'release' need at least {ROUNDS_MIN} rounds to measure the noise"
        ));
    }
    if args.seconds.is_some() && rows.iter().all(Row::finds_regressions) {
        return Err("--seconds does not apply to the rows 'release', whose work is fixed".into());
    }
    Ok(())
}

/// Measures rows and prints them; `syncs` is the word for what the disk counts.
fn measure(
    args: &CompareArgs,
    setup: &Setup,
    rows: &[Row],
    syncs: &str,
) -> Result<Vec<ResultRow>, String> {
    let mut in_rounds = rows.to_vec();
    in_rounds.retain(|row| row.scenario().is_none());
    let mut samples = sustained::measure(setup, &args.sustained, rows)?;
    samples.extend(engine::measure(setup, &in_rounds));
    let results = Vec::from_iter(rows.iter().map(|row| ResultRow::new(row, &samples)));
    println!("\n{}", result::table(&results));
    samples.print_disk_writes(syncs);
    Ok(results)
}

/// Measures parts of the page, and saves the results after each. Returns false if a part has failed.
fn measure_page(
    args: &CompareArgs,
    mut setup: Setup,
    parts: &[page::Part],
    syncs: &str,
) -> Result<bool, String> {
    setup.is_brief = true;
    // A search for the best number of clients with etcd's own tool would take minutes.
    setup.programs.benchmark = None;
    let began = Instant::now();
    let mut results = Vec::new();
    let mut has_failed = false;
    write_json(args, &results)?;
    for (at, part) in parts.iter().enumerate() {
        let (name, elapsed) = (part.name, began.elapsed());
        setup.span = Duration::from_secs(args.seconds.unwrap_or(part.seconds));
        setup.rounds = match args.time_limit {
            Some(limit) => {
                page::rounds_within(limit.saturating_sub(elapsed), part, &parts[at + 1..])
            }
            None => args.rounds.unwrap_or(part.rounds),
        };
        if setup.rounds == 0 {
            println!(
                "\n{name}: SKIPPED because of --time-limit; run --rows {name} with another --json file"
            );
            continue;
        }
        println!(
            "\n{name}: begins after {} s; rounds: {}",
            elapsed.as_secs(),
            setup.rounds
        );
        match measure(args, &setup, &part.rows, syncs) {
            Ok(rows) => results.extend(rows),
            Err(why) => {
                println!("{name}: FAILED: {why}");
                has_failed = true;
            }
        }
        setup.clean();
        write_json(args, &results)?;
    }
    println!("\nthe page took {} s", began.elapsed().as_secs());
    Ok(!has_failed)
}

fn write_json(args: &CompareArgs, results: &[ResultRow]) -> Result<(), String> {
    let Some(file) = &args.json else {
        return Ok(());
    };
    let lines = String::from_iter(results.iter().map(|row| format!("{}\n", row.to_json())));
    fs::write(file, lines).map_err(|error| format!("--json {file}: {error}"))
}

/// Prints what the disk's counters count; returns the word for it.
fn print_disk(setup: &Setup) -> &'static str {
    match &setup.disk {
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
    }
}

/// Draws the scaling curve into a file in `dir`, if a row has measured one.
fn write_scaling_chart(results: &[ResultRow], dir: &Path) -> Result<(), String> {
    if let Some(row) = results.iter().find(|row| !row.scaling.is_empty()) {
        let file = dir.join("scaling.svg");
        fs::write(&file, scaling_chart::render(&row.scaling))
            .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        println!(
            "throughput and p99 by cores, as a chart: {}",
            file.display()
        );
    }
    Ok(())
}

fn setup(args: &CompareArgs) -> Result<Setup, String> {
    let data = args.data.clone();
    fs::create_dir_all(&data).map_err(|error| format!("--data {}: {error}", data.display()))?;
    let mut programs = Programs::find(&args.programs);
    if let Some(quoin) = &args.quoin {
        if !quoin.is_file() {
            return Err(format!(
                "--quoin {}: there is no such binary",
                quoin.display()
            ));
        }
        programs = programs.with_quoin(quoin);
    }
    Ok(Setup {
        programs,
        disk: Disk::under(&data),
        data,
        rounds: args.rounds.unwrap_or(MIN_ROUNDS),
        has_fixed_rounds: args.rounds.is_some(),
        span: Duration::from_secs(args.seconds.unwrap_or(5)),
        client_counts: args.clients.clone(),
        sizes: args.sizes.clone(),
        kubernetes_rate: match args.kubernetes_rate {
            Some(rate) => OnceLock::from(rate),
            None if args.release.is_some() => OnceLock::from(release::KUBERNETES_RATE),
            None => OnceLock::new(),
        },
        peak_memory: Arc::default(),
        release: None,
        has_volumes: false,
        contention: None,
        is_brief: false,
        layout: Default::default(),
    })
}

/// Prints the participants; servers other than quoin only if `with_others`.
fn print_programs(setup: &Setup, with_others: bool) {
    let programs = &setup.programs;
    let others = [
        ("etcd", &programs.etcd, true),
        ("etcd's benchmark tool", &programs.benchmark, false),
        ("h2load", &programs.h2load, true),
        ("redis-server", &programs.redis, true),
        ("redis-benchmark", &programs.redis_benchmark, true),
    ];
    let release = setup.release.iter();
    let release = release.map(|release| ("release", &release.programs.quoin, true));
    let peers = release.chain(others.into_iter().filter(|_| with_others));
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
