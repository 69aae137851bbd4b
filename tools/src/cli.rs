//! The command line: the names and flags of all commands.

use crate::certs::CertsArgs;
use crate::commands::admin::{AuthCommand, DowngradeCommand};
use crate::commands::check::CheckCommand;
use crate::commands::cluster::{AlarmCommand, DefragArgs, EndpointArgs, MoveLeaderArgs};
use crate::commands::history::HistoryArgs;
use crate::commands::kv::{CompactionArgs, DelArgs, GetArgs, PutArgs};
use crate::commands::lease::LeaseCommand;
use crate::commands::lock::{ElectArgs, LockArgs};
use crate::commands::member::MemberCommand;
use crate::commands::snapshot::SnapshotCommand;
use crate::commands::top::TopArgs;
use crate::commands::transfer::{ExportArgs, ImportArgs, MirrorArgs};
use crate::commands::txn::TxnArgs;
use crate::commands::usage::Grouping;
use crate::commands::watch::WatchArgs;
use crate::context::GlobalFlags;
use crate::data::DataCommand;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// The command line of quoin: reads and changes keys, and manages servers and their data.
///
/// The commands, flags and output formats are those of etcdctl. Flags that are not given are read
/// from the environment: QUOINCTL_ENDPOINTS or ETCDCTL_ENDPOINTS for --endpoints, and so on.
#[derive(Debug, Parser)]
#[command(
    name = "quoinctl",
    version,
    infer_subcommands = true,
    args_override_self = true
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    #[command(flatten)]
    pub flags: GlobalFlags,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    #[command(flatten)]
    Server(ServerCommand),
    /// Saves, checks and restores backups
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Checks and shows the data directory of a stopped server
    ///
    /// The word 'data' may be left out, as in 'quoinctl check DIR'. The exit code is 0 if the files
    /// are sound, 1 if they are damaged, and 2 if they could not be examined.
    #[command(subcommand)]
    Data(DataCommand),
    /// Creates an authority and certificates for members and clients, and prints the settings
    Certs(CertsArgs),
    /// Reads commands from a prompt, which completes commands and keys, or from a script
    Shell,
    /// Prints the script that completes commands in a shell
    Completion {
        /// The shell
        shell: Shell,
    },
    /// Writes the manual pages of all commands, for packages
    Manual {
        /// The directory for the pages
        dir: PathBuf,
    },
    /// Prints the version
    Version,
}

/// The commands that need a server.
#[derive(Debug, Subcommand)]
pub enum ServerCommand {
    /// Reads a key or a range of keys
    Get(GetArgs),
    /// Writes a key
    Put(PutArgs),
    /// Deletes a key or a range of keys
    Del(DelArgs),
    /// Runs several requests as one transaction, which it reads from standard input
    Txn(TxnArgs),
    /// Prints the changes of a key or a range of keys
    Watch(WatchArgs),
    /// Discards the history before a revision
    Compaction(CompactionArgs),
    /// Creates, renews, revokes and shows leases
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Shows the health and the state of servers
    Endpoint(EndpointArgs),
    /// Lists and changes the members of the cluster
    #[command(subcommand)]
    Member(MemberCommand),
    /// Compares the survivors of a cluster that has lost its majority, and prints the steps to take
    ///
    /// Changes nothing. Asks the endpoints, and all members that these know. The exit code is 1 if no
    /// member with data answers, or if the servers belong to different clusters.
    Recover,
    /// Makes another member the leader
    MoveLeader(MoveLeaderArgs),
    /// Lists and disarms alarms
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Accepted for scripts; quoin returns free space to the file system by itself
    Defrag(DefragArgs),
    /// Shows whether clients must authenticate, and changes it
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Not supported yet: this version has no users and no roles
    #[command(hide = true, alias = "role", allow_external_subcommands = true)]
    User,
    /// Prepares the cluster for an earlier release
    #[command(subcommand)]
    Downgrade(DowngradeCommand),
    /// Holds a lock, while a command runs or until this program is stopped
    Lock(LockArgs),
    /// Takes part in the election of a leader, or prints the leaders
    Elect(ElectArgs),
    /// Tests the speed and memory of a cluster under load
    ///
    /// With a directory instead of one of these commands, 'check' is short for 'data check'.
    #[command(subcommand)]
    Check(CheckCommand),
    /// Copies all keys and values to another server, then each change, until it is stopped
    MakeMirror(MirrorArgs),
    /// Prints keys and values as lines of JSON, and at the end their number
    Export(ExportArgs),
    /// Writes the keys and values that 'export' has printed
    Import(ImportArgs),
    /// Shows the versions of a key, and what each has changed
    History(HistoryArgs),
    /// Shows how many keys and bytes there are under each prefix
    Du(Grouping),
    /// Shows periodically which prefixes receive the most calls, and how long these take
    Top(TopArgs),
    /// Measures how long a server takes to answer
    Ping,
}

