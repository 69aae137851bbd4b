//! The commands of etcdutl that quoinctl has only under that name: under its own, it lacks them, or uses their names
//! for something else. All other command lines mean the same under both names.

use crate::cli::Cli;
use crate::data::file_hash::{ETCD_DATABASE, hash_file};
use crate::error::{CommandError, refusal};
use crate::go_flags::CommandLine;
use crate::go_text::parse_integer;
use crate::output::{Format, Output, Printer};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use quoin_data::data_dir::layout;
use quoin_etcd::member::STORAGE_VERSION;
use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};

const NAME: &str = "etcdutl";

/// The commands of etcdutl that quoinctl has under every name.
const SHARED_COMMANDS: [&str; 2] = ["snapshot", "version"];

/// Works on backups and data directories, with the commands of etcdutl. This is quoinctl under another name.
#[derive(Debug, Parser)]
#[command(name = "etcdutl", args_override_self = true)]
pub struct Etcdutl {
    #[command(subcommand)]
    command: Command,
    /// The output format
    #[arg(long, short, global = true, value_name = "FORMAT", value_enum)]
    #[arg(default_value = "simple")]
    write_out: Format,
    /// etcdutl's file lock timeout; it has no effect
    #[arg(long, global = true, hide = true)]
    timeout: Option<String>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Prints the hash of the history in a backup, a database of etcd, or a stopped server's data directory
    Hashkv {
        /// The file or the data directory
        file: PathBuf,
        /// Hash the history up to this revision; 0 means the newest
        #[arg(long, value_name = "REVISION", value_parser = parse_integer::<i64>)]
        #[arg(default_value_t = 0, hide_default_value = true)]
        rev: i64,
    },
    /// Changes nothing, because quoin's files need no defragmentation
    Defrag {
        /// The server's --data-dir
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Changes nothing, because quoin's files have no schema of etcd; explains how to return to etcd
    Migrate {
        /// The server's --data-dir
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// The release of etcd that is to use the directory
        #[arg(long, value_name = "X.Y")]
        target_version: String,
        /// etcdutl's override of a failed migration; it has no effect
        #[arg(long, hide = true)]
        force: bool,
    },
    /// Prints a shell completion script
    Completion {
        /// The shell
        shell: Shell,
    },
}

/// Returns all commands of etcdutl.
fn definition() -> clap::Command {
    let quoinctl = Cli::command();
    let shared = quoinctl.get_subcommands();
    let shared = shared.filter(|command| SHARED_COMMANDS.contains(&command.get_name()));
    Etcdutl::command().subcommands(shared.cloned())
}

/// Reads a command line, whose first argument is the name of the program. Returns `None` unless that is etcdutl, and
/// the line asks for help or for a command of this module.
pub fn parse(arguments: &[OsString]) -> Option<Result<Etcdutl, clap::Error>> {
    let (program, rest) = arguments.split_first()?;
    if Path::new(program).file_name()? != NAME {
        return None;
    }
    let mut command = definition();
    let words = CommandLine::read(&command, rest.to_vec()).into_words();
    let first = words.first().map_or(Some("help"), |word| word.to_str())?;
    if !Command::has_subcommand(first) && !["help", "--help", "-h"].contains(&first) {
        return None;
    }
    let matches = command.try_get_matches_from_mut([program.clone()].into_iter().chain(words));
    Some(matches.and_then(|matches| Etcdutl::from_arg_matches(&matches)))
}

/// Runs a command and prints its result to `out`.
pub fn run(line: Etcdutl, out: &mut dyn Write) -> Result<(), CommandError> {
    match line.command {
        Command::Hashkv { file, rev } => {
            let printer = Printer {
                to: out,
                hex: false,
                value_only: false,
            };
            let format = line.write_out;
            Output { format, printer }.print(&hash_file(&file, rev)?)
        }
        Command::Defrag { data_dir } => defrag(&data_dir),
        Command::Migrate {
            data_dir,
            target_version,
            ..
        } => migrate(&data_dir, &target_version),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut definition(), NAME, &mut script);
            Ok(out.write_all(&script)?)
        }
    }
}

/// Succeeds for a directory of quoin, so that a script for maintenance continues.
fn defrag(dir: &Path) -> Result<(), CommandError> {
    require_store(dir)?;
    eprintln!(
        "{} needs no defragmentation, and is unchanged: a running quoin server returns the space of \
         compacted history by itself, and 'quoinctl defrag' makes it do so at once",
        dir.display()
    );
    Ok(())
}

/// Succeeds only for the storage version that quoin reports. Another one is meant for a release of etcd, which could
/// not start on the directory.
fn migrate(dir: &Path, target_version: &str) -> Result<(), CommandError> {
    require_store(dir)?;
    let explanation = format!(
        "{} is unchanged: it has quoin's files, which later releases of quoin open without a \
         migration, and no release of etcd does\n\
         to return to etcd, run 'quoinctl snapshot export', and restore that file with etcd's own etcdutl",
        dir.display()
    );
    if format!("{target_version}.0") != STORAGE_VERSION {
        return Err(refusal(explanation));
    }
    eprintln!("{explanation}");
    Ok(())
}

/// Fails unless a directory has a store of quoin.
fn require_store(dir: &Path) -> Result<(), CommandError> {
    let name = dir.display();
    if layout::has_store(dir) {
        Ok(())
    } else if dir.join(ETCD_DATABASE).exists() {
        Err(refusal(format_args!(
            "{name} has the files of etcd, which this etcdutl, a link to quoinctl, does not change\n\
             a quoin server converts them at its first start, without this step; to keep them for \
             etcd, run etcd's own etcdutl"
        )))
    } else {
        Err(refusal(format_args!(
            "{name} is not a data directory\nspecify the server's --data-dir"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_are_consistent() {
        definition().debug_assert();
    }

    #[test]
    fn only_the_commands_that_differ_are_read_here() {
        for (line, expected) in [
            ("/bin/etcdutl defrag --data-dir d", Some(true)),
            ("etcdutl --timeout 1s -w json ha db --rev 0x10", Some(true)),
            (
                "etcdutl m --data-dir=d --target-version 3.5 --force=true",
                Some(true),
            ),
            ("etcdutl defrag", Some(false)),
            ("etcdutl", Some(false)),
            ("etcdutl -w json snapshot status db", None),
            ("etcdutl version", None),
            ("etcdutl get key", None),
            ("quoinctl defrag", None),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(parse(&words).map(|it| it.is_ok()), expected, "{line}");
        }
    }
}
