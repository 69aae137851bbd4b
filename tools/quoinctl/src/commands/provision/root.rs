//! Sets up the user and the role `root`.

use super::job::{
    Job, StoredPassword, all_roles, refuses_caller, roles_of, test_password, with_login,
};
use crate::error::{CommandError, bad_arguments, refusal};
use crate::password::Secret;
use crate::remote::Remote;
use quoin_state::auth::ROOT;
use serde_json::json;

/// The user `root`, as it should be.
pub struct Root {
    pub password: Secret,
    /// Whether this run has created the user. Two runs would otherwise keep replacing each other's.
    is_created: bool,
}

impl Root {
    /// Returns the user with this password.
    pub fn new(password: Secret) -> Root {
        Root {
            password,
            is_created: false,
        }
    }

    /// Creates root while authentication is disabled. No login can test an existing user then, and one that
    /// was created without a password ignores a new one, which would lock everybody out. So it is replaced.
    pub fn create(&mut self, job: &mut Job<'_, '_>, server: &Remote) -> Result<(), CommandError> {
        add_role(job, server)?;
        let (roles, done) = match roles_of(server, ROOT)? {
            Some(_) if self.is_created => return job.grant_role(server, ROOT, ROOT),
            Some(roles) => {
                server.call("/auth/user/delete", &json!({"name": ROOT}))?;
                (
                    roles,
                    "User root created again, with the password of the file",
                )
            }
            None => (Vec::new(), "User root created"),
        };
        let request = json!({"name": ROOT, "password": self.password.0});
        job.change(server, "user/add", &request, done)?;
        self.is_created = true;
        for role in roles.iter().filter(|role| *role != ROOT) {
            job.grant_role(server, ROOT, role)?;
        }
        job.grant_role(server, ROOT, ROOT)
    }

    /// Updates root while authentication is enabled; the server then guarantees that root exists, and is
    /// granted its role. Returns the server with a caller who may change users: that of the flags, or
    /// else root.
    pub fn update(&self, job: &mut Job<'_, '_>, server: &Remote) -> Result<Remote, CommandError> {
        match test_password(server, ROOT, &self.password.0)? {
            StoredPassword::Same => {}
            StoredPassword::Different => self.change_password(job, server)?,
            StoredPassword::Absent => {
                return Err(bad_arguments(
                    "root was created with --no-password, and cannot get one while authentication is \
                     enabled; run 'quoinctl auth disable' with its certificate, and then this command again",
                ));
            }
        }
        let mut server = server.clone();
        match add_role(job, &server) {
            Err(error) if refuses_caller(&error) => {
                server = with_login(&server, ROOT, &self.password);
                add_role(job, &server)?;
            }
            result => result?,
        }
        Ok(server)
    }

    fn change_password(&self, job: &mut Job<'_, '_>, server: &Remote) -> Result<(), CommandError> {
        let text = match job.set_password(server, ROOT, &self.password.0) {
            Err(error) if refuses_caller(&error) => error.to_string(),
            result => return result,
        };
        // Another run may have replaced the password with which this one logs in.
        if server.login.is_some()
            && let StoredPassword::Same = test_password(server, ROOT, &self.password.0)?
        {
            return Ok(());
        }
        Err(refusal(format_args!(
            "{}\nroot's password does not match the file; to change it, run this command as a \
             user with the root role: with --cert and --key, or with --user",
            text.lines().next().unwrap_or_default()
        )))
    }
}

fn add_role(job: &mut Job<'_, '_>, server: &Remote) -> Result<(), CommandError> {
    if all_roles(server)?.iter().any(|role| role == ROOT) {
        return Ok(());
    }
    job.add_role(server, ROOT)
}
