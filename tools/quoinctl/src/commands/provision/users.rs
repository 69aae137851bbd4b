//! Applies the users and roles of a file.

use super::file::{Declarations, User};
use super::job::{
    Job, StoredPassword, all_roles, check_byte_order_mark, is_enabled, refuses_caller, roles_of,
    test_password, with_login,
};
use super::roles::Role;
use crate::error::{CommandError, exit, exit_code};
use crate::password::Secret;
use crate::remote::Remote;
use quoin_state::auth::ROOT;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;

/// The declared users and roles, and the progress of a run.
pub struct Users {
    declared: Declarations,
    /// The users whose credentials this run has set or tested. Further attempts skip that step, so
    /// that two runs do not keep replacing each other's users.
    settled: BTreeSet<String>,
    /// The roles that existed during the last attempt.
    roles: BTreeSet<String>,
}

impl Users {
    /// Reads the file, and the password files that it names.
    pub fn read(path: &Path) -> Result<Users, CommandError> {
        Ok(Users {
            declared: Declarations::read(path)?,
            settled: BTreeSet::new(),
            roles: BTreeSet::new(),
        })
    }

    /// Checks the passwords with [`check_byte_order_mark`]; changes nothing.
    pub fn check_passwords(&self, server: &Remote) -> Result<(), CommandError> {
        for (name, user) in &self.declared.users {
            if let Ok(Some(password)) = &user.password {
                check_byte_order_mark(server, name, password)?;
            }
        }
        Ok(())
    }

    /// Makes one attempt. All grants precede all revocations, so a user keeps a permission that moves
    /// from one role to another. What could lock the caller out comes last: its credentials, and its
    /// root role.
    pub fn apply(&mut self, job: &mut Job<'_, '_>, server: &Remote) -> Result<(), CommandError> {
        self.roles = BTreeSet::from_iter(all_roles(server)?);
        // This role can be granted before it is created.
        self.roles.insert(ROOT.to_owned());
        for (name, permissions) in &self.declared.roles {
            if self.roles.insert(name.clone()) {
                job.add_role(server, name)?;
            }
            Role { server, name }.widen(job, permissions)?;
        }
        let callers = self.possible_callers(job, server)?;
        self.add_users(job, server, &callers)?;
        for (name, user) in &self.declared.users {
            let held = roles_of(server, name)?.unwrap_or_default();
            for role in held.iter().filter(|role| !user.roles.contains(*role)) {
                if role != ROOT || !callers.contains(name) {
                    job.revoke_role(server, name, role)?;
                }
            }
        }
        for (name, permissions) in &self.declared.roles {
            Role { server, name }.narrow(job, permissions)?;
        }
        self.update_callers(job, server.clone(), callers)
    }

    /// Returns the declared users who may be making these calls. A token may be that of any user with the root
    /// role.
    fn possible_callers(
        &self,
        job: &Job<'_, '_>,
        server: &Remote,
    ) -> Result<Vec<String>, CommandError> {
        let caller = job.caller(server);
        let mut callers = Vec::new();
        for name in self.declared.users.keys() {
            if caller.as_ref().is_none_or(|caller| caller == name)
                && roles_of(server, name)?.is_some_and(|held| held.iter().any(|role| role == ROOT))
                && is_enabled(server)?
            {
                callers.push(name.clone());
            }
        }
        Ok(callers)
    }

    /// Gives these users their credentials, and then revokes the root role from those who must not have it.
    fn update_callers(
        &mut self,
        job: &mut Job<'_, '_>,
        mut server: Remote,
        mut callers: Vec<String>,
    ) -> Result<(), CommandError> {
        for name in &callers {
            let user = &self.declared.users[name];
            let Ok(password) = &user.password else {
                continue;
            };
            if !self.settled.contains(name) {
                update_credentials(job, &server, name, password.as_ref())?;
                self.settled.insert(name.clone());
            }
            if let Some(password) = password
                && (server.login.is_some() && job.caller(&server).as_ref() == Some(name)
                    || all_roles(&server).is_err_and(|error| refuses_caller(&error)))
            {
                server = with_login(&server, name, password);
            }
            self.grant_roles(job, &server, name)?;
        }
        callers.retain(|name| !self.declared.users[name].roles.contains(ROOT));
        let caller = job.caller(&server);
        callers.sort_by_key(|name| caller.as_ref() == Some(name));
        callers
            .iter()
            .try_for_each(|name| job.revoke_role(&server, name, ROOT))
    }

