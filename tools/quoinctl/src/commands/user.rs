//! `user`: creates, changes and shows users.

use super::auth_calls::{call, change, print_role};
use crate::context::Context;
use crate::error::{CommandError, bad_arguments, exit, exit_code};
use crate::output::{Listing, Names};
use crate::password::{self, Secret};
use crate::remote::fields::{header, no_fields, texts};
use clap::builder::BoolishValueParser;
use clap::{ArgAction, Args, Subcommand};
use serde_json::json;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Creates a user, who has no permissions until a role is granted
    Add(AddArgs),
    /// Deletes a user
    Delete {
        /// The user
        name: String,
    },
    /// Shows the roles of a user
    Get {
        /// The user
        name: String,
        /// Show the permissions of these roles, too
        #[arg(long)]
        detail: bool,
    },
    /// Lists all users
    List,
    /// Changes the password of a user, which invalidates the user's tokens
    Passwd {
        /// The user
        name: String,
        #[command(flatten)]
        input: PasswordInput,
    },
    /// Grants a role to a user
    GrantRole {
        /// The user
        name: String,
        /// The role
        role: String,
    },
    /// Revokes a role from a user
    RevokeRole {
        /// The user
        name: String,
        /// The role
        role: String,
    },
}

#[derive(Debug, Args)]
pub struct AddArgs {
    /// The new user. Without a password, quoinctl prompts for one
    #[arg(value_name = "NAME[:PASSWORD]")]
    name: Secret,
    /// The password; the user name may then contain a colon
    #[arg(long, value_name = "PASSWORD")]
    #[arg(default_value = "", hide_default_value = true)]
    new_user_password: Secret,
    /// Create a user who authenticates only with a certificate's CN or a JWT
    #[arg(long)]
    no_password: bool,
    #[command(flatten)]
    input: PasswordInput,
}

#[derive(Debug, Args)]
pub struct PasswordInput {
    /// If false, read the password from standard input once, without a prompt
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(
        default_missing_value = "true",
        default_value = "true",
        hide_possible_values = true
    )]
    #[arg(action = ArgAction::Set, value_parser = BoolishValueParser::new())]
    interactive: bool,
}

impl PasswordInput {
    fn read(&self, user: &str) -> Result<Secret, CommandError> {
        if !self.interactive {
            return password::single_word();
        }
        let first = password::ask(&format!("Password of {user}: "))?;
        if first.0.is_empty() {
            return Err(bad_arguments("empty password"));
        }
        let second = password::ask(&format!("Type password of {user} again for confirmation: "))?;
        if first.0 == second.0 {
            Ok(first)
        } else {
            Err(bad_arguments(
                "given passwords are different\ntype it twice, or once with --interactive=false",
            ))
        }
    }
}

impl UserCommand {
    /// Whether the arguments may contain a password.
    pub fn has_secret(&self) -> bool {
        match self {
            UserCommand::Add(new) => {
                new.name.0.contains(':') || !new.new_user_password.0.is_empty()
            }
            // Users try the form that `add` has.
            UserCommand::Passwd { name, .. } => name.contains(':'),
            _ => false,
        }
    }
}

pub fn user(context: &mut Context<'_>, command: &UserCommand) -> Result<(), CommandError> {
    match command {
        UserCommand::Add(arguments) => add(context, arguments),
        UserCommand::Delete { name } => {
            let request = json!({"name": name});
            change(
                context,
                "user/delete",
                &request,
                format!("User {name} deleted"),
            )
        }
        UserCommand::Get { name, detail } => get(context, name, *detail),
        UserCommand::List => {
            let response = call(context, "user/list", &no_fields())?;
            context.output.print(&Names {
                header: header(&response),
                listing: Listing::Users,
                names: texts(&response["users"]),
            })
        }
        UserCommand::Passwd { name, input } => {
            let password = input.read(name)?.0;
            if password.is_empty() {
                return Err(bad_arguments("the password is empty"));
            }
            let request = json!({"name": name, "password": password});
            change(context, "user/changepw", &request, "Password updated")
        }
        UserCommand::GrantRole { name, role } => {
            let request = json!({"user": name, "role": role});
            change(
                context,
                "user/grant",
                &request,
                format!("Role {role} is granted to user {name}"),
            )
        }
        UserCommand::RevokeRole { name, role } => {
            let request = json!({"name": name, "role": role});
            change(
                context,
                "user/revoke",
                &request,
                format!("Role {role} is revoked from user {name}"),
            )
        }
    }
}

fn add(context: &mut Context<'_>, arguments: &AddArgs) -> Result<(), CommandError> {
    let (whole, no_password) = (&arguments.name.0[..], arguments.no_password);
    let (name, password) = match whole.split_once(':') {
        // The server's error would be taken for one about --user.
        _ if whole.is_empty() => return Err(exit(exit_code::ERROR, "the new user needs a name")),
        _ if no_password => (whole, Secret::default()),
        _ if !arguments.new_user_password.0.is_empty() => {
            (whole, arguments.new_user_password.clone())
        }
        Some(("", _)) => return Err(bad_arguments("empty user name is not allowed")),
        Some((name, password)) => (name, password.into()),
        None => (whole, arguments.input.read(whole)?),
    };
    if password.0.is_empty() && !no_password {
        return Err(bad_arguments(
            "the password is empty\nspecify one, or pass --no-password for a user with a certificate",
        ));
    }
    let options = json!({"no_password": no_password});
    let request = json!({"name": name, "password": password.0, "options": options});
    change(
        context,
        "user/add",
        &request,
        format!("User {name} created"),
    )
}

fn get(context: &mut Context<'_>, name: &str, detail: bool) -> Result<(), CommandError> {
    let response = call(context, "user/get", &json!({"name": name}))?;
    let roles = texts(&response["roles"]);
    if !detail {
        return context.output.print(&Names {
            header: header(&response),
            listing: Listing::RolesOf(name.to_owned()),
            names: roles,
        });
    }
    context.line(format_args!("User: {name}"))?;
    roles.iter().try_for_each(|role| {
        context.line("")?;
        print_role(context, role)
    })
}
