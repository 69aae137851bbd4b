//! Applies the users and roles of a file.

use super::file::{Declarations, User};
use super::job::{
    Job, StoredPassword, all_roles, check_byte_order_mark, is_enabled, refuses_caller, roles_of,
    test_password, with_login,
};
use super::owners::{OWN_ROLE, Owner, Owners, describe, marker};
use super::roles::Role;
use crate::error::{CommandError, exit, exit_code};
use crate::password::Secret;
use crate::remote::Remote;
use quoin_state::auth::ROOT;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// What to do about a change that would delete the caller.
const AS_ANOTHER: &str =
    "run this command again as another user with the root role, with --user or --cert";

/// The declared users and roles, and the progress of a run.
pub struct Users {
    declared: Declarations,
    /// The users whose credentials this run has set or tested. Further attempts skip that step, so
    /// that two runs do not keep replacing each other's users.
    settled: BTreeSet<String>,
    /// The roles that existed during the last attempt, without those that it deleted.
    roles: BTreeSet<String>,
    /// Why this run has left a name alone, by its role.
    skipped: BTreeMap<String, String>,
    /// The users that this file lacks, and that a file without an owner has declared.
    unowned: Vec<String>,
}

impl Users {
    /// Reads the file, and the password files that it names.
    pub fn read(path: &Path) -> Result<Users, CommandError> {
        Ok(Users {
            declared: Declarations::read(path)?,
            settled: BTreeSet::new(),
            roles: BTreeSet::new(),
            skipped: BTreeMap::new(),
            unowned: Vec::new(),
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

    /// Makes one attempt. All grants precede all revocations and deletions, so a user keeps a permission that
    /// moves from one role to another. What could lock the caller out comes last: its credentials, and its root role.
    pub fn apply(&mut self, job: &mut Job<'_, '_>, server: &Remote) -> Result<(), CommandError> {
        let owners = self.claim(job, server)?;
        self.skip_foreign(&owners);
        self.unowned = self.find_unowned(server, &owners)?;
        let mut roles = owners.roles.clone();
        roles.retain(|role| !self.is_removed(&owners, role));
        self.roles = roles;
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
        self.delete_removed(job, server, &owners)?;
        // A run with another version of the file may have deleted a marker meanwhile.
        self.claim(job, server)?;
        self.update_callers(job, server.clone(), callers)
    }

    /// Makes the file's owner that of each declared name that has none. Returns the owners of all names.
    fn claim(&self, job: &mut Job<'_, '_>, server: &Remote) -> Result<Owners, CommandError> {
        match &self.declared.owner {
            Some(name) => Owner { server, name }.claim(job, self.declared.roles.keys()),
            None => Owners::read(server),
        }
    }

    /// Drops the declarations of names that belong to another owner.
    fn skip_foreign(&mut self, owners: &Owners) {
        let Declarations {
            owner: own,
            roles,
            users,
        } = &mut self.declared;
        roles.retain(|role, _| {
            let Some(owner) = owners.of(role).filter(|it| Some(*it) != own.as_deref()) else {
                return true;
            };
            if let Some(user) = role.strip_prefix(OWN_ROLE) {
                users.remove(user);
            }
            let why = format!(
                "it belongs to the owner {owner}; declare it only in that owner's file, or take it over \
                 after 'quoinctl role delete {}'",
                marker(owner, role)
            );
            self.skipped.insert(role.clone(), why);
            false
        });
    }

    /// Returns the users who hold an own role that has no owner, and that this file does not declare.
    fn find_unowned(&self, server: &Remote, owners: &Owners) -> Result<Vec<String>, CommandError> {
        let mut users = Vec::new();
        for role in &owners.roles {
            if let Some(user) = role.strip_prefix(OWN_ROLE)
                && owners.of(role).is_none()
                && !self.declared.roles.contains_key(role)
                && roles_of(server, user)?.is_some_and(|held| held.contains(role))
            {
                users.push(user.to_owned());
            }
        }
        Ok(users)
    }

    /// Returns whether a role belongs to this file's owner, and is no longer declared.
    fn is_removed(&self, owners: &Owners, role: &str) -> bool {
        let own = self.declared.owner.as_deref();
        own.is_some() && owners.of(role) == own && !self.declared.roles.contains_key(role)
    }

    /// Deletes the users and roles that are no longer declared, except the caller.
    fn delete_removed(
        &mut self,
        job: &mut Job<'_, '_>,
        server: &Remote,
        owners: &Owners,
    ) -> Result<(), CommandError> {
        let Some(name) = &self.declared.owner else {
            return Ok(());
        };
        let owner = Owner { server, name };
        for role in owners.marked_by(name) {
            if owners.of(role) != Some(name) {
                owner.release(job, role)?;
            } else if !self.is_removed(owners, role) {
                continue;
            } else if let Some(user) = role.strip_prefix(OWN_ROLE)
                && (job.caller(server).as_deref() == Some(user)
                    || may_be_caller(job, server, user)?)
            {
                let why = format!("it is no longer declared, but may be the caller; {AS_ANOTHER}");
                self.skipped.insert(role.to_owned(), why);
            } else {
                owner.delete(job, role)?;
            }
        }
        Ok(())
    }

    /// Returns the declared users who may be making these calls.
    fn possible_callers(
        &self,
        job: &Job<'_, '_>,
        server: &Remote,
    ) -> Result<Vec<String>, CommandError> {
        let mut callers = Vec::new();
        for name in self.declared.users.keys() {
            if may_be_caller(job, server, name)? {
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

    /// Fails if [`Users::apply`] had to leave something out, and names each such user or role.
    pub fn report(&self) -> Result<(), CommandError> {
        let mut message = String::new();
        for user in &self.unowned {
            let why = format!(
                "user {user}: it keeps its access, because it has no owner; add 'owner: NAME' to the file \
                 that declares it. If it was removed from its file, run 'quoinctl user delete {user}'"
            );
            // Only a file without an owner may be the one from which the user was removed.
            match self.declared.owner {
                Some(_) => eprintln!("Warning: {why}"),
                None => message += &format!("{why}\n"),
            }
        }
        for (role, why) in &self.skipped {
            message += &format!("{}: {why}\n", describe(role));
        }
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

/// Returns whether these calls may need this user. A token may be that of any user with the root role.
fn may_be_caller(job: &Job<'_, '_>, server: &Remote, user: &str) -> Result<bool, CommandError> {
    Ok(job.caller(server).is_none_or(|caller| caller == user)
        && roles_of(server, user)?.is_some_and(|held| held.iter().any(|role| role == ROOT))
        && is_enabled(server)?)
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
            _ if may_be_caller(job, server, name)? => {
                let message = format!(
                    "user {name} may be the caller, and a switch between a password and a certificate \
                     deletes it; {AS_ANOTHER}"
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
