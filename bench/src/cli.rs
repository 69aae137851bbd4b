//! The command line.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::{CommandFactory as _, Parser, Subcommand};

use quoin_bench::cores::CoresArgs;
use quoin_bench::counter::AddArgs;
use quoin_bench::expiry::ExpiryArgs;
use quoin_bench::floor::FloorArgs;
use quoin_bench::kubernetes::KubernetesArgs;
use quoin_bench::options::LoadArgs;
use quoin_bench::queue::QueueArgs;
use quoin_bench::storage::StorageArgs;
use quoin_bench::sustained::SustainedArgs;
use quoin_bench::sweep::SweepArgs;
use quoin_bench::watching::{RegistryArgs, WatchArgs};

/// The commit that the program was built from. `QUOIN_GIT_SHA` names it for sources without git.
const COMMIT: &str = match option_env!("QUOIN_GIT_SHA") {
    Some(commit) => commit,
    None => git_version::git_version!(
        args = ["--always", "--abbrev=9", "--exclude=*"],
        fallback = "not provided"
    ),
};

static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("{}\nGit SHA: {COMMIT}", env!("CARGO_PKG_VERSION")));

/// Loads quoin, etcd or Redis, and measures throughput and latency
#[derive(Debug, Parser)]
#[command(name = "quoin-bench", version = VERSION.as_str())]
#[command(after_help = "The loads leave the keys that they write in the store.")]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Writes single keys
    Put(LoadArgs),
    /// Reads single keys
    Get(LoadArgs),
    /// Reads ranges of keys
    Range(LoadArgs),
    /// Runs transactions of a condition, a write and a read
    Txn(LoadArgs),
    /// Reads and writes single keys
    Mixed(LoadArgs),
    /// Renews leases
    Keepalive(LoadArgs),
    /// Adds 1 to a counter that all clients share, and checks the sum
    Add(AddArgs),
    /// Claims and completes the items of a queue, and checks that each is completed once
    Queue(QueueArgs),
    /// Sends events of one key to many watches, and checks every event
    Watch(WatchArgs),
    /// Measures the time from a write to its event on each watch, at a fixed rate of writes
    WatchLatency(WatchArgs),
    /// Lets many leases expire within a second while other keys are written
    LeaseChurn(ExpiryArgs),
    /// Simulates a service registry: instances with leases, and clients that list and watch them
    Registry(RegistryArgs),
    /// Makes the calls of a kube-apiserver and its controllers, over gRPC; the store must be empty
    Kubernetes(KubernetesArgs),
    /// Writes for minutes while it compacts the store, and reports throughput and sizes over time
    Sustained(SustainedArgs),
    /// Raises an open-loop load in steps until the server falls behind, and reports the latencies
    Sweep(SweepArgs),
    /// Measures this machine's limits: synced write, loopback round trip
    Floor(FloorArgs),
    /// Measures the storage engine alone and LMDB; 'storage overwrite' measures its disk space
    Storage(StorageArgs),
    /// Chooses separate cores for servers and their load, for tools/quickstart
    #[command(hide = true)]
    Cores(CoresArgs),
    /// Writes the manual pages, for tools/package
    #[command(hide = true)]
    Manual {
        /// The directory for the pages; it must exist
        #[arg(long, default_value = ".")]
        dir: PathBuf,
    },
}

/// Writes a manual page for the program, and one for each command.
pub fn write_manual(dir: &Path) -> Result<(), String> {
    // A page title must fit on one line.
    let program = Cli::command().version(env!("CARGO_PKG_VERSION"));
    clap_mangen::generate_to(program, dir)
        .map_err(|error| format!("no manual pages were written to {}: {error}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(line: &str) -> Option<clap::Error> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        quoin_bench::program::parse::<Cli>(&args).err()
    }

    #[test]
    fn every_command_has_valid_defaults() {
        Cli::command().debug_assert();
        for command in Cli::command().get_subcommands() {
            assert!(error(command.get_name()).is_none(), "{command}");
        }
    }

    #[test]
    fn the_forms_that_releases_accept_stay_accepted() {
        for line in [
            "put --keys 10K --total=1_000 --warmup .5 --rate 1e3 --json -a --html=--b",
            "get --consistency serializable --no-preload",
            "storage overwrite --keys 1m --only lmdb --dir=",
        ] {
            assert!(error(line).is_none(), "{line}");
        }
        for line in [
            "-h",
            "help",
            "help x",
            "help put",
            "put --x -h",
            "put --json -h",
            "-V x",
        ] {
            assert_eq!(error(line).map(|it| it.exit_code()), Some(0), "{line}");
        }
    }

    #[test]
    fn the_manual_has_a_page_for_each_command_that_the_help_lists() {
        let dir = tempfile::tempdir().unwrap();
        write_manual(dir.path()).unwrap();
        assert!(dir.path().join("quoin-bench.1").exists());
        for command in Cli::command().get_subcommands() {
            let page = dir.path().join(format!("quoin-bench-{command}.1"));
            assert_eq!(page.exists(), !command.is_hide_set(), "{command}");
        }
        let error = write_manual(&dir.path().join("missing")).unwrap_err();
        assert!(error.contains("missing"), "{error}");
    }

    #[test]
    fn errors_say_what_to_do() {
        for (line, advice) in [
            ("", "Usage: quoin-bench"),
            ("putt", "'put'"),
            ("put --kyes 5", "'--keys'"),
            ("put --keys", "a value is required"),
            ("put --json --quiet", "a value is required"),
            ("put --quiet=yes", "unexpected value 'yes'"),
            ("put --keys 1 --keys 2", "multiple times"),
            ("put --duration -1s", "not a duration"),
            ("put keys", "unexpected argument 'keys'"),
            ("add --keys 2", "unexpected argument '--keys'"),
            ("queue --threads 2", "unexpected argument '--threads'"),
            ("kubernetes --duration 0", "longer than 0"),
            ("kubernetes --prefix a/", "unexpected argument '--prefix'"),
        ] {
            let error = error(line).expect(line);
            assert!(error.to_string().contains(advice), "{line}: {error}");
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }
}
