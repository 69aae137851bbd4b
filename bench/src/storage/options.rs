//! The options of the storage commands.

use crate::values::{directory, number};
use std::path::{Path, PathBuf};

use super::store::BoxError;

const COUNT_MAX: u64 = u32::MAX as u64;

/// The flags of `storage`; [`Options::default`] has their defaults.
#[derive(Debug, clap::Args)]
pub struct StorageArgs {
    /// Measures the disk space under steady overwriting instead of the speed
    #[arg(value_name = "overwrite", value_parser = ["overwrite"], hide_possible_values = true)]
    pub overwrite: Option<String>,
    /// Keys in the store [default: 100k]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, COUNT_MAX))]
    keys: Option<u64>,
    /// Puts in each measured window [default: 800k; 500k from a million keys on]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, COUNT_MAX))]
    puts: Option<u64>,
    /// Gets in each measured window [default: 500k]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, COUNT_MAX))]
    gets: Option<u64>,
    /// Rounds, in which the sides take turns [default: 5]
    #[arg(long, value_name = "N", value_parser = number::<usize>(1, COUNT_MAX))]
    rounds: Option<usize>,
    /// Puts in one commit [default: 1000]
    #[arg(long, value_name = "N", value_parser = number::<usize>(1, COUNT_MAX))]
    batch: Option<usize>,
    /// Where the files go [default: a new directory under the working directory]
    #[arg(long, value_name = "PATH", value_parser = directory)]
    dir: Option<PathBuf>,
    /// New pages after which a checkpoint is due [default: 64]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, COUNT_MAX))]
    checkpoint_mib: Option<u64>,
    /// Measures one side alone, for a profile
    #[arg(long, value_name = "SIDE", value_parser = ["quoin", "lmdb"])]
    only: Option<String>,
    /// Exits with 1 if a required ratio is missed
    #[arg(long)]
    pub bars: bool,
}

/// The options of the command line.
#[derive(Debug, Clone)]
pub struct Options {
    /// The number of keys in the store.
    pub keys: u64,
    /// The number of puts in a measurement.
    pub puts: u64,
    /// The number of gets in a measurement.
    pub gets: u64,
    /// How often each store is measured.
    pub rounds: usize,
    /// The number of puts in a commit.
    pub batch: usize,
    /// Where to create the directories of the stores; `None` means the working directory.
    pub dir: Option<PathBuf>,
    /// The size of new pages after which a checkpoint is due.
    pub checkpoint_bytes: u64,
    /// The only store to measure, if not both.
    pub only: Option<String>,
}

/// Enough puts for at least three checkpoints within the measurement; with few keys, several puts
/// share a page, so more puts are needed.
fn default_puts(keys: u64) -> u64 {
    if keys < 1_000_000 { 800_000 } else { 500_000 }
}

impl Default for Options {
    fn default() -> Options {
        Options {
            keys: 100_000,
            puts: default_puts(100_000),
            gets: 500_000,
            rounds: 5,
            batch: 1000,
            dir: None,
            checkpoint_bytes: 64 << 20,
            only: None,
        }
    }
}

impl Options {
    /// Returns the defaults for a store with `keys` keys under `dir`.
    pub fn with_keys(keys: u64, dir: &Path) -> Options {
        Options {
            keys,
            puts: default_puts(keys),
            dir: Some(dir.to_path_buf()),
            ..Options::default()
        }
    }

    /// Returns the options of the command line.
    pub fn from_args(args: &StorageArgs) -> Options {
        let defaults = Options::default();
        let keys = args.keys.unwrap_or(defaults.keys);
        Options {
            keys,
            puts: args.puts.unwrap_or(default_puts(keys)),
            gets: args.gets.unwrap_or(defaults.gets),
            rounds: args.rounds.unwrap_or(defaults.rounds),
            batch: args.batch.unwrap_or(defaults.batch),
            dir: args.dir.clone(),
            checkpoint_bytes: args
                .checkpoint_mib
                .map_or(defaults.checkpoint_bytes, |mib| mib << 20),
            only: args.only.clone(),
        }
    }

    /// Returns the numbers of all keys, a batch at a time.
    pub fn batches(&self) -> impl Iterator<Item = Vec<u64>> {
        let firsts = (0..self.keys).step_by(self.batch);
        firsts.map(|first| (first..self.keys.min(first + self.batch as u64)).collect())
    }

    /// Creates the directory of a store.
    pub fn dir(&self) -> Result<tempfile::TempDir, BoxError> {
        let parent = self.dir.as_deref().unwrap_or(Path::new("."));
        let created = tempfile::tempdir_in(parent);
        Ok(created.map_err(|error| format!("--dir {}: {error}", parent.display()))?)
    }
}
