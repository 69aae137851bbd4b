//! `member want`: tells the cluster which members the operator wants.

use super::membership::read_member;
use crate::context::Context;
use crate::error::{CommandError, bad_arguments};
use crate::go_text::parse_duration;
use crate::input::read_text;
use crate::new_cluster::parse_members;
use crate::output::WantedMembers;
use crate::remote::Remote;
use clap::{ArgGroup, Args};
use quoin_etcd::cluster::{MemberRefusal, WantMode, WantedMembers as WantRequest, list_in_file};
use quoin_etcd::{Member, Status};
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(250);

/// The request that only reads the members and vacancies.
const NO_CHANGE: WantRequest = WantRequest {
    members: Vec::new(),
    mode: WantMode::Also,
};

/// The arguments of `member want`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("list"))]
pub struct WantArgs {
    /// The desired members, as NAME=URL,...; without a list, nothing changes
    #[arg(value_name = "MEMBERS", group = "list")]
    members: Option<String>,
    /// Read the list from a file, in the format of --initial-cluster-file
    #[arg(long, value_name = "FILE", group = "list")]
    file: Option<PathBuf>,
    /// Do not remove any members
    #[arg(long, requires = "list")]
    keep_others: bool,
    /// Only remove members that are in this file but not in the list; if there are none, or the
    /// file does not exist, contact no server
    #[arg(
        long,
        value_name = "FILE",
        requires = "list",
        conflicts_with = "keep_others"
    )]
    previous: Option<PathBuf>,
    /// How long to retry while the cluster has no leader or cannot safely remove a member
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "30s")]
    wait: Duration,
}

impl WantArgs {
    /// Returns whether `--previous` shows that there is nothing to do. No server or certificate is needed then.
    pub fn drops_nobody(&self) -> Result<bool, CommandError> {
        let request = self.request()?;
        Ok(request.mode == WantMode::Without && request.members.is_empty())
    }

    fn request(&self) -> Result<WantRequest, CommandError> {
        let listed = match (&self.members, &self.file) {
            (Some(members), _) => parse(members)?,
            (None, Some(file)) => read_list(file)?.ok_or_else(|| {
                bad_arguments(format_args!("--file: {} does not exist", file.display()))
            })?,
            (None, None) => return Ok(NO_CHANGE),
        };
        let Some(previous) = &self.previous else {
            return Ok(WantRequest {
                members: listed,
                mode: if self.keep_others {
                    WantMode::Also
                } else {
                    WantMode::Exactly
                },
            });
        };
        let mut dropped = read_list(previous)?.unwrap_or_default();
        // A member whose URLs have changed is not dropped.
        dropped.retain(|old| {
            !listed
                .iter()
                .any(|it| it.shares_url(old) || it.name == old.name)
        });
        Ok(WantRequest {
            members: dropped,
            mode: WantMode::Without,
        })
    }
}

/// Reads a list; `None` if there is no such file.
fn read_list(path: &Path) -> Result<Option<Vec<Member>>, CommandError> {
    match read_text(path) {
        Ok(text) => parse(&list_in_file(&text)).map(Some),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(bad_arguments(format_args!("{}: {error}", path.display()))),
    }
}

/// Parses a list, and checks it as the server would.
fn parse(list: &str) -> Result<Vec<Member>, CommandError> {
    let listed = parse_members(list)?.into_iter().map(|(name, urls)| Member {
        name: name.to_owned(),
        peer_urls: Vec::from_iter(urls),
        ..Member::default()
    });
    let checked = WantRequest::new(listed.collect(), WantMode::Exactly);
    Ok(checked.map_err(bad_arguments)?.members)
}

/// Returns when the leader has applied the request. The call is idempotent.
fn send(request: &WantRequest, remote: &Remote) -> Result<WantedMembers, CommandError> {
    let entries = request
        .members
        .iter()
        .map(|it| json!({"name": it.name, "peerURLs": it.peer_urls}));
    let body = json!({"members": Value::from_iter(entries), "mode": WantMode::NAMES[request.mode as usize]});
    let response = remote.call("/cluster/member/want", &body)?;
    let read = |field: &str| {
        response[field]
            .as_array()
            .into_iter()
            .flatten()
            .map(read_member)
            .collect()
    };
    Ok(WantedMembers {
        members: read("members"),
        vacancies: read("vacancies"),
    })
}

/// Returns whether waiting cannot end an error.
fn is_lasting(error: &CommandError) -> bool {
    let text = error.to_string();
    let has_text = |refusal| text.contains(&*Status::from(refusal).message);
    error.auth_error().is_some()
        || [MemberRefusal::OtherUrls, MemberRefusal::TooManyMembers]
            .into_iter()
            .any(has_text)
        || text.contains("list of wanted members")
}

/// Runs the command. It tries the endpoints in turn, because the member that it asks may be removed.
pub fn want(context: &mut Context<'_>, arguments: &WantArgs) -> Result<(), CommandError> {
    let request = arguments.request()?;
    let deadline = Instant::now() + arguments.wait;
    let remotes = context.endpoints.iter().map(|at| context.remote(at));
    let remotes: Vec<Remote> = remotes.collect::<Result<_, _>>()?;
    let mut reported = Vec::new();
    for (attempt, remote) in (1..).zip(remotes.iter().cycle()) {
        // A follower may answer before it has applied the last step, so a second call reads the result.
        let error = match send(&request, remote).and_then(|_| send(&NO_CHANGE, remote)) {
            Ok(wanted) => return context.output.print(&wanted),
            Err(error) => error,
        };
        if is_lasting(&error) || attempt >= remotes.len() && Instant::now() >= deadline {
            return Err(error.with_step("'quoinctl member want' shows which steps were taken"));
        }
        let reason = error
            .to_string()
            .lines()
            .next()
            .unwrap_or_default()
            .to_owned();
        if !reported.contains(&reason) {
            eprintln!("{reason}; trying again");
            reported.push(reason);
        }
        thread::sleep(PAUSE);
    }
    Err(bad_arguments("no endpoint is given"))
}
