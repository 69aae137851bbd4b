//! The command line: the names and flags of all commands.

use crate::archive::ArchiveCommand;
use crate::certs::CertsArgs;
use crate::commands::admin::{AuthCommand, DowngradeCommand};
use crate::commands::atomic::{AddArgs, AppendArgs, ClaimArgs};
use crate::commands::audit::AuditArgs;
use crate::commands::check::CheckCommand;
use crate::commands::cluster::{AlarmCommand, DefragArgs, EndpointArgs, MoveLeaderArgs};
use crate::commands::history::HistoryArgs;
use crate::commands::kv::{CompactionArgs, DelArgs, GetArgs, PutArgs};
use crate::commands::lease::LeaseCommand;
use crate::commands::lock::{ElectArgs, LockArgs};
use crate::commands::member::MemberCommand;
use crate::commands::migrate::MigrateArgs;
use crate::commands::recover::RecoverArgs;
use crate::commands::role::RoleCommand;
use crate::commands::snapshot::SnapshotCommand;
use crate::commands::top::TopArgs;
use crate::commands::transfer::{ExportArgs, ImportArgs, MirrorArgs};
use crate::commands::txn::TxnArgs;
use crate::commands::undo::UndoArgs;
use crate::commands::usage::Grouping;
use crate::commands::user::UserCommand;
use crate::commands::watch::WatchArgs;
use crate::context::GlobalFlags;
use crate::data::DataCommand;
use crate::go_flags::CommandLine;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use std::ffi::OsString;
use std::path::PathBuf;

