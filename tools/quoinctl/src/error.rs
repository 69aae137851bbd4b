//! Why a command did not succeed, and its exit code.

use quoin_client::{ClientError, recipes::RecipeError};
use quoin_etcd::pb::Malformed;
use quoin_protocol::api::{self, AuthError};
use std::fmt::{self, Display};
use std::io;

/// Why a command did not succeed.
#[derive(Debug)]
pub enum CommandError {
    /// The files are damaged.
    Damaged(String),
    /// The command could not be carried out on the files.
    Failed(String),
    /// A file is there, but cannot be read, which says nothing about its contents.
    Unreadable(String),
    /// A command for a server failed; the codes are etcdctl's.
    Exit {
        code: u8,
        /// The message to print; empty if the command has already printed the reason.
        message: String,
    },
    /// No server has responded as a quoin server should.
    NoResponse {
        code: u8,
        /// What has happened to the connections.
        reason: String,
        /// The servers that were tried.
        endpoints: Vec<String>,
        /// The next step, unless probing the endpoints finds a better one.
        step: Option<&'static str>,
    },
}

/// The next step if nothing listens at an endpoint.
pub const START_THE_SERVER: &str = "start the server, or specify its address with --endpoints";
/// The next step if a server has no leader.
pub const NEEDS_A_MAJORITY: &str =
    "a quorum of members must be running; 'quoinctl recover' shows which are";

/// The exit codes, which are etcdctl's unless they say otherwise.
pub mod exit_code {
    /// The server refused the request.
    pub const ERROR: u8 = 1;
    /// No server was reached, or the login has failed.
    pub const BAD_CONNECTION: u8 = 2;
    /// Standard input is not understood.
    pub const INVALID_INPUT: u8 = 3;
    /// A flag has a value that is not supported.
    pub const BAD_FEATURE: u8 = 4;
    /// The server ended a watch, or a transfer broke.
    pub const INTERRUPTED: u8 = 5;
    /// A bound has cancelled an add, or a claim has found no item. etcdctl has no such result.
    pub const NOTHING_WRITTEN: u8 = 6;
    /// The arguments do not fit the command.
    pub const BAD_ARGUMENTS: u8 = 128;
}

pub fn failed(what: impl Display) -> CommandError {
    CommandError::Failed(what.to_string())
}

