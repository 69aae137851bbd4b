//! `auth setup` and `auth apply`: bring users, roles and authentication into a declared state, from any
//! other.
//!
//! Each attempt begins by reading the state, so it also completes an attempt that was interrupted.

mod file;
mod job;
mod owners;
mod roles;
mod root;
mod users;

use self::job::{Job, check_byte_order_mark, is_enabled, refuses_caller};
use self::root::Root;
use self::users::Users;
use crate::context::Context;
use crate::error::CommandError;
use crate::go_text::parse_duration;
use crate::password;
use crate::remote::Remote;
use clap::Args;
use quoin_state::auth::ROOT;
use std::path::PathBuf;
use std::time::Duration;

/// The arguments of `auth setup`.
#[derive(Debug, Args)]
pub struct SetupArgs {
    /// The file with root's password; a trailing newline is ignored
    #[arg(long, value_name = "FILE")]
    root_password_file: PathBuf,
    /// Also apply this file, as 'auth apply' does, before authentication is enabled
    #[arg(long, value_name = "FILE")]
    apply: Option<PathBuf>,
    #[command(flatten)]
    retry: RetryArgs,
}

/// The arguments of `auth apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// The YAML or JSON file with the users and roles. If it names its owner, those that it no longer declares
    /// are deleted
    file: PathBuf,
    #[command(flatten)]
    retry: RetryArgs,
}

#[derive(Debug, Args)]
struct RetryArgs {
    /// Keep trying for this long while no server or no leader responds
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0s")]
    wait: Duration,
}

/// Runs `auth apply`.
pub fn apply(context: &mut Context<'_>, arguments: &ApplyArgs) -> Result<(), CommandError> {
    let mut users = Users::read(&arguments.file)?;
    let mut job = Job::new(context);
    job.retry(arguments.retry.wait, |job, server| {
        users.check_passwords(server)?;
        users.apply(job, server)
    })?;
    users.report()?;
    job.finish("Users and roles already match the file")
}

/// Runs `auth setup`.
pub fn setup(context: &mut Context<'_>, arguments: &SetupArgs) -> Result<(), CommandError> {
    let password = password::read_file("--root-password-file", &arguments.root_password_file)?;
    let mut setup = Setup {
        root: Root::new(password),
        users: arguments.apply.as_deref().map(Users::read).transpose()?,
    };
    let mut job = Job::new(context);
    job.retry(arguments.retry.wait, |job, server| {
        setup.attempt(job, server)
    })?;
    if let Some(users) = &setup.users {
        users.report()?;
    }
    job.finish("Authentication is set up already")
}

/// The state that `auth setup` brings about.
struct Setup {
    root: Root,
    users: Option<Users>,
}

impl Setup {
    fn attempt(&mut self, job: &mut Job<'_, '_>, server: &Remote) -> Result<(), CommandError> {
        check_byte_order_mark(server, ROOT, &self.root.password)?;
        if let Some(users) = &self.users {
            users.check_passwords(server)?;
        }
        if !is_enabled(server)? {
            match self.enable(job, server) {
                // Another run has enabled authentication in the meantime.
                Err(error) if refuses_caller(&error) => {}
                result => return result,
            }
        }
        let server = self.root.update(job, server)?;
        self.apply_users(job, &server)
    }

    fn enable(&mut self, job: &mut Job<'_, '_>, server: &Remote) -> Result<(), CommandError> {
        self.apply_users(job, server)?;
        self.root.create(job, server)?;
        job.enable(server)
    }

    fn apply_users(&mut self, job: &mut Job<'_, '_>, server: &Remote) -> Result<(), CommandError> {
        match &mut self.users {
            Some(users) => users.apply(job, server),
            None => Ok(()),
        }
    }
}
