//! `member`: lists and changes the members of the cluster.

use super::kv::Consistency;
use super::membership::{add, member_id, members, print_added, read_members, with_next_step};
use super::replace::{ReplaceArgs, replace};
use super::want::{WantArgs, want};
use crate::context::Context;
use crate::error::{CommandError, refusal};
use crate::output::MemberChange;
use crate::remote::fields::number;
use crate::remote::{Page, Remote};
use clap::Subcommand;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// Lists all members
    List {
        /// Read consistency: l (linearizable) or s (serializable, may be stale)
        #[arg(long, value_enum, default_value = "l", hide_possible_values = true)]
        consistency: Consistency,
        /// Also show each member's --leader-priority
        #[arg(long)]
        priorities: bool,
    },
    /// Adds a member
    Add {
        /// The name of the new member
        name: String,
        /// The peer URLs, at which the other members reach it
        #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
        peer_urls: Vec<String>,
        /// Add it as a learner (a non-voting member)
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
    /// Removes the member, and adds one with the same name, role and peer URLs. Start the new
    /// member with an empty data directory.
    Replace(ReplaceArgs),
    /// Sets or shows the desired members of the cluster
    ///
    /// Removes the members that are not in the list, and waits for their removal. Each new member
    /// becomes a vacancy, which its server fills when it starts with --initial-cluster-state=auto.
    Want(WantArgs),
    /// Changes the peer URLs of a member
    Update {
        /// The member: its id in hexadecimal, or its name
        #[arg(value_name = "ID_OR_NAME")]
        member: String,
        /// The peer URLs, at which the other members reach it
        #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
        peer_urls: Vec<String>,
    },
    /// Promotes a learner to a voting member
    Promote {
        /// The member: its id in hexadecimal, or its name
        #[arg(value_name = "ID_OR_NAME")]
        member: String,
    },
}

/// Runs a command for members.
pub fn member(context: &mut Context<'_>, command: &MemberCommand) -> Result<(), CommandError> {
    let (path, mut request, what, member) = match command {
        MemberCommand::List {
            consistency,
            priorities,
        } => {
            let linearizable = *consistency == Consistency::L;
            let members = context.first_remote(|remote| {
                let mut list = members(remote, linearizable)?;
                if *priorities {
                    list.priorities = Some(read_priorities(remote)?);
                }
                Ok(list)
            })?;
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
        MemberCommand::Want(arguments) => return want(context, arguments),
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

/// Returns the priorities of the members that report one, by their ids.
fn read_priorities(remote: &Remote) -> Result<BTreeMap<u64, i64>, CommandError> {
    let overview: Value = serde_json::from_str(&remote.page(Page::Overview)?).unwrap_or_default();
    let members = overview["members"].as_array().into_iter().flatten();
    let priority = |member: &Value| {
        let priority = member["report"]["leader_priority"].as_i64()?;
        Some((number(&member["id"]), priority))
    };
    let priorities: BTreeMap<u64, i64> = members.filter_map(priority).collect();
    if priorities.is_empty() {
        return Err(refusal(format_args!(
            "{} reports no priorities\nwith --endpoints, name a member that runs quoin 0.10.0 or \
             later, at an address with the JSON gateway",
            remote.endpoint
        )));
    }
    Ok(priorities)
}
