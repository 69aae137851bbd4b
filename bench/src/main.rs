//! quoin-bench, the load tool. It drives quoin, etcd and Redis, measures the limits of this
//! machine, and compares the servers.

mod args;

mod options;

mod keys;

mod workload;

mod watching;

mod kubernetes;

mod grpc_messages;

mod misbehaving;

mod pacer;

mod record;

mod expiry;

mod os;

mod socket;

mod dialer;

mod driver;

mod run;

mod report;

mod floor;

mod compare;

mod spread;

mod storage;

use std::process::ExitCode;

use args::Flags;
use options::{Options, Workload};
use report::Outcome;
use watching::{WatchLoad, WatchPlan};

/// The commit that the program was built from. `QUOIN_GIT_SHA` names it for sources without git.
const COMMIT: &str = match option_env!("QUOIN_GIT_SHA") {
    Some(commit) => commit,
    None => git_version::git_version!(
        args = ["--always", "--abbrev=9", "--exclude=*"],
        fallback = "not provided"
    ),
};

const COMMANDS: &[(&str, &str)] = &[
    ("put", "write single keys"),
    ("get", "read single keys"),
    ("range", "read intervals of keys"),
    ("txn", "run transactions of a condition, a write and a read"),
    ("mixed", "read and write single keys"),
    ("keepalive", "renew leases"),
    (
        "watch",
        "send events of one key to many watches, and check every event",
    ),
    (
        "watch-latency",
        "measure the time from a write to its event on each watch, at a fixed rate of writes",
    ),
    (
        "lease-churn",
        "let many leases expire within a second while other keys are written",
    ),
    (
        "registry",
        "simulate a registry of services: instances with leases, and clients that list and watch them",
    ),
    (
        "kubernetes",
        "the calls of a kube-apiserver and its controllers, over gRPC; the store must be empty",
    ),
    (
        "floor",
        "measure this machine's limits: synced write, loopback round trip",
    ),
    (
        "storage",
        "measure the storage engine alone and LMDB; 'storage overwrite' measures its disk space",
    ),
];

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match dispatch(&args) {
        Ok(code) => code,
        Err(message) => {
            eprintln!("quoin-bench: {message}");
            ExitCode::from(2)
        }
    }
}

fn dispatch(args: &[String]) -> Result<ExitCode, String> {
    let Some((command, rest)) = args.split_first() else {
        print!("{}", usage());
        return Ok(ExitCode::from(2));
    };
    match command.as_str() {
        "put" => load(Workload::Put, rest),
        "get" => load(Workload::Get, rest),
        "range" => load(Workload::Range, rest),
        "txn" => load(Workload::Txn, rest),
        "mixed" => load(Workload::Mixed { reads: 0.5 }, rest),
        "keepalive" => load(Workload::KeepAlive, rest),
        "lease-churn" => with_flags(command, expiry::FLAGS, rest, |parsed| {
            let plan = expiry::ExpiryPlan::from_args(parsed)?;
            report(&expiry::run(&plan)?.0, plan.options())
        }),
        "watch" => watch(WatchLoad::FanOut, command, rest),
        "watch-latency" => watch(WatchLoad::Latency, command, rest),
        "registry" => watch(WatchLoad::Registry, command, rest),
        "kubernetes" => with_flags(command, kubernetes::FLAGS, rest, |parsed| {
            let plan = kubernetes::KubernetesPlan::from_args(parsed)?;
            report(&kubernetes::run(&plan)?, &plan.options)
        }),
        "floor" => with_flags(command, floor::FLAGS, rest, |parsed| {
            floor::main(parsed).map(|()| ExitCode::SUCCESS)
        }),
        "compare" => with_flags(command, compare::FLAGS, rest, |parsed| {
            compare::main(parsed).map(exit_code)
        }),
        "storage" => storage_command(command, rest),
        "help" | "--help" | "-h" => {
            print!("{}", usage());
            Ok(ExitCode::SUCCESS)
        }
        "--version" | "-V" => {
            println!("quoin-bench {}", env!("CARGO_PKG_VERSION"));
            println!("Git SHA: {COMMIT}");
            Ok(ExitCode::SUCCESS)
        }
        other => {
            let names = COMMANDS.iter().map(|(name, _)| *name);
            Err(match args::nearest(names, other, 2) {
                Some(name) => format!("unknown command '{other}'; did you mean '{name}'?"),
                None => format!("unknown command '{other}'; 'quoin-bench help' lists the commands"),
            })
        }
    }
}

fn usage() -> String {
    let mut text = String::from("quoin-bench COMMAND [FLAGS]\n\n");
    for (name, about) in COMMANDS {
        text += &format!("  {name:<13} {about}\n");
    }
    text + "\nThe loads leave the keys that they write in the store.\n\
            'quoin-bench COMMAND --help' lists the flags of a command.\n"
}

fn with_flags(
    command: &str,
    flags: &Flags,
    rest: &[String],
    body: impl FnOnce(&args::Parsed) -> Result<ExitCode, String>,
) -> Result<ExitCode, String> {
    if rest.iter().any(|arg| arg == "--help" || arg == "-h") {
        let about = COMMANDS
            .iter()
            .find(|(name, _)| *name == command)
            .map_or("", |(_, it)| it);
        print!("quoin-bench {command}: {about}\n\n{}", args::help(flags));
        return Ok(ExitCode::SUCCESS);
    }
    body(&args::parse(flags, rest)?)
}

/// Returns 0 for a good result, or 1.
fn exit_code(is_good: bool) -> ExitCode {
    ExitCode::from(u8::from(!is_good))
}

fn storage_command(command: &str, rest: &[String]) -> Result<ExitCode, String> {
    let (run, rest): (fn(&_, _) -> _, _) = match rest.split_first() {
        Some((word, rest)) if word == "overwrite" => (storage::overwrite, rest),
        _ => (storage::compare, rest),
    };
    with_flags(command, storage::FLAGS, rest, |parsed| {
        run(parsed, compare::bar_of)
            .map(exit_code)
            .map_err(|error| error.to_string())
    })
}

/// Runs a load and reports it; the exit code is 1 if a request failed.
fn load(workload: Workload, rest: &[String]) -> Result<ExitCode, String> {
    with_flags(workload.name(), options::FLAGS, rest, |parsed| {
        let options = Options::from_args(workload, parsed)?;
        report(&run::run(&options)?, &options)
    })
}

/// Runs a load with watches and reports the outcome; the exit code is also 1 if an event was lost.
fn watch(kind: WatchLoad, command: &str, rest: &[String]) -> Result<ExitCode, String> {
    let flags = match kind {
        WatchLoad::Registry => watching::REGISTRY_FLAGS,
        _ => watching::WATCH_FLAGS,
    };
    with_flags(command, flags, rest, |parsed| {
        let plan = WatchPlan::from_args(kind, parsed)?;
        report(&watching::run(&plan)?, &plan.writes)
    })
}

fn report(outcome: &Outcome, options: &Options) -> Result<ExitCode, String> {
    print!("{}", report::table::render(outcome));
    let write = |file: &Option<std::path::PathBuf>, text: String| match file {
        None => Ok(()),
        Some(file) => std::fs::write(file, text)
            .map_err(|error| format!("cannot write {}: {error}", file.display())),
    };
    let json = format!("{:#}\n", report::json::render(outcome));
    write(&options.json, json)?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let command = format!("quoin-bench {}", arguments.join(" "));
    write(&options.html, report::html::render(outcome, &command))?;
    let failed = outcome.failed() > 0 || outcome.requests == 0;
    Ok(exit_code(!failed))
}
