//! `member replace`: removes a member that has lost its data, and adds a new one in its place.

use super::cluster::status;
use super::membership::{add, add_command, find, members, print_added, unknown, with_next_step};
use crate::context::Context;
use crate::diagnosis::{Presence, presence};
use crate::error::{CommandError, bad_arguments, exit, exit_code};
use crate::output::{Format, Member, MemberChange, Members};
use crate::remote::{Page, Remote, WAITING, label};
use clap::Args;
use quoin_etcd::cluster::check_urls;
use serde_json::json;
use std::thread;
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub struct ReplaceArgs {
    /// The member: its id in hexadecimal, or its name
    #[arg(value_name = "ID_OR_NAME")]
    member: String,
    /// The peer URLs of the new member [default: the old member's]
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    peer_urls: Vec<String>,
    /// The name of the new member [default: the old member's]
    #[arg(long)]
    name: Option<String>,
    /// Replace the member even if it still responds
    #[arg(long)]
    force: bool,
}

/// Replaces a member. Whatever can be checked is checked before the removal, which cannot be undone.
pub fn replace(context: &mut Context<'_>, arguments: &ReplaceArgs) -> Result<(), CommandError> {
    let (list, asked) = current_members(context).map_err(with_next_step)?;
    let old = find(&list.members, &arguments.member)?;
    let old = old.ok_or_else(|| unknown(&arguments.member))?;
    let new = successor(old, &list.members, arguments)?;
    let is_asked = list.header.member_id == old.id;
    if !arguments.force {
        let urls = if is_asked {
            std::slice::from_ref(&asked.endpoint)
        } else {
            &old.client_urls
        };
        check_silent(context, old, urls)?;
    }
    // The old member stops when it is removed, so it cannot add the new one.
    let remote = if is_asked {
        other_voter(context, &list, old)?
    } else {
        asked
    };
    let removal = remote.call("/cluster/member/remove", &json!({"ID": old.id.to_string()}));
    removal.map_err(with_next_step)?;
    let added = add_with_retries(&remote, &new).map_err(|error| {
        let message = format!(
            "{}\nmember {} is removed, but the new one is not added; complete the replacement with:\n{}",
            with_next_step(error),
            old.label(),
            add_command(&remote.endpoint, &new)
        );
        exit(exit_code::ERROR, message)
    })?;
    // The other formats print the list of members, which scripts expect once.
    if context.output.format == Format::Simple {
        let id = old.id;
        let what = "removed from";
        context.output.print(&MemberChange {
            what,
            id,
            after: list,
        })?;
    }
    print_added(context, &added, &new.name, &new.peer_urls)
}

/// Returns the members as the majority knows them, and the server that has listed them. A fenced member
/// advises this command, and may be the only endpoint, so the members that it knows are asked, too.
fn current_members(context: &Context<'_>) -> Result<(Members, Remote), CommandError> {
    let ask = |remote: &Remote| Ok((members(remote, true)?, remote.clone()));
    let error = match context.first_remote(ask) {
        Err(error) if error.is_leaderless() => error,
        result => return result,
    };
    let fenced = context.remotes().into_iter().filter(is_fenced);
    for known in fenced.flat_map(|remote| members(&remote, false)) {
        let others = known
            .members
            .iter()
            .filter(|it| it.id != known.header.member_id);
        for url in others.flat_map(|other| &other.client_urls) {
            if let Ok((list, remote)) = ask(&context.remote(url)?)
                && list.header.cluster_id == known.header.cluster_id
            {
                return Ok((list, remote));
            }
        }
    }
    Err(error.with_step("if other members have a leader, name one of them with --endpoints"))
}

/// Returns whether a server says that it is fenced. It responds, but takes no part in its cluster.
fn is_fenced(remote: &Remote) -> bool {
    let metrics = remote.page(Page::Metrics);
    metrics.is_ok_and(|metrics| label(&metrics, WAITING, "reason") == "fenced")
}