/// Creates the error for work that a command does not start or cannot continue.
pub fn refusal(message: impl Display) -> CommandError {
    exit(exit_code::ERROR, message)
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

/// Returns the error for a call that a server has refused with this message.
pub fn refused(message: String) -> CommandError {
    let has_no_leader = message == api::Error::NoLeader.message();
    let error = exit(exit_code::ERROR, message);
    match error.auth_error().and_then(auth_step) {
        Some(step) => error.with_step(step),
        None if has_no_leader => error.with_step(NEEDS_A_MAJORITY),
        None => error,
    }
}

impl CommandError {
    /// Returns the reason if a server has refused the user, or a change of users and roles.
    pub fn auth_error(&self) -> Option<AuthError> {
        let CommandError::Exit { message, .. } = self else {
            return None;
        };
        AuthError::from_message(message.lines().next()?)
    }

    /// Whether a server has refused to issue a token for the name and the password.
    pub fn is_failed_login(&self) -> bool {
        use AuthError::{LoginFailed, NoPassword, VerifyOnly};
        matches!(
            self.auth_error(),
            Some(LoginFailed | NoPassword | VerifyOnly)
        )
    }

    /// Whether the server was not reached, so that the next endpoint should be tried.
    pub fn is_unreachable(&self) -> bool {
        let is_for_files = matches!(self, CommandError::Failed(_));
        !is_for_files
            && self.auth_error().is_none()
            && self.exit_code() == exit_code::BAD_CONNECTION
    }

    /// Whether a server has refused a call because it has no leader. Such a call has had no effect.
    pub fn is_leaderless(&self) -> bool {
        self.to_string().lines().next() == Some(api::Error::NoLeader.message())
    }

    /// Changes the exit code of a command for a server.
    pub fn with_code(mut self, new: u8) -> CommandError {
        if let CommandError::Exit { code, .. } | CommandError::NoResponse { code, .. } = &mut self {
            *code = new;
        }
        self
    }

    /// Adds the servers that have not answered an earlier attempt.
    pub fn after(mut self, earlier: CommandError) -> CommandError {
        if let CommandError::NoResponse { endpoints, .. } = &mut self
            && let CommandError::NoResponse {
                endpoints: before, ..
            } = earlier
        {
            endpoints.splice(..0, before);
        }
        self
    }

    /// Adds the next step for the user, if the error is the refusal of a server.
    pub fn with_step(self, step: &str) -> CommandError {
        match self {
            CommandError::Exit { code, message } if code == exit_code::ERROR => {
                exit(code, format_args!("{message}\n{step}"))
            }
            CommandError::NoResponse { code, .. } if code == exit_code::ERROR => {
                exit(code, format_args!("{self}\n{step}"))
            }
            other => other,
        }
    }

    /// If a server has denied a request, says as which user it was made, unless that is said already.
    /// The first line stays the server's, because scripts search for it.
    pub fn with_user(self, user: impl FnOnce() -> String) -> CommandError {
        const MADE: &str = "the request was made";
        let text = self.to_string();
        match (self.auth_error(), text.split_once('\n')) {
            (Some(AuthError::PermissionDenied | AuthError::UserEmpty), Some((reason, steps)))
                if !steps.starts_with(MADE) =>
            {
                let message = format!("{reason}\n{MADE} {}\n{steps}", user());
                exit(self.exit_code(), message)
            }
            _ => self,
        }
    }

    /// Adds a line to an error of any kind.
    pub fn with_note(self, note: impl Display) -> CommandError {
        exit(self.exit_code(), format!("{self}\n{note}").trim_start())
    }

    /// Returns the exit code of the program.
    pub fn exit_code(&self) -> u8 {
        match self {
            CommandError::Damaged(_) | CommandError::Unreadable(_) => 1,
            CommandError::Failed(_) => 2,
            // For etcdctl, the login is part of opening a connection.
            _ if self.is_failed_login() => exit_code::BAD_CONNECTION,
            CommandError::Exit { code, .. } | CommandError::NoResponse { code, .. } => *code,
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
            _ => eprintln!("Error: {self}"),
        }
    }
}

impl Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommandError::Damaged(what)
            | CommandError::Failed(what)
            | CommandError::Unreadable(what)
            | CommandError::Exit { message: what, .. } => f.write_str(what),
            CommandError::NoResponse { reason, step, .. } => {
                f.write_str(reason)?;
                step.iter().try_for_each(|step| write!(f, "\n{step}"))
            }
        }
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
        if let Some(refusal) = error.auth_error()
            && !matches!(error, ClientError::OutcomeUnknown { .. })
        {
            return refused(refusal.to_string());
        }
        let no_response = |step| CommandError::NoResponse {
            code: exit_code::ERROR,
            reason: match error {
                ClientError::OutcomeUnknown { .. } => {
                    format!("{error}\nread the key to find out whether the write took place")
                }
                _ => error.to_string(),
            },
            endpoints: tried_servers(&error),
            step,
        };
        let step = match error.root() {
            ClientError::Refused(api::Error::Timeout) => return no_response(None),
            ClientError::Refused(refusal) => next_step(*refusal),
            _ if matches!(error, ClientError::OutcomeUnknown { .. }) => return no_response(None),
            _ if error.is_tls_refusal() => return no_response(None),
            ClientError::Io(_) | ClientError::Deadline => {
                return no_response(Some(START_THE_SERVER));
            }
            ClientError::Malformed(_) => {
                return no_response(Some(
                    "name the client port of a quoin server with --endpoints",
                ));
            }
            _ => None,
        };
        let message = match step {
            Some(step) => format!("{error}\n{step}"),
            None => error.to_string(),
        };
        exit(exit_code::ERROR, message)
    }
}