    /// Gives each user its roles, and all but `callers` their credentials. A user with a fault is not created;
    /// if it exists, the rest of its declaration is applied.
    fn add_users(
        &mut self,
        job: &mut Job<'_, '_>,
        server: &Remote,
        callers: &[String],
    ) -> Result<(), CommandError> {
        for (name, user) in &self.declared.users {
            let exists = roles_of(server, name)?.is_some();
            if !exists && !self.faults(user).is_empty() {
                continue;
            }
            if let Ok(password) = &user.password
                && !callers.contains(name)
            {
                if !exists {
                    create(job, server, name, password.as_ref())?;
                } else if !self.settled.contains(name) {
                    update_credentials(job, server, name, password.as_ref())?;
                }
                self.settled.insert(name.clone());
            }
            self.grant_roles(job, server, name)?;
        }
        Ok(())
    }

    /// Grants a user those of its declared roles that exist, and that it lacks.
    fn grant_roles(
        &self,
        job: &mut Job<'_, '_>,
        server: &Remote,
        name: &str,
    ) -> Result<(), CommandError> {
        let held = roles_of(server, name)?.unwrap_or_default();
        for role in self.declared.users[name].roles.intersection(&self.roles) {
            if !held.contains(role) {
                job.grant_role(server, name, role)?;
            }
        }
        Ok(())
    }

    /// Returns what keeps a user from being as declared.
    fn faults(&self, user: &User) -> Vec<String> {
        let mut faults = Vec::from_iter(user.password.as_ref().err().map(ToString::to_string));
        for role in user.roles.difference(&self.roles) {
            faults.push(format!(
                "the role {role} does not exist; declare it under 'roles'"
            ));
        }
        faults
    }

    /// Fails if [`Users::apply`] had to leave something out, and names each such user.
    pub fn check_faults(&self) -> Result<(), CommandError> {
        let mut message = String::new();
        for (name, user) in &self.declared.users {
            for fault in self.faults(user) {
                message += &format!("user {name}: {fault}\n");
            }
        }
        if message.is_empty() {
            return Ok(());
        }
        message += "everything else is set up";
        Err(exit(exit_code::INVALID_INPUT, message))
    }
}

fn create(
    job: &mut Job<'_, '_>,
    server: &Remote,
    name: &str,
    password: Option<&Secret>,
) -> Result<(), CommandError> {
    let request = match password {
        Some(password) => json!({"name": name, "password": password.0}),
        None => json!({"name": name, "options": {"no_password": true}}),
    };
    job.change(
        server,
        "user/add",
        &request,
        &format!("User {name} created"),
    )
}

/// Gives an existing user this password, or none. Whether a user has a password is fixed at its
/// creation, so the user is replaced if that differs, or if no login can test it.
fn update_credentials(
    job: &mut Job<'_, '_>,
    server: &Remote,
    name: &str,
    password: Option<&Secret>,
) -> Result<(), CommandError> {
    let reason = if is_enabled(server)? {
        let text = password.map_or("", |password| &password.0);
        match (test_password(server, name, text)?, password) {
            (StoredPassword::Same, Some(_)) | (StoredPassword::Absent, None) => return Ok(()),
            (StoredPassword::Different, Some(_)) => return job.set_password(server, name, text),
            _ if job.caller(server).as_deref() == Some(name) => {
                let message = format!(
                    "user {name} cannot switch itself between a password and a certificate, because that \
                     deletes it; run this command again as another user with the root role"
                );
                return Err(exit(exit_code::INVALID_INPUT, message));
            }
            (StoredPassword::Absent, Some(_)) => "it needs a password",
            (_, None) => "it must have no password",
        }
    } else {
        "its password cannot be verified while authentication is disabled"
    };
    let done = format!("User {name} deleted, to be recreated: {reason}");
    job.change(server, "user/delete", &json!({"name": name}), &done)?;
    create(job, server, name, password)
}