/// The prefixes of environment variables. If both variables are set, the first prefix wins.
const PREFIXES: [&str; 2] = ["QUOINCTL_", "ETCDCTL_"];

/// Reads a command line, whose first argument is the name of the program. `variable` returns the
/// value of an environment variable.
pub fn parse(
    arguments: impl IntoIterator<Item = OsString>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<Cli, clap::Error> {
    let mut command = Cli::command();
    let mut arguments = arguments.into_iter();
    let mut complete = vec![arguments.next().unwrap_or_default()];
    let given: Vec<OsString> = arguments.collect();
    // Without arguments clap prints the help.
    if !given.is_empty() {
        complete.extend(from_environment(&command, &given, variable));
    }
    complete.extend(given);
    // Like `Cli::try_parse_from`, which would take a millisecond to build the command again.
    let mut matches = loop {
        let error = match command.try_get_matches_from_mut(&complete) {
            Ok(matches) => break matches,
            Err(error) => error,
        };
        if !remove_switch_value(&error, &mut complete) {
            return Err(error);
        }
    };
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Returns arguments for the global flags that the environment sets and the command line does not.
fn from_environment(
    command: &clap::Command,
    given: &[OsString],
    variable: impl Fn(&str) -> Option<OsString>,
) -> Vec<OsString> {
    let is_given = |flag: &clap::Arg| {
        let long = flag.get_long().map(|name| format!("--{name}"));
        let short = flag.get_short().map(|name| format!("-{name}"));
        given
            .iter()
            .take_while(|argument| *argument != "--")
            .any(|argument| {
                let argument = argument.as_bytes();
                let name = argument
                    .split(|byte| *byte == b'=')
                    .next()
                    .unwrap_or_default();
                long.as_ref().is_some_and(|long| name == long.as_bytes())
                    || short
                        .as_ref()
                        .is_some_and(|short| argument.starts_with(short.as_bytes()))
            })
    };
    let flags = command
        .get_arguments()
        .filter(|flag| flag.is_global_set() && !is_given(flag));
    let argument = |flag: &clap::Arg| {
        let name = flag.get_long()?;
        let suffix = name.to_uppercase().replace('-', "_");
        let values = PREFIXES
            .iter()
            .map(|prefix| variable(&format!("{prefix}{suffix}")));
        let value = values.flatten().find(|value| !value.is_empty())?;
        let mut argument = OsString::from(format!("--{name}="));
        argument.push(value);
        Some(argument)
    };
    flags.filter_map(argument).collect()
}

/// If the error is that a flag takes no value, replaces `--prefix=true` by `--prefix`, or removes
/// `--prefix=false`: etcdctl accepts both, but clap does not. Returns whether it has done so.
///
/// Whether a flag takes a value depends on the command, so this relies on clap's error: `--prefix`
/// is a switch of `get`, but `make-mirror --prefix=f` names the prefix.
fn remove_switch_value(error: &clap::Error, arguments: &mut Vec<OsString>) -> bool {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    let (flag, value) = (
        context(ContextKind::InvalidArg),
        context(ContextKind::InvalidValue),
    );
    let given = OsString::from(format!("{flag}={value}"));
    let at = arguments.iter().position(|argument| *argument == given);
    let (ErrorKind::TooManyValues, Some(at)) = (error.kind(), at) else {
        return false;
    };
    match value {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => arguments[at] = flag.into(),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => drop(arguments.remove(at)),
        // clap reports the invalid value.
        _ => return false,
    }
    true
}

/// Returns the exit code for a command line that is not understood; 0 if help was requested.
pub fn exit_code(error: &clap::Error) -> u8 {
    use crate::error::exit_code::{BAD_ARGUMENTS, BAD_FEATURE, ERROR};
    match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => 0,
        ErrorKind::InvalidValue => BAD_FEATURE,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::ValueValidation
        | ErrorKind::ArgumentConflict => BAD_ARGUMENTS,
        _ => ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;
    use std::fs;
    use std::path::Path;

    fn read(line: &str, environment: &[(&str, &str)]) -> Result<Cli, clap::Error> {
        let arguments = line.split(' ').map(OsString::from);
        parse(arguments, |name| {
            let found = environment.iter().find(|(variable, _)| *variable == name);
            found.map(|(_, value)| value.into())
        })
    }

    #[test]
    fn the_definitions_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn flags_precede_the_environment() {
        let environment = [
            ("ETCDCTL_ENDPOINTS", "a:1,b:2"),
            ("QUOINCTL_WRITE_OUT", "json"),
            ("ETCDCTL_WRITE_OUT", "table"),
            ("ETCDCTL_API", "3"),
            ("ETCDCTL_HEX", "true"),
            ("ETCDCTL_DIAL_TIMEOUT", ""),
        ];
        let flags = read("quoinctl get a", &environment).expect("valid").flags;
        assert_eq!(flags.endpoints, ["a:1", "b:2"]);
        assert_eq!((flags.write_out, flags.hex), (Format::Json, true));
        for line in [
            "quoinctl --endpoints=c:3 get a -w fields --hex=false",
            "quoinctl get a --endpoints c:3 -wfields --hex=false",
        ] {
            let flags = read(line, &environment).expect(line).flags;
            assert_eq!(flags.endpoints, ["c:3"], "{line}");
            assert_eq!(
                (flags.write_out, flags.hex),
                (Format::Fields, false),
                "{line}"
            );
        }
    }

    #[test]
    fn switches_may_have_a_value() {
        for (line, is_valid) in [
            ("quoinctl get a --prefix=true --keys-only=false", true),
            ("quoinctl get a --prefix=perhaps", false),
            ("quoinctl put a -- --prefix=true", true),
            ("quoinctl get a --insecure-transport=true", true),
            ("quoinctl lease keep 1f --once", true),
            ("quoinctl get", false),
            ("quoinctl put a b --lease xyz", false),
            ("quoinctl put a b --ttl 60 --lease 1f", false),
        ] {
            assert_eq!(read(line, &[]).is_ok(), is_valid, "{line}");
        }
    }

    #[test]
    fn every_time_to_live_may_have_a_unit() {
        for command in ["put a b --ttl", "lease grant", "lock a --ttl"] {
            for (ttl, is_valid) in [("60", true), ("10m", true), ("soon", false)] {
                let line = format!("quoinctl {command} {ttl}");
                assert_eq!(read(&line, &[]).is_ok(), is_valid, "{line}");
            }
        }
    }

    /// Otherwise this command would copy the keys with another prefix, or all keys.
    #[test]
    fn a_prefix_that_looks_like_a_boolean_is_a_prefix() {
        for prefix in ["t", "0", "false"] {
            let line = format!("quoinctl make-mirror --prefix={prefix} a:1");
            let arguments = format!("{:?}", read(&line, &[]).expect("valid"));
            let expected = format!("prefix: {prefix:?}");
            assert!(arguments.contains(&expected), "{arguments}");
        }
    }

    /// Returns the command lines of quoinctl in the code of a page, without the program's name.
    fn command_lines(page: &str) -> Vec<String> {
        let code: Vec<&str> = page.split('`').skip(1).step_by(2).collect();
        let code = code.join("\n").replace("\\\n", " ");
        let rests = code.split("quoinctl ").skip(1);
        let ends = ['\n', '#', '|', '>', ';', ')', '\''];
        rests
            .filter_map(|rest| rest.split(ends).next())
            .map(|line| line.replace("REVISION", "1"))
            .collect()
    }

    #[test]
    fn the_documentation_shows_valid_commands() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let docs = fs::read_dir(root.join("docs")).expect("the documentation");
        let pages = docs.map(|entry| entry.expect("a readable folder").path());
        let pages = pages.filter(|path| path.extension().is_some_and(|it| it == "md"));
        let mut checked = 0;
        for path in pages.chain([root.join("README.md")]) {
            let page = fs::read_to_string(&path).expect("a page is text");
            for line in command_lines(&page) {
                checked += 1;
                let arguments = std::iter::once("quoinctl").chain(line.split_whitespace());
                let Err(error) = parse(arguments.map(OsString::from), |_| None) else {
                    continue;
                };
                // A sentence may name a command without its arguments.
                let is_incomplete = matches!(
                    error.kind(),
                    ErrorKind::MissingRequiredArgument
                        | ErrorKind::MissingSubcommand
                        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                );
                assert!(is_incomplete, "{}: {error}", path.display());
            }
        }
        assert!(checked > 30, "only {checked} commands were found");
    }

    #[test]
    fn without_arguments_it_prints_its_help() {
        for environment in [&[][..], &[("ETCDCTL_ENDPOINTS", "a:1")]] {
            let error = read("quoinctl", environment).expect_err("there is no command");
            assert_eq!(exit_code(&error), 0);
            assert!(error.to_string().contains("Writes a key"), "{error}");
        }
    }
}
