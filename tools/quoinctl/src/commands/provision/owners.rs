//! Records which file has declared a user or role, and deletes what that file no longer declares.
//!
//! The record is a *marker*: a role without permissions, which no user holds. So it is replicated, every backup has
//! it, and only root can change it. Markers name roles; that of a user's own role also stands for the user.
//!
//! A marker is created before its role and user, and deleted after them, so an interrupted run loses none.

use super::job::{Job, all_roles, roles_of};
use crate::error::CommandError;
use crate::remote::Remote;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The role with a user's own permissions is named like the user, after this prefix.
pub const OWN_ROLE: &str = "user:";
/// The beginning of the name of every marker.
pub const MARKER: &str = "declared-by:";

/// Returns the name of a marker. `owner` contains no colon.
pub fn marker(owner: &str, role: &str) -> String {
    format!("{MARKER}{owner}:{role}")
}

/// Returns `user NAME` for the own role of a user, and `role NAME` for any other.
pub fn describe(role: &str) -> String {
    match role.strip_prefix(OWN_ROLE) {
        Some(user) => format!("user {user}"),
        None => format!("role {role}"),
    }
}

/// The roles of a cluster at one moment, and their markers.
#[derive(Default)]
pub struct Owners {
    /// The roles that are not markers.
    pub roles: BTreeSet<String>,
    /// The owners that have marked each role. There are several only if their runs have raced.
    marked_by: BTreeMap<String, BTreeSet<String>>,
}

impl Owners {
    /// Lists the roles of a cluster.
    pub fn read(server: &Remote) -> Result<Owners, CommandError> {
        let mut owners = Owners::default();
        for name in all_roles(server)? {
            match name.strip_prefix(MARKER).and_then(|it| it.split_once(':')) {
                Some((owner, role)) => {
                    let marked_by = owners.marked_by.entry(role.to_owned()).or_default();
                    marked_by.insert(owner.to_owned())
                }
                None => owners.roles.insert(name),
            };
        }
        Ok(owners)
    }

    /// Returns the owner of a role. Of several, all runs choose the same.
    pub fn of(&self, role: &str) -> Option<&str> {
        Some(self.marked_by.get(role)?.first()?)
    }

    /// Returns the roles that have a marker of this owner.
    pub fn marked_by<'a>(&'a self, owner: &'a str) -> impl Iterator<Item = &'a str> {
        let all = self.marked_by.iter();
        all.filter_map(move |(role, owners)| owners.contains(owner).then_some(&role[..]))
    }
}

/// The owner of a file, on one server.
pub struct Owner<'a> {
    pub server: &'a Remote,
    pub name: &'a str,
}

impl Owner<'_> {
    /// Marks those of these roles that have no owner. Returns the owners after that, because another one may have
    /// done the same.
    pub fn claim<'r>(
        &self,
        job: &mut Job<'_, '_>,
        roles: impl Iterator<Item = &'r String>,
    ) -> Result<Owners, CommandError> {
        let owners = Owners::read(self.server)?;
        for role in roles.filter(|role| owners.of(role).is_none()) {
            self.mark(job, role)?;
        }
        Owners::read(self.server)
    }

    fn mark(&self, job: &mut Job<'_, '_>, role: &str) -> Result<(), CommandError> {
        let request = json!({"name": marker(self.name, role)});
        let done = format!("Owner {} has declared {}", self.name, describe(role));
        job.change(self.server, "role/add", &request, &done)
    }

    /// Deletes the marker of a role.
    pub fn release(&self, job: &mut Job<'_, '_>, role: &str) -> Result<(), CommandError> {
        let request = json!({"role": marker(self.name, role)});
        let done = format!("Owner {} has released {}", self.name, describe(role));
        job.delete(self.server, "role/delete", &request, &done)
    }

    /// Deletes a role, the user whose own role it is, and the marker.
    pub fn delete(&self, job: &mut Job<'_, '_>, role: &str) -> Result<(), CommandError> {
        let server = self.server;
        let user = role.strip_prefix(OWN_ROLE);
        if let Some(user) = user {
            let done = format!("User {user} deleted");
            job.delete(server, "user/delete", &json!({"name": user}), &done)?;
        }
        let done = format!("Role {role} deleted");
        job.delete(server, "role/delete", &json!({"role": role}), &done)?;
        self.release(job, role)?;
        // A run with another version of the file may have seen the marker, and created them again.
        let mut exists = all_roles(server)?.iter().any(|name| name == role);
        if let Some(user) = user {
            exists |= roles_of(server, user)?.is_some();
        }
        if exists {
            self.mark(job, role)?;
        }
        Ok(())
    }
}