/// The command line of quoin: reads and changes keys, and manages servers and their data.
///
/// The commands, flags and output formats are those of etcdctl. Flags that are not given are read
/// from the environment: QUOINCTL_ENDPOINTS or ETCDCTL_ENDPOINTS for --endpoints, and so on.
///
/// Values are written as for etcdctl: a switch may have one (--prefix=false), and the numbers of its
/// flags may be hexadecimal (0x10) or octal (020). Input for import, txn, watch and shell may be
/// UTF-8, or UTF-16 with a byte order mark, and may have carriage returns; put stores its input
/// unchanged.
///
/// On a terminal, control characters and invalid UTF-8 are shown as escapes, such as \x1b and
/// \u202e; values keep their line breaks and tabs. A pipe or a file gets the bytes unchanged.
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
    /// Keeps a continuous backup, and restores any point in time from it
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Checks and shows the data directory of a stopped server
    ///
    /// Except for 'save', 'move' and 'rebuild', the word 'data' may be left out, as in 'quoinctl
    /// check DIR'. The exit code is 0 if the files are intact, 1 if they are damaged, and 2 if they
    /// could not be examined.
    #[command(subcommand)]
    Data(DataCommand),
    /// Creates a CA and certificates for members and clients, and prints the flags that use them
    Certs(CertsArgs),
    /// Reads commands from a script, or from a prompt with command and key completion
    Shell,
    /// Prints a shell completion script
    Completion {
        /// The shell
        shell: Shell,
    },
    /// Writes the manual pages of all commands, for packages
    Manual {
        /// The directory for the pages
        dir: PathBuf,
    },
    /// Lists the options that all commands accept
    Options,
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
    /// Adds a number to the value of a key, and prints the sum
    ///
    /// The value must be a decimal 64-bit integer; a missing key counts as 0. The exit code is 6 if
    /// the sum would pass --floor or --ceiling.
    Add(AddArgs),
    /// Writes a value at a new key below a prefix, and prints the key
    ///
    /// The key is the prefix, the revision of this write in 16 hexadecimal digits, and the suffix.
    Append(AppendArgs),
    /// Prints the first items that have no mark, and marks or deletes them
    ///
    /// An item is a key that begins with ITEMS, and its mark is the key with the same rest after
    /// MARKS. The exit code is 6 if there is no such item.
    Claim(ClaimArgs),
    /// Runs several requests as one transaction, which it reads from standard input
    ///
    /// The requests are get, put, del, add, append and claim. The exit code is 6 if a bound of an
    /// add cancels the transaction.
    Txn(TxnArgs),
    /// Prints the changes of a key or a range of keys
    ///
    /// Waits for servers that are down. Exits with code 5 if the running servers have no leader.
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
    /// Compares the surviving members after quorum loss, and prints the disaster recovery steps
    ///
    /// Changes nothing without --keep. Queries the endpoints and all members that they list. The
    /// exit code is 1 if no member with data responds, or if the servers belong to different
    /// clusters.
    Recover(RecoverArgs),
    /// Makes another member the leader
    MoveLeader(MoveLeaderArgs),
    /// Lists and disarms alarms
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Frees the space of compacted history and waits for completion; the server keeps serving
    Defrag(DefragArgs),
    /// Shows, enables or disables authentication
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Creates, changes and shows users
    #[command(subcommand)]
    User(UserCommand),
    /// Creates, changes and shows roles and their permissions
    #[command(subcommand)]
    Role(RoleCommand),
    /// Prepares an etcd cluster for a downgrade
    #[command(subcommand)]
    Downgrade(DowngradeCommand),
    /// Holds a lock while a command runs, or until quoinctl is stopped
    Lock(LockArgs),
    /// Campaigns in a leader election, or observes it
    Elect(ElectArgs),
    /// Tests the speed and memory of a cluster under load
    ///
    /// With a directory instead of one of these commands, 'check' is short for 'data check'.
    #[command(subcommand)]
    Check(CheckCommand),
    /// Copies all keys and values to another server, then each change, until it is stopped
    MakeMirror(MirrorArgs),
    /// Migrates a running etcd cluster to a new quoin data directory
    ///
    /// The endpoints, certificates and user refer to etcd. Copies the store while etcd serves,
    /// compares hashes, blocks writes, and tells you when to stop etcd. Revisions, leases, users
    /// and roles are preserved. After Ctrl-C or an error, etcd serves as before.
    Migrate(MigrateArgs),
    /// Prints keys and values as JSON lines, followed by the key count
    Export(ExportArgs),
    /// Imports the output of 'export'
    Import(ImportArgs),
    /// Shows the versions of a key, or the revisions under a prefix, and what each one changed
    History(HistoryArgs),
    /// Reverses the last change of a key, or whole revisions
    ///
    /// Shows its plan and asks for confirmation. Keys that have changed since, or whose lease no
    /// longer exists, are skipped and listed. 'history PREFIX --prefix' finds the revision.
    Undo(UndoArgs),
    /// Shows who changed or deleted a key, newest change first
    ///
    /// Searches the audit log of a server that was started with --audit-log, and warns where
    /// changes may be missing. If authentication is enabled, this requires the root role.
    Audit(AuditArgs),
    /// Shows how many keys and bytes there are under each prefix
    Du(Grouping),
    /// Periodically shows the prefixes with the most requests, and their latency
    Top(TopArgs),
    /// Measures a server's response time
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
    let mut line = CommandLine::read(&command, arguments.collect());
    let variables = add_environment(&mut line, variable);
    complete.extend(line.into_words());
    // Like `Cli::try_parse_from`, which would take a millisecond to build the command again.
    let matches = command.try_get_matches_from_mut(&complete);
    let matches = matches.map_err(|error| hide_extra_argument(error, &complete));
    let mut matches = matches.map_err(|error| name_variable(error, &variables))?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Adds the global flags that the environment sets and the command line does not. Returns each of
/// these flags with the name of its variable.
fn add_environment(
    line: &mut CommandLine<'_>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Vec<(String, String)> {
    let variable_of = |long: &str| {
        let suffix = long.to_uppercase().replace('-', "_");
        PREFIXES.iter().find_map(|prefix| {
            let name = format!("{prefix}{suffix}");
            let value = variable(&name).filter(|value| !value.is_empty())?;
            Some((name, value))
        })
    };
    let is_set = |long| line.value(long).is_some() || variable_of(long).is_some();
    let has_user = is_set("user");
    let has_password_file = is_set("password-file");
    let has_typed_password = line.value("password").is_some()
        || line
            .value("user")
            .is_some_and(|user| user.as_encoded_bytes().contains(&b':'));
    let mut used = Vec::new();
    for flag in line.missing_global_flags() {
        let long = flag.get_long().unwrap_or_default();
        let applies = match long {
            "password" => !has_password_file,
            "password-file" => has_user && !has_typed_password,
            _ => true,
        };
        if applies && let Some((name, value)) = variable_of(long) {
            line.add(flag, value);
            used.push((format!("--{long}"), name));
        }
    }
    used
}

