//! The short forms of the commands for data directories: `quoinctl check DIR` for
//! `quoinctl data check DIR`, and likewise `meta`, `page` and `log`.
//!
//! They are expanded before clap reads the command line. As commands of their own, `log` and `meta`
//! would make the abbreviations `lo` and `me` ambiguous, and `check` has subcommands already.

use crate::error::failed;
use clap::error::ErrorKind;
use quoin_data::data_dir::{IDENTITY, layout};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The subcommands of `check`, which may be abbreviated.
const LOAD_CHECKS: [&str; 3] = ["perf", "datascale", "help"];

/// Returns the long form of a command line, or `None` if it is no short form. The first argument is
/// the name of the program.
pub fn expand(arguments: &[OsString]) -> Option<Vec<OsString>> {
    let [_, command, rest @ ..] = arguments else {
        return None;
    };
    let is_short_form = match command.to_str()? {
        "meta" | "page" | "log" => true,
        "check" => !checks_load(rest),
        _ => false,
    };
    is_short_form.then(|| {
        let mut expanded = arguments.to_vec();
        expanded.insert(1, "data".into());
        expanded
    })
}

/// Returns whether the arguments of `check` name a subcommand or ask for help.
fn checks_load(arguments: &[OsString]) -> bool {
    let has_log_dir = |argument: &OsString| argument.as_bytes().starts_with(b"--wal-dir");
    let is_command = |argument: &OsString| {
        let is_help = argument == "-h" || argument == "--help";
        is_help || abbreviates_load_check(argument) && !names_directory(argument)
    };
    !arguments.iter().any(has_log_dir) && arguments.iter().any(is_command)
}

/// Returns whether a word that could be a subcommand means a directory. `data` is both a common name
/// of a directory and an abbreviation of `datascale`, and a directory that has lost its files must
/// be reported as damaged, not answered with a load of writes.
fn names_directory(word: &OsStr) -> bool {
    let path = Path::new(word);
    if LOAD_CHECKS.iter().any(|name| word == *name) {
        path.join(IDENTITY).exists() || layout::has_store(path)
    } else {
        path.is_dir()
    }
}

fn abbreviates_load_check(word: &OsStr) -> bool {
    let begins = |name: &&str| name.as_bytes().starts_with(word.as_bytes());
    !word.is_empty() && LOAD_CHECKS.iter().any(begins)
}

/// Returns the exit code for a short form that is not understood. It is never 1, which means damage.
pub fn exit_code(error: &clap::Error) -> u8 {
    match error.kind() {
        ErrorKind::DisplayHelp => 0,
        _ => failed(error).exit_code(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::CommandFactory;

    #[test]
    fn only_commands_for_directories_are_expanded() {
        for (line, is_short_form) in [
            ("check /var/lib/quoin", true),
            ("check --wal-dir d dir", true),
            ("check", true),
            ("meta dir", true),
            ("page dir 3", true),
            ("log dir --wal-dir=log", true),
            ("check perf", false),
            ("check --endpoints a:1 d --load s", false),
            ("check --help", false),
            ("lo name", false),
            ("me list", false),
            ("get log", false),
        ] {
            let words = ["quoinctl"].into_iter().chain(line.split(' '));
            let words: Vec<OsString> = words.map(OsString::from).collect();
            assert_eq!(expand(&words).is_some(), is_short_form, "{line}");
        }
    }

    #[test]
    fn every_subcommand_of_check_is_listed() {
        let mut command = Cli::command();
        command.build();
        let check = command.find_subcommand("check").expect("it exists");
        let names: Vec<&str> = check.get_subcommands().map(|it| it.get_name()).collect();
        assert_eq!(names, LOAD_CHECKS);
    }
}
