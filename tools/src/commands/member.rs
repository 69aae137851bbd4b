//! `member`: lists and changes the members of the cluster.

use super::cluster::header;
use super::kv::Consistency;
use super::replace::{ReplaceArgs, replace};
use crate::context::Context;
use crate::error::CommandError;
use crate::output::{Format, Member, MemberChange, Members};
use crate::remote::Remote;
use crate::remote::fields::{number, text, texts};
use clap::Subcommand;
use serde_json::{Value, json};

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
        /// The member, in hexadecimal
        #[arg(value_parser = parse_member)]
        id: u64,
    },
    /// Replaces a member that has lost its data, and prints the settings to start it with
    ///
    /// Removes the member, and adds one with the same name, role and peer addresses. Start the new
    /// member with an empty data directory.
    Replace(ReplaceArgs),
    /// Changes the peer addresses of a member
    Update {
        /// The member, in hexadecimal
        #[arg(value_parser = parse_member)]
        id: u64,
        /// The addresses at which the other members reach it
        #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
        peer_urls: Vec<String>,
    },
    /// Gives a learner a vote
    Promote {
        /// The member, in hexadecimal
        #[arg(value_parser = parse_member)]
        id: u64,
    },
}

/// Reads the id of a member.
pub fn parse_member(text: &str) -> Result<u64, String> {
    let id = u64::from_str_radix(text, 16);
    id.map_err(|_| "a member id is expected, in hexadecimal".to_owned())
}

fn read_member(member: &Value) -> Member {
    Member {
        id: number(&member["ID"]),
        name: text(&member["name"]),
        peer_urls: texts(&member["peerURLs"]),
        client_urls: texts(&member["clientURLs"]),
        is_learner: member["isLearner"] == true,
    }
}

fn read_members(response: &Value) -> Members {
    let members = response["members"].as_array().into_iter().flatten();
    Members {
        header: header(response),
        members: members.map(read_member).collect(),
    }
}

/// Lists the members: as the majority knows them if `linearizable` is set, otherwise as this server does.
pub fn members(remote: &Remote, linearizable: bool) -> Result<Members, CommandError> {
    let request = json!({"linearizable": linearizable});
    let response = remote.call("/cluster/member/list", &request)?;
    Ok(read_members(&response))
}

/// Runs a command for members.
pub fn member(context: &mut Context<'_>, command: &MemberCommand) -> Result<(), CommandError> {
    let (path, request, what, id) = match command {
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
        MemberCommand::Remove { id } => {
            ("remove", json!({"ID": id.to_string()}), "removed from", id)
        }
        MemberCommand::Update { id, peer_urls } => {
            let request = json!({"ID": id.to_string(), "peerURLs": peer_urls});
            ("update", request, "updated in", id)
        }
        MemberCommand::Promote { id } => {
            ("promote", json!({"ID": id.to_string()}), "promoted in", id)
        }
    };
    let path = format!("/cluster/member/{path}");
    let response = context.first_remote(|remote| remote.call(&path, &request));
    let response = response.map_err(with_next_step)?;
    context.output.print(&MemberChange {
        what,
        id: *id,
        after: read_members(&response),
    })
}

/// Adds to the refusal of a change what to do about it. The texts are etcd's, which do not say so.
pub fn with_next_step(error: CommandError) -> CommandError {
    let text = error.to_string();
    let step = match text.strip_prefix("etcdserver: ").unwrap_or_default() {
        "member not found" | "Peer URLs already exists" | "can only promote a learner member" => {
            "'quoinctl member list' shows the members with their ids, addresses and roles"
        }
        "re-configuration failed due to not enough started members" | "unhealthy cluster" => {
            "after this change no majority would run; first start or remove the members that are down"
        }
        "can only promote a learner member which is in sync with leader" => {
            "start the learner, and run the command again when it has caught up"
        }
        "too many learner members in cluster" => {
            "promote or remove a learner first, or raise --max-learners on the servers"
        }
        "no leader" => "more than half of the members must run; 'quoinctl recover' shows which do",
        _ => return error,
    };
    error.with_step(step)
}

/// Adds a member.
pub fn add(
    remote: &Remote,
    peer_urls: &[String],
    is_learner: bool,
) -> Result<MemberChange, CommandError> {
    let request = json!({"peerURLs": peer_urls, "isLearner": is_learner});
    let response = remote.call("/cluster/member/add", &request)?;
    Ok(MemberChange {
        what: match is_learner {
            true => "added as learner to",
            false => "added to",
        },
        id: number(&response["member"]["ID"]),
        after: read_members(&response),
    })
}

/// Returns the command line that adds a member like this one, through a server at `endpoint`.
pub fn add_command(endpoint: &str, member: &Member) -> String {
    format!(
        "quoinctl --endpoints {} member add {} --peer-urls {}{}",
        shell_word(endpoint),
        shell_word(&member.name),
        shell_word(&member.peer_urls.join(",")),
        if member.is_learner { " --learner" } else { "" }
    )
}

/// Quotes a text if a shell would not read it as one word: operators paste the commands.
pub fn shell_word(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.,:/".contains(it);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}

/// Prints an addition, and the settings with which the new member starts.
pub fn print_added(
    context: &mut Context<'_>,
    added: &MemberChange,
    name: &str,
    peer_urls: &[String],
) -> Result<(), CommandError> {
    context.output.print(added)?;
    if context.output.format != Format::Simple {
        return Ok(());
    }
    // Like etcdctl, this lists other members that have not started yet without a name.
    let cluster = added.after.members.iter().flat_map(|member| {
        let name = if member.id == added.id {
            name
        } else {
            &member.name
        };
        member
            .peer_urls
            .iter()
            .map(move |url| format!("{name}={url}"))
    });
    let cluster: Vec<String> = cluster.collect();
    context.line(format_args!(
        "\nETCD_NAME={name:?}\nETCD_INITIAL_CLUSTER={:?}\nETCD_INITIAL_ADVERTISE_PEER_URLS={:?}\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"",
        cluster.join(","),
        peer_urls.join(",")
    ))
}
