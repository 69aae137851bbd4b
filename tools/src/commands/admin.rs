//! `auth` and `downgrade`. quoin has no users and no earlier releases, but it answers these calls,
//! because scripts make them.

use crate::context::Context;
use crate::error::{CommandError, exit, exit_code};
use crate::output::AuthStatus;
use crate::remote::fields::header;
use crate::remote::fields::{no_fields, number, text};
use clap::Subcommand;
use serde_json::json;

#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Shows whether clients must authenticate
    Status,
    /// Makes clients authenticate
    Enable,
    /// Lets clients in without authentication
    Disable,
}

pub fn auth(context: &mut Context<'_>, command: &AuthCommand) -> Result<(), CommandError> {
    match command {
        AuthCommand::Status => {
            let status =
                context.first_remote(|remote| remote.call("/auth/status", &no_fields()))?;
            context.output.print(&AuthStatus {
                header: header(&status),
                is_enabled: status["enabled"] == true,
                revision: number(&status["authRevision"]),
            })
        }
        AuthCommand::Enable => Err(no_users()),
        AuthCommand::Disable => {
            context.first_remote(|remote| remote.call("/auth/disable", &no_fields()))?;
            context.line("Authentication Disabled")
        }
    }
}

/// Returns the error of all commands that need users or roles.
pub fn no_users() -> CommandError {
    exit(
        exit_code::ERROR,
        "this version has no users and no roles: everyone who reaches the server may read and write \
         all keys\nlet only trusted machines reach it: choose the server's --listen-client-urls, or \
         use a firewall",
    )
}

#[derive(Debug, Subcommand)]
pub enum DowngradeCommand {
    /// Checks whether the cluster can go back to an earlier release
    Validate {
        /// The release, such as 3.6.0
        version: String,
    },
    /// Prepares the cluster for an earlier release
    Enable {
        /// The release, such as 3.6.0
        version: String,
    },
    /// Cancels the preparation for an earlier release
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