/// Returns the errors of the single servers that an error consists of.
pub fn causes(error: &ClientError) -> Vec<&ClientError> {
    match error {
        ClientError::NotSent { cause } | ClientError::OutcomeUnknown { cause } => causes(cause),
        ClientError::Unreachable(tried) => tried.errors.iter().collect(),
        error => vec![error],
    }
}

/// Returns the servers that an error names, each with its scheme.
fn tried_servers(error: &ClientError) -> Vec<String> {
    let endpoint = |cause: &ClientError| match cause {
        ClientError::Connection { address, .. } if address.contains("://") => {
            Some(address.to_string())
        }
        ClientError::Connection { address, .. } => Some(format!("http://{address}")),
        _ => None,
    };
    causes(error).into_iter().filter_map(endpoint).collect()
}

impl From<Malformed> for CommandError {
    fn from(why: Malformed) -> CommandError {
        refusal(format_args!("a message is malformed: {why}"))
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
            Some("--ignore-value and --ignore-lease require an existing key")
        }
        api::Error::TooManyOps => Some("the server's --max-txn-ops sets the limit"),
        api::Error::NoLeader => Some(
            "a quorum of members must be running; 'quoinctl recover' shows which are. If only \
             this endpoint refuses writes, its disk may be full: use another one",
        ),
        api::Error::TooManyRequests => Some("the server is overloaded; try again later"),
        api::Error::Compacted => {
            Some("that part of the history was discarded; specify a newer revision")
        }
        api::Error::FutureRevision => Some("'quoinctl ping' shows the current revision"),
        api::Error::NoSpace => Some(
            "delete keys, run 'quoinctl compaction REVISION' and 'quoinctl defrag --cluster', then \
             'quoinctl alarm disarm'; or raise the server's --quota-backend-bytes. \
             'quoinctl endpoint status' shows the size and the quota",
        ),
        api::Error::LeaseNotFound => {
            Some("it has expired or was revoked; 'quoinctl lease list' shows the active leases")
        }
        api::Error::ResponseTooLarge => Some(
            "a response is limited to 256 MiB, or less if the server has under 2 GiB of memory; \
             read in parts, with --limit and --from-key",
        ),
        api::Error::Corrupt => {
            Some("stop the server, then run 'quoinctl data check' on its data directory")
        }
        _ => None,
    }
}

/// Like [`next_step`], for users and roles.
fn auth_step(refusal: AuthError) -> Option<&'static str> {
    Some(match refusal {
        AuthError::UserEmpty => {
            "authentication is enabled: specify your user with --user, or its certificate with --cert"
        }
        AuthError::InvalidToken | AuthError::OldRevision => {
            "the token has expired, or users or roles have changed; run the command again with \
             --user, or with a new --auth-jwt-token"
        }
        AuthError::PermissionDenied => {
            "'quoinctl user get NAME --detail' shows what a user may do, and root can grant more \
             with 'quoinctl role grant-permission'; managing the cluster and its users requires \
             the root role"
        }
        AuthError::LoginFailed => {
            "check --user and --password, and their variables; root sets a new password with \
             'quoinctl user passwd NAME'. An empty password needs the server's --allow-empty-passwords"
        }
        AuthError::NoPassword => "omit --user, and pass this user's certificate with --cert",
        AuthError::VerifyOnly => "this server issues no tokens; pass one with --auth-jwt-token",
        AuthError::RootUserMissing => "create it with 'quoinctl user add root'",
        AuthError::RootRoleMissing => "run 'quoinctl user grant-role root root'",
        AuthError::UserExists => "'quoinctl user passwd NAME' changes its password",
        AuthError::UserNotFound => {
            "'quoinctl user list' shows the users; the common name of --cert must be one of them, too"
        }
        AuthError::RoleNotFound | AuthError::RoleExists => "'quoinctl role list' shows the roles",
        AuthError::RoleNotGranted => "'quoinctl user get NAME' shows its roles",
        AuthError::PermissionNotGranted => {
            "name the keys as they were granted; 'quoinctl role get NAME' shows them"
        }
        AuthError::InvalidManagement => {
            "a range must end after its first key, and root keeps its role while authentication is \
             enabled"
        }
        _ => return None,
    })
}