/// Returns the member that takes the place of `old`.
fn successor(
    old: &Member,
    members: &[Member],
    arguments: &ReplaceArgs,
) -> Result<Member, CommandError> {
    let mut new = old.clone();
    if let Some(name) = &arguments.name {
        new.name.clone_from(name);
    }
    if !arguments.peer_urls.is_empty() {
        new.peer_urls = checked_urls(&arguments.peer_urls)?;
    }
    if new.name.is_empty() {
        return Err(bad_arguments(format_args!(
            "the new member has no name; give it one with --name, because member {:x} has none or \
             an empty one was given",
            old.id
        )));
    }
    for other in members.iter().filter(|other| other.id != old.id) {
        let taken = if other
            .peer_urls
            .iter()
            .any(|url| new.peer_urls.contains(url))
        {
            "peer URL; choose another with --peer-urls"
        } else if other.name == new.name {
            "name; choose another with --name"
        } else {
            continue;
        };
        return Err(bad_arguments(format_args!(
            "member {} has the same {taken}",
            other.label()
        )));
    }
    Ok(new)
}

/// Returns peer URLs as the server would store them, or refuses them as it would.
fn checked_urls(urls: &[String]) -> Result<Vec<String>, CommandError> {
    check_urls(urls).ok_or_else(|| {
        bad_arguments("--peer-urls is invalid; use, for example, http://10.0.0.3:2380")
    })
}

/// Fails if the member may run at one of these URLs, and is not fenced. Another server may have taken them over.
fn check_silent(context: &Context<'_>, old: &Member, urls: &[String]) -> Result<(), CommandError> {
    for url in urls {
        let remote = context.remote(url)?;
        let sign = match status(&remote) {
            Ok(status) if status.header.member_id != old.id => continue,
            Err(error) if error.is_unreachable() => match presence(&remote, &error) {
                (Presence::Absent | Presence::OtherProgram, _) => continue,
                (Presence::Busy | Presence::Refusing, why) => {
                    format!("may still be running ({why})")
                }
            },
            _ if is_fenced(&remote) => continue,
            _ => format!("still responds at {url}"),
        };
        let message = format!(
            "member {} {sign}, so nothing was changed\n\
             check that you mean this member; then stop it, or add --force",
            old.label()
        );
        return Err(exit(exit_code::ERROR, message));
    }
    Ok(())
}

/// Returns a voter other than `old` that responds.
fn other_voter(
    context: &Context<'_>,
    list: &Members,
    old: &Member,
) -> Result<Remote, CommandError> {
    let others = list
        .members
        .iter()
        .filter(|other| other.id != old.id && !other.is_learner);
    let urls = others.clone().flat_map(|other| &other.client_urls);
    for endpoint in context.endpoints.iter().chain(urls) {
        let remote = context.remote(endpoint)?;
        if status(&remote)
            .is_ok_and(|it| others.clone().any(|other| other.id == it.header.member_id))
        {
            return Ok(remote);
        }
    }
    let message = format!(
        "no voter but {} responds, so nothing was changed\nname another one with --endpoints; if \
         there is none, add a member first",
        old.label()
    );
    Err(exit(exit_code::ERROR, message))
}

/// Adds a member. If the removed one was the leader, its successor needs a moment to hear from the
/// others. A repeated call cannot add a second member, because the URLs would be taken.
fn add_with_retries(remote: &Remote, new: &Member) -> Result<MemberChange, CommandError> {
    const PASSING: [&str; 3] = ["no leader", "leader changed", "unhealthy cluster"];
    let deadline = Instant::now() + remote.timeout;
    let may_pass = |error: &CommandError| PASSING.iter().any(|it| error.to_string().contains(it));
    loop {
        match add(remote, &new.peer_urls, new.is_learner) {
            Err(error) if may_pass(&error) && Instant::now() < deadline => {
                thread::sleep(Duration::from_millis(100));
            }
            result => return result,
        }
    }
}
