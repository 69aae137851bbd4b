//! `auth setup`: brings the user `root` and authentication into their final state, from any other.
//!
//! Each attempt begins by reading the state, so it also completes an attempt that was interrupted.

use crate::context::Context;
use crate::error::{CommandError, bad_arguments, exit, exit_code, refusal};
use crate::go_text::parse_duration;
use crate::login::{Login, Proof};
use crate::password::Secret;
use crate::remote::Remote;
use crate::remote::fields::{no_fields, texts};
use clap::Args;
use quoin_protocol::api::AuthError;
use serde_json::{Value, json};
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// The name of the user, and of its role.
const ROOT: &str = "root";
/// The longest password that a server accepts. A login ignores further bytes.
const PASSWORD_BYTES_MAX: usize = 72;
/// The pause after all endpoints have failed.
const PAUSE: Duration = Duration::from_millis(500);

/// The arguments of `auth setup`.
#[derive(Debug, Args)]
pub struct SetupArgs {
    /// The file with the password of root; a final line break is not part of it
    #[arg(long, value_name = "FILE")]
    root_password_file: PathBuf,
    /// Keep trying for this long while no server or no leader responds
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0s")]
    wait: Duration,
}

/// Runs the command.
pub fn setup(context: &mut Context<'_>, arguments: &SetupArgs) -> Result<(), CommandError> {
    let mut setup = Setup {
        password: read_password(&arguments.root_password_file)?,
        has_changed: false,
        context,
    };
    let (began, mut reported) = (Instant::now(), String::new());
    loop {
        let error = match setup.try_each_endpoint() {
            Ok(()) if setup.has_changed => return Ok(()),
            Ok(()) => return setup.context.line("Authentication is set up already"),
            Err(error) => error,
        };
        if !is_temporary(&error) || began.elapsed() >= arguments.wait {
            return Err(error);
        }
        let text = error.to_string();
        let reason = text.lines().next().unwrap_or_default();
        if reason != reported {
            eprintln!("waiting: {reason}");
            reason.clone_into(&mut reported);
        }
        thread::sleep(PAUSE);
    }
}

fn read_password(path: &Path) -> Result<Secret, CommandError> {
    let invalid = |why: &str| {
        let path = path.display();
        exit(
            exit_code::INVALID_INPUT,
            format_args!("--root-password-file {path}: {why}"),
        )
    };
    // One byte more than a password and its line break shows that the file is too long.
    let (limit, mut bytes) = (PASSWORD_BYTES_MAX as u64 + 3, Vec::new());
    File::open(path)
        .and_then(|file| file.take(limit).read_to_end(&mut bytes))
        .map_err(|error| invalid(&format!("{error}; name a file that this user may read")))?;
    let line = (bytes.strip_suffix(b"\r\n")).or_else(|| bytes.strip_suffix(b"\n"));
    match line.unwrap_or(&bytes) {
        [] => Err(invalid("the password is empty; write one into the file")),
        long if long.len() > PASSWORD_BYTES_MAX => Err(invalid(&format!(
            "the password has more than {PASSWORD_BYTES_MAX} bytes; choose a shorter one"
        ))),
        password => str::from_utf8(password)
            .map(Secret::from)
            .map_err(|_| invalid("the password is not UTF-8; write it as text")),
    }
}

/// Returns whether another attempt may succeed although no operator has acted.
fn is_temporary(error: &CommandError) -> bool {
    use AuthError::*;
    match error.auth_error() {
        // A member has not started yet.
        Some(OldMember) => true,
        // Another client has changed the users in the meantime.
        Some(UserExists | UserNotFound | RoleExists | RootUserMissing | RootRoleMissing) => true,
        Some(InvalidToken | OldRevision | InvalidManagement) => true,
        Some(_) => false,
        None => error.is_unreachable() || error.exit_code() == exit_code::ERROR,
    }
}

/// Returns whether a server has refused the caller, and not the call.
fn refuses_caller(error: &CommandError) -> bool {
    let is_denied = |it: AuthError| it.needs_login() || it == AuthError::PermissionDenied;
    error.is_failed_login() || error.auth_error().is_some_and(is_denied)
}

/// One run of the command.
struct Setup<'c, 'o> {
    context: &'c mut Context<'o>,
    password: Secret,
    has_changed: bool,
}

