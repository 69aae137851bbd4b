//! `auth` and `downgrade`.

use super::auth_calls::call;
use super::provision::{ApplyArgs, SetupArgs, apply, setup};
use crate::context::Context;
use crate::error::CommandError;
use crate::output::AuthStatus;
use crate::remote::fields::header;
use crate::remote::fields::{no_fields, number, text};
use clap::Subcommand;
use quoin_protocol::api::AuthError;
use serde_json::json;

#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Shows whether authentication is enabled
    Status,
    /// Enables authentication
    ///
    /// The root user must exist. If the root role does not, it is created and granted to that user.
    Enable,
    /// Disables authentication
    Disable,
    /// Creates the root user with a password from a file, and enables authentication
    ///
    /// It changes only what differs, so it is safe to rerun. To change the password while
    /// authentication is enabled, it needs a user with the root role, from --cert or --user.
    Setup(SetupArgs),
    /// Creates or updates the users and roles that a file declares
    ///
    /// It changes only what differs, and leaves other users and roles alone. While authentication
    /// is disabled, passwords cannot be verified, so it recreates the declared users.
    Apply(ApplyArgs),
}

pub fn auth(context: &mut Context<'_>, command: &AuthCommand) -> Result<(), CommandError> {
    match command {
        AuthCommand::Status => {
            let status = call(context, "status", &no_fields())?;
            context.output.print(&AuthStatus {
                header: header(&status),
                is_enabled: status["enabled"] == true,
                revision: number(&status["authRevision"]),
            })
        }
        AuthCommand::Enable => {
            enable(context)?;
            context.line("Authentication Enabled")
        }
        AuthCommand::Disable => {
            call(context, "disable", &no_fields())?;
            context.line("Authentication Disabled")
        }
        AuthCommand::Setup(arguments) => setup(context, arguments),
        AuthCommand::Apply(arguments) => apply(context, arguments),
    }
}

fn enable(context: &Context<'_>) -> Result<(), CommandError> {
    let enable = || call(context, "enable", &no_fields()).map(drop);
    let refusal = match enable() {
        Err(error) if error.auth_error() == Some(AuthError::RootRoleMissing) => error,
        result => return result,
    };
    let added = call(context, "role/add", &json!({"name": "root"}));
    added.map_err(|error| match error.auth_error() {
        Some(AuthError::RoleExists) => refusal,
        _ => error,
    })?;
    call(
        context,
        "user/grant",
        &json!({"user": "root", "role": "root"}),
    )?;
    enable()
}

#[derive(Debug, Subcommand)]
pub enum DowngradeCommand {
    /// Checks whether the cluster can be downgraded to an earlier release
    Validate {
        /// The release, such as 3.6.0
        version: String,
    },
    /// Prepares an etcd cluster for a downgrade
    Enable {
        /// The release, such as 3.6.0
        version: String,
    },
    /// Cancels a downgrade
    Cancel,
}

pub fn downgrade(
    context: &mut Context<'_>,
    command: &DowngradeCommand,
) -> Result<(), CommandError> {
    let (name, version) = match command {
        DowngradeCommand::Validate { version } => ("validate", &version[..]),
        DowngradeCommand::Enable { version } => ("enable", &version[..]),
        DowngradeCommand::Cancel => ("cancel", ""),
    };
    let request = json!({"action": name.to_uppercase(), "version": version});
    let response =
        context.first_remote(|remote| remote.call("/maintenance/downgrade", &request))?;
    let version = text(&response["version"]);
    context.line(format_args!(
        "Downgrade {name} success, cluster version {version}"
    ))
}
