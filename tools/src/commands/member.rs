//! `member`: lists and changes the members of the cluster.

use super::kv::Consistency;
use super::membership::{add, member_id, members, print_added, read_members, with_next_step};
use super::replace::{ReplaceArgs, replace};
use crate::context::Context;
use crate::error::CommandError;
use crate::output::MemberChange;
use clap::Subcommand;
use serde_json::json;

#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// Lists all members
    List {
        /// Whether to ask the quorum (l), or one member (s)
        #[arg(long, value_enum, default_value = "l", hide_possible_values = true)]
        consistency: Consistency,
    },
    /// Adds a member
    Add {
        /// The name of the new member
        name: String,
        /// The addresses at which the other members reach it
        #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
        peer_urls: Vec<String>,
        /// Add it without a vote at first
        #[arg(long)]
        learner: bool,
    },
    /// Removes a member
    Remove {
        /// The member: its id in hexadecimal, or its name
        #[arg(value_name = "ID_OR_NAME")]
        member: String,
    },
    /// Replaces a member that has lost its data, and prints the settings to start it with
    ///
    /// Removes the member, and adds one with the same name, role and peer addresses. Start the new
    /// member with an empty data directory.
    Replace(ReplaceArgs),
    /// Changes the peer addresses of a member
    Update {
        /// The member: its id in hexadecimal, or its name
        #[arg(value_name = "ID_OR_NAME")]
        member: String,
        /// The addresses at which the other members reach it
        #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
        peer_urls: Vec<String>,
    },
    /// Gives a learner a vote
    Promote {
        /// The member: its id in hexadecimal, or its name
        #[arg(value_name = "ID_OR_NAME")]
        member: String,
    },
}

/// Runs a command for members.
pub fn member(context: &mut Context<'_>, command: &MemberCommand) -> Result<(), CommandError> {
    let (path, mut request, what, member) = match command {
        MemberCommand::List { consistency } => {
            let linearizable = *consistency == Consistency::L;
            let members = context.first_remote(|remote| members(remote, linearizable))?;
            return context.output.print(&members);
        }
        MemberCommand::Add {
            name,
            peer_urls,
            learner,
        } => {
            let added = context.first_remote(|remote| add(remote, peer_urls, *learner));
            return print_added(context, &added.map_err(with_next_step)?, name, peer_urls);
        }
        MemberCommand::Replace(arguments) => return replace(context, arguments),
        MemberCommand::Remove { member } => ("remove", json!({}), "removed from", member),
        MemberCommand::Update { member, peer_urls } => (
            "update",
            json!({"peerURLs": peer_urls}),
            "updated in",
            member,
        ),
        MemberCommand::Promote { member } => ("promote", json!({}), "promoted in", member),
    };
    let id = member_id(context, member)?;
    request["ID"] = id.to_string().into();
    let path = format!("/cluster/member/{path}");
    let response = context.first_remote(|remote| remote.call(&path, &request));
    let response = response.map_err(with_next_step)?;
    context.output.print(&MemberChange {
        what,
        id,
        after: read_members(&response),
    })
}