impl Setup<'_, '_> {
    fn try_each_endpoint(&mut self) -> Result<(), CommandError> {
        let mut last = bad_arguments("no endpoint is given");
        for endpoint in self.context.endpoints.clone() {
            match self.attempt(&self.context.remote(&endpoint)?) {
                Err(error) if is_temporary(&error) => last = error.after(last),
                result => return result,
            }
        }
        Err(last)
    }

    fn attempt(&mut self, server: &Remote) -> Result<(), CommandError> {
        // The flags may name a password that an earlier run has replaced.
        let without_login = Remote {
            login: None,
            ..server.clone()
        };
        if without_login.call("/auth/status", &no_fields())?["enabled"] != true {
            self.add_role(server)?;
            self.add_user(server)?;
            server.call("/auth/enable", &no_fields())?;
            return self.report("Authentication Enabled");
        }
        // The server guarantees that root exists, and is granted its role.
        if self.is_password_set(&without_login)? {
            return match self.add_role(server) {
                Err(error) if refuses_caller(&error) => self.add_role(&self.as_root(server)),
                result => result,
            };
        }
        let changed = (self.add_role(server)).and_then(|()| self.change_password(server));
        changed.map_err(|error| {
            if !refuses_caller(&error) {
                return error;
            }
            let text = error.to_string();
            refusal(format_args!(
                "{}\nroot has another password than the file; to change it, run this command as a user \
                 with the role root: with --cert and --key, or with --user",
                text.lines().next().unwrap_or_default()
            ))
        })
    }

    fn as_root(&self, server: &Remote) -> Remote {
        let proof = Proof::Password(ROOT.to_owned(), self.password.clone());
        Remote {
            login: Some(Arc::new(Login::new(proof))),
            ..server.clone()
        }
    }

    /// Tries a login, which needs authentication to be enabled.
    fn is_password_set(&self, server: &Remote) -> Result<bool, CommandError> {
        let Err(error) = server.call("/auth/authenticate", &self.credentials()) else {
            return Ok(true);
        };
        match error.auth_error() {
            // The server has compared the password before it found that it cannot sign a token.
            Some(AuthError::VerifyOnly) => Ok(true),
            Some(AuthError::LoginFailed) => Ok(false),
            Some(AuthError::NoPassword) => Err(bad_arguments(
                "root was created with --no-password, and cannot get one while authentication is \
                 enabled; run 'quoinctl auth disable' with its certificate, and then this command again",
            )),
            _ => Err(error),
        }
    }

    fn add_role(&mut self, server: &Remote) -> Result<(), CommandError> {
        let roles = texts(&server.call("/auth/role/list", &no_fields())?["roles"]);
        if roles.iter().any(|role| role == ROOT) {
            return Ok(());
        }
        server.call("/auth/role/add", &json!({"name": ROOT}))?;
        self.report("Role root created")
    }

    /// Creates root while authentication is disabled. No login can test an existing user then, and one that
    /// was created without a password ignores a new one, which would lock everybody out. So it is replaced.
    fn add_user(&mut self, server: &Remote) -> Result<(), CommandError> {
        let (mut roles, done) = match server.call("/auth/user/get", &json!({"name": ROOT})) {
            Ok(user) => {
                server.call("/auth/user/delete", &json!({"name": ROOT}))?;
                (
                    texts(&user["roles"]),
                    "User root created again, with the password of the file",
                )
            }
            Err(error) if error.auth_error() == Some(AuthError::UserNotFound) => {
                (Vec::new(), "User root created")
            }
            Err(error) => return Err(error),
        };
        server.call("/auth/user/add", &self.credentials())?;
        self.report(done)?;
        roles.retain(|role| role != ROOT);
        for role in roles.iter().map(String::as_str).chain([ROOT]) {
            server.call("/auth/user/grant", &json!({"user": ROOT, "role": role}))?;
            self.report(&format!("Role {role} is granted to user root"))?;
        }
        Ok(())
    }

    fn change_password(&mut self, server: &Remote) -> Result<(), CommandError> {
        server.call("/auth/user/changepw", &self.credentials())?;
        self.report("Password of root updated")
    }

    fn credentials(&self) -> Value {
        json!({"name": ROOT, "password": self.password.0})
    }

    fn report(&mut self, change: &str) -> Result<(), CommandError> {
        self.has_changed = true;
        self.context.line_now(change)
    }
}
