//! The retry loop, and the calls that both commands make.

use crate::context::Context;
use crate::error::{CommandError, bad_arguments, exit, exit_code};
use crate::identity;
use crate::login::{Login, Proof};
use crate::password::Secret;
use crate::remote::Remote;
use crate::remote::fields::{no_fields, texts};
use quoin_protocol::api::AuthError;
use serde_json::{Value, json};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// The pause after all endpoints have failed.
const PAUSE: Duration = Duration::from_millis(500);
/// How many attempts follow a conflict with another client at once, even without `--wait`.
const CONFLICTS_MAX: usize = 100;

/// One run of a command. It prints its changes.
pub struct Job<'c, 'o> {
    context: &'c mut Context<'o>,
    has_changed: bool,
}

impl<'c, 'o> Job<'c, 'o> {
    /// Returns a run that has changed nothing yet.
    pub fn new(context: &'c mut Context<'o>) -> Self {
        Job {
            context,
            has_changed: false,
        }
    }

    /// Calls `attempt` with one server after another, until it succeeds, fails permanently, or `wait`
    /// has passed.
    pub fn retry(
        &mut self,
        wait: Duration,
        mut attempt: impl FnMut(&mut Self, &Remote) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let began = Instant::now();
        let mut reported = String::new();
        loop {
            let text = match self.try_each_endpoint(&mut attempt) {
                Err(error) if is_temporary(&error) && began.elapsed() < wait => error.to_string(),
                result => return result,
            };
            let reason = text.lines().next().unwrap_or_default();
            if reason != reported {
                eprintln!("waiting: {reason}");
                reason.clone_into(&mut reported);
            }
            thread::sleep(PAUSE);
        }
    }

    fn try_each_endpoint(
        &mut self,
        attempt: &mut impl FnMut(&mut Self, &Remote) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut last = bad_arguments("no endpoint is given");
        let mut conflicts = 0;
        for endpoint in self.context.endpoints.clone() {
            let server = self.context.remote(&endpoint)?;
            last = loop {
                match attempt(self, &server) {
                    Err(error) if is_conflict(&error) && conflicts < CONFLICTS_MAX => {
                        conflicts += 1
                    }
                    Err(error) if is_temporary(&error) => break error.after(last),
                    result => return result,
                }
            };
        }
        Err(last)
    }

    /// Makes a change and prints `done`, unless another run has just made the same change. `path` is
    /// that of the gateway, after `/v3/auth/`.
    pub fn change(
        &mut self,
        server: &Remote,
        path: &str,
        request: &Value,
        done: &str,
    ) -> Result<(), CommandError> {
        use AuthError::{PermissionNotGranted, RoleExists, RoleNotGranted};
        if let Err(error) = server.call(&format!("/auth/{path}"), request) {
            return match error.auth_error() {
                Some(RoleExists | RoleNotGranted | PermissionNotGranted) => Ok(()),
                _ => Err(error),
            };
        }
        self.has_changed = true;
        self.context.line_now(done)
    }

    /// Like [`Job::change`], for the deletion of a user or role.
    pub fn delete(
        &mut self,
        server: &Remote,
        path: &str,
        request: &Value,
        done: &str,
    ) -> Result<(), CommandError> {
        use AuthError::{RoleNotFound, UserNotFound};
        match self.change(server, path, request, done) {
            Err(error) if matches!(error.auth_error(), Some(RoleNotFound | UserNotFound)) => Ok(()),
            result => result,
        }
    }

    /// Returns the user who makes the calls to this server, unless a token hides its name.
    pub fn caller(&self, server: &Remote) -> Option<String> {
        identity::name(server.login.as_deref(), &self.context.flags.tls)
    }

    /// Enables authentication.
    pub fn enable(&mut self, server: &Remote) -> Result<(), CommandError> {
        self.change(server, "enable", &no_fields(), "Authentication Enabled")
    }

    /// Creates a role.
    pub fn add_role(&mut self, server: &Remote, role: &str) -> Result<(), CommandError> {
        let done = format!("Role {role} created");
        self.change(server, "role/add", &json!({"name": role}), &done)
    }

    /// Grants a role to a user.
    pub fn grant_role(
        &mut self,
        server: &Remote,
        user: &str,
        role: &str,
    ) -> Result<(), CommandError> {
        let request = json!({"user": user, "role": role});
        let done = format!("Role {role} is granted to user {user}");
        self.change(server, "user/grant", &request, &done)
    }

    /// Revokes a role from a user.
    pub fn revoke_role(
        &mut self,
        server: &Remote,
        user: &str,
        role: &str,
    ) -> Result<(), CommandError> {
        let request = json!({"name": user, "role": role});
        let done = format!("Role {role} is revoked from user {user}");
        self.change(server, "user/revoke", &request, &done)
    }

