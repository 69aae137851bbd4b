//! Why a command did not succeed, and its exit code.

use quoin::api;
use quoin::client::{ClientError, recipes::RecipeError};
use std::fmt::{self, Display};
use std::io;

/// Why a command did not succeed.
#[derive(Debug)]
pub enum CommandError {
    /// The files are damaged.
    Damaged(String),
    /// The command could not be carried out on the files.
    Failed(String),
    /// A command for a server failed; the codes are etcdctl's.
    Exit {
        code: u8,
        /// The message to print; empty if the command has already printed the reason.
        message: String,
    },
}

/// etcdctl's exit codes.
pub mod exit_code {
    /// The server refused the request.
    pub const ERROR: u8 = 1;
    /// No server was reached.
    pub const BAD_CONNECTION: u8 = 2;
    /// Standard input is not understood.
    pub const INVALID_INPUT: u8 = 3;
    /// A flag has a value that is not supported.
    pub const BAD_FEATURE: u8 = 4;
    /// The server ended a watch, or a transfer broke.
    pub const INTERRUPTED: u8 = 5;
    /// The arguments do not fit the command.
    pub const BAD_ARGUMENTS: u8 = 128;
}

pub fn failed(what: impl Display) -> CommandError {
    CommandError::Failed(what.to_string())
}

/// Creates the error of a command for a server.
pub fn exit(code: u8, message: impl Display) -> CommandError {
    CommandError::Exit {
        code,
        message: message.to_string(),
    }
}

pub fn bad_arguments(message: impl Display) -> CommandError {
    exit(exit_code::BAD_ARGUMENTS, message)
}

impl CommandError {
    /// Whether the server was not reached, so that the next endpoint should be tried.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, CommandError::Exit { code, .. } if *code == exit_code::BAD_CONNECTION)
    }

    /// Adds the next step for the user, if the error is the refusal of a server.
    pub fn with_step(self, step: &str) -> CommandError {
        match self {
            CommandError::Exit { code, message } if code == exit_code::ERROR => {
                exit(code, format_args!("{message}\n{step}"))
            }
            other => other,
        }
    }

    /// Returns the exit code of the program.
    pub fn exit_code(&self) -> u8 {
        match self {
            CommandError::Damaged(_) => 1,
            CommandError::Failed(_) => 2,
            CommandError::Exit { code, .. } => *code,
        }
    }

    /// Returns the reason in brackets, and the next step on a line of its own.
    pub fn in_brackets(&self) -> String {
        let text = self.to_string();
        match text.split_once('\n') {
            Some((reason, step)) => format!("({reason})\n{step}"),
            None => format!("({text})"),
        }
    }

    /// Prints the error to standard error, unless the command has already printed the reason.
    pub fn report(&self) {
        match self {
            CommandError::Damaged(what) => eprintln!("damaged: {what}"),
            CommandError::Failed(what) => eprintln!("quoinctl: {what}"),
            CommandError::Exit { message, .. } if message.is_empty() => {}
            CommandError::Exit { message, .. } => eprintln!("Error: {message}"),
        }
    }
}

impl Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (CommandError::Damaged(what)
        | CommandError::Failed(what)
        | CommandError::Exit { message: what, .. }) = self;
        f.write_str(what)
    }
}

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> CommandError {
        match error.kind() {
            // `quoinctl get --prefix a | head -n 1`: the reader has closed the pipe, which is not
            // an error.
            io::ErrorKind::BrokenPipe => exit(exit_code::ERROR, ""),
            _ => failed(format_args!("the output could not be written: {error}")),
        }
    }
}

impl From<ClientError> for CommandError {
    fn from(error: ClientError) -> CommandError {
        let step = match error.root() {
            ClientError::Refused(refusal) => next_step(*refusal),
            _ if matches!(error, ClientError::OutcomeUnknown { .. }) => {
                Some("read the key to find out whether the write took place")
            }
            _ if error.is_tls_refusal() => None,
            ClientError::Io(_) | ClientError::Deadline => {
                Some("start the server, or name its address with --endpoints")
            }
            ClientError::Malformed(_) => Some(
                "the endpoint must be the client port of a quoin server; for etcd, use etcdctl",
            ),
            _ => None,
        };
        let message = match step {
            Some(step) => format!("{error}\n{step}"),
            None => error.to_string(),
        };
        exit(exit_code::ERROR, message)
    }
}

impl From<RecipeError> for CommandError {
    fn from(error: RecipeError) -> CommandError {
        match error {
            RecipeError::Client(error) => error.into(),
            lost => exit(exit_code::ERROR, lost),
        }
    }
}

/// Returns what is wrong with a line of standard input, without the usage that clap adds.
pub fn line_error(error: &clap::Error) -> String {
    let text = error.to_string();
    let reason = text.split("\n\n").next().unwrap_or_default();
    reason.trim_start_matches("error: ").to_owned()
}

/// Returns what to do about a refused request, unless the error itself says it.
fn next_step(refusal: api::Error) -> Option<&'static str> {
    match refusal {
        api::Error::KeyNotFound => {
            Some("--ignore-value and --ignore-lease keep what an existing key has")
        }
        api::Error::TooManyOps => Some("the server's --max-txn-ops sets the limit"),
        api::Error::NoLeader => Some(
            "more than half of the members must run; 'quoinctl recover' shows which do. \
             If only this endpoint refuses writes, its disk may be full: use another one",
        ),
        api::Error::TooManyRequests => Some("the server is overloaded; try again later"),
        api::Error::Compacted => {
            Some("the history up to there is discarded; name a newer revision")
        }
        api::Error::FutureRevision => Some("'quoinctl ping' shows the current revision"),
        api::Error::NoSpace => Some(
            "delete keys, run 'quoinctl compaction REVISION', then 'quoinctl alarm disarm'; or raise \
             the server's --quota-backend-bytes",
        ),
        api::Error::LeaseNotFound => {
            Some("it has expired or was revoked; 'quoinctl lease list' shows the active leases")
        }
        api::Error::RequestTooLarge => Some("the server's --max-request-bytes sets the limit"),
        api::Error::ResponseTooLarge => Some("read in parts, with --limit and --from-key"),
        api::Error::Corrupt => {
            Some("stop the server, then run 'quoinctl data check' on its data directory")
        }
        _ => None,
    }
}
