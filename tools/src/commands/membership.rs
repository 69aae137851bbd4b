//! The calls and texts that the commands about members share.

use crate::context::Context;
use crate::error::CommandError;
use crate::output::{Format, Member, MemberChange, Members};
use crate::remote::Remote;
use crate::remote::fields::{header, number, text, texts};
use serde_json::{Value, json};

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

/// Reads the members in a response.
pub fn read_members(response: &Value) -> Members {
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