    /// Changes the password of a user, which ends its tokens.
    pub fn set_password(
        &mut self,
        server: &Remote,
        user: &str,
        password: &str,
    ) -> Result<(), CommandError> {
        let request = json!({"name": user, "password": password});
        let done = format!("Password of {user} updated");
        self.change(server, "user/changepw", &request, &done)
    }

    /// Prints `unchanged` if the run has changed nothing.
    pub fn finish(self, unchanged: &str) -> Result<(), CommandError> {
        if self.has_changed {
            return Ok(());
        }
        self.context.line(unchanged)
    }
}

/// Returns whether another client has changed users or roles during an attempt.
fn is_conflict(error: &CommandError) -> bool {
    use AuthError::*;
    matches!(
        error.auth_error(),
        Some(
            UserExists
                | UserNotFound
                | RoleNotFound
                | RootUserMissing
                | RootRoleMissing
                | InvalidToken
                | OldRevision
                | InvalidManagement
        )
    )
}

/// Returns whether another attempt may succeed although no operator has acted.
fn is_temporary(error: &CommandError) -> bool {
    match error.auth_error() {
        // A member has not started yet.
        Some(AuthError::OldMember) => true,
        Some(_) => is_conflict(error),
        None => error.is_unreachable() || error.exit_code() == exit_code::ERROR,
    }
}

/// Returns whether a server has refused the caller, and not the call.
pub fn refuses_caller(error: &CommandError) -> bool {
    let is_denied = |it: AuthError| it.needs_login() || it == AuthError::PermissionDenied;
    error.is_failed_login() || error.auth_error().is_some_and(is_denied)
}

/// Returns the server for calls that need no user. The flags may name a password that has been replaced.
fn without_login(server: &Remote) -> Remote {
    Remote {
        login: None,
        ..server.clone()
    }
}

/// Returns the server for calls as this user.
pub fn with_login(server: &Remote, user: &str, password: &Secret) -> Remote {
    let proof = Proof::Password(user.to_owned(), password.clone());
    Remote {
        login: Some(Arc::new(Login::new(proof))),
        ..server.clone()
    }
}

/// Returns whether authentication is enabled.
pub fn is_enabled(server: &Remote) -> Result<bool, CommandError> {
    let status = without_login(server).call("/auth/status", &no_fields())?;
    Ok(status["enabled"] == true)
}

/// Returns the names of all roles.
pub fn all_roles(server: &Remote) -> Result<Vec<String>, CommandError> {
    let response = server.call("/auth/role/list", &no_fields())?;
    Ok(texts(&response["roles"]))
}

/// Returns the roles of a user; `None` if the user does not exist.
pub fn roles_of(server: &Remote, user: &str) -> Result<Option<Vec<String>>, CommandError> {
    match server.call("/auth/user/get", &json!({"name": user})) {
        Ok(response) => Ok(Some(texts(&response["roles"]))),
        Err(error) if error.auth_error() == Some(AuthError::UserNotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

/// What a login shows about the password of a user.
pub enum StoredPassword {
    Same,
    Different,
    /// The user was created without a password, and ignores a new one.
    Absent,
}

/// Tries a login, which needs authentication to be enabled. No other call reveals a user's password, or
/// that it has none.
pub fn test_password(
    server: &Remote,
    user: &str,
    password: &str,
) -> Result<StoredPassword, CommandError> {
    let request = json!({"name": user, "password": password});
    let Err(error) = without_login(server).call("/auth/authenticate", &request) else {
        return Ok(StoredPassword::Same);
    };
    match error.auth_error() {
        // The server has compared the password before it found that it cannot sign a token.
        Some(AuthError::VerifyOnly) => Ok(StoredPassword::Same),
        Some(AuthError::LoginFailed) => Ok(StoredPassword::Different),
        Some(AuthError::NoPassword) => Ok(StoredPassword::Absent),
        _ => Err(error),
    }
}

/// Refuses a password that begins with a byte order mark. If the user has that password already, its clients
/// may read the same file, so this only warns.
pub fn check_byte_order_mark(
    server: &Remote,
    user: &str,
    password: &Secret,
) -> Result<(), CommandError> {
    if !password.0.starts_with('\u{feff}') {
        return Ok(());
    }
    let fault = format!(
        "the password for {user} begins with a byte order mark (BOM), which nobody can type"
    );
    let step = "save its file as UTF-8 without a BOM";
    if is_enabled(server)?
        && let StoredPassword::Same = test_password(server, user, &password.0)?
    {
        eprintln!("Warning: {fault}; to change the password, {step}");
        return Ok(());
    }
    Err(exit(
        exit_code::INVALID_INPUT,
        format_args!("{fault}; {step}"),
    ))
}