/// Says so if an invalid value is that of a variable, because the user has not typed its flag.
fn name_variable(mut error: clap::Error, variables: &[(String, String)]) -> clap::Error {
    let usage = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    let flag = usage.as_ref().and_then(|it| it.split([' ', '[']).next());
    if let Some((_, name)) = variables.iter().find(|(known, _)| Some(&**known) == flag) {
        let tip = format!("the value comes from the variable {name}");
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    error
}

/// Replaces the error about one argument too many for users and roles. It may be a password, and
/// etcdctl has another exit code for it.
fn hide_extra_argument(error: clap::Error, words: &[OsString]) -> clap::Error {
    let is_for_users = words
        .get(1)
        .is_some_and(|name| name == "user" || name == "role");
    let argument = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    let is_extra = argument.is_some_and(|argument| !argument.starts_with('-'));
    if !(is_for_users && is_extra && error.kind() == ErrorKind::UnknownArgument) {
        return error;
    }
    let usage = error.get(ContextKind::Usage).map(ToString::to_string);
    let message = format!("too many arguments\n\n{}\n", usage.unwrap_or_default());
    clap::Error::raw(ErrorKind::ArgumentConflict, message)
}

impl Cli {
    /// Whether the command line contains a password or a token.
    pub fn has_secret(&self) -> bool {
        self.flags.user.has_secret()
            || match &self.command {
                Command::Server(ServerCommand::User(command)) => command.has_secret(),
                Command::Server(ServerCommand::MakeMirror(mirror)) => mirror.user().has_secret(),
                _ => false,
            }
    }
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
        assert_eq!(flags.servers.listed(), ["a:1", "b:2"]);
        assert_eq!((flags.write_out, flags.hex), (Format::Json, true));
        for line in [
            "quoinctl --endpoints=c:3 get a -w fields --hex=false",
            "quoinctl get a --endpoints c:3 -wfields --hex=false",
        ] {
            let flags = read(line, &environment).expect(line).flags;
            assert_eq!(flags.servers.listed(), ["c:3"], "{line}");
            assert_eq!(
                (flags.write_out, flags.hex),
                (Format::Fields, false),
                "{line}"
            );
        }
    }

    #[test]
    fn an_invalid_variable_is_named() {
        for name in ["ETCDCTL_DIAL_TIMEOUT", "ETCDCTL_HEX", "QUOINCTL_WRITE_OUT"] {
            let error = read("quoinctl get a", &[(name, "5")]).expect_err(name);
            assert!(error.to_string().contains(name), "{error}");
        }
    }

    #[test]
    fn secrets_are_recognized_and_never_printed() {
        for (line, has_secret) in [
            ("get a --user bob:hunter2", true),
            ("--password hunter2 get a", true),
            ("get a --auth-jwt-token=hunter2", true),
            ("user add bob:hunter2", true),
            ("u a bob --new-user-password hunter2", true),
            ("make-mirror a:1 --dest-user bob:hunter2", true),
            ("make-mirror a:1 --dest-password hunter2", true),
            ("get a:b --user bob", false),
            ("user add bob", false),
        ] {
            let cli = read(&format!("quoinctl {line}"), &[]).expect(line);
            assert_eq!(cli.has_secret(), has_secret, "{line}");
            assert!(!format!("{cli:?}").contains("hunter2"), "{cli:?}");
        }
        for line in ["user passwd bob hunter2", "get a --pasword=hunter2"] {
            let error = read(&format!("quoinctl {line}"), &[]).expect_err(line);
            assert!(!error.to_string().contains("hunter2"), "{error}");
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
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let (mut paths, mut checked) = (vec![root.join("README.md"), root.join("docs")], 0);
        while let Some(path) = paths.pop() {
            let entries = fs::read_dir(&path).into_iter().flatten();
            paths.extend(entries.map(|entry| entry.expect("a readable directory").path()));
            if path.extension().is_none_or(|it| it != "md") {
                continue;
            }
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
            let error = read("quoinctl --hex lease", environment).expect_err("no subcommand");
            assert_eq!(exit_code(&error), 0);
            assert!(error.to_string().contains("Creates a lease"), "{error}");
        }
    }
}
