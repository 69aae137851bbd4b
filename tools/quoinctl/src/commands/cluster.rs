//! `endpoint`, `move-leader`, `alarm` and `defrag`.

use super::membership::{member_id, members};
use crate::context::Context;
use crate::diagnosis::{Finding, examine};
use crate::error::{CommandError, bad_arguments, exit, exit_code};
use crate::go_text::parse_integer;
use crate::link_faults;
use crate::output::{
    EndpointDisk, EndpointHash, EndpointHealth, EndpointStatus, LeaderMoved, Member, alarm_kind,
};
use crate::remote::fields::{header, no_fields, number, text, texts};
use crate::remote::{Page, Remote, metric};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use quoin_client::{BlockingClient, ClientError, ClientResponse};
use quoin_etcd::go_duration;
use quoin_protocol::api::{Alarm, AuthError};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long `endpoint health` waits for the metrics. It is short, because probes run this command.
const WARNINGS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct EndpointArgs {
    /// Use all endpoints of the cluster's members
    #[arg(long, global = true)]
    cluster: bool,
    #[command(subcommand)]
    command: EndpointCommand,
}

#[derive(Debug, Subcommand)]
enum EndpointCommand {
    /// Checks that each endpoint serves reads and has no alarm; warns of failed links between members
    Health,
    /// Shows version, size, leader and Raft state of each endpoint
    Status {
        /// Also show the disk space of the tree file and of all files, and the free space for data and log
        #[arg(long)]
        disk: bool,
    },
    /// Shows a hash of each endpoint's history, which is the same on all members
    Hashkv {
        /// Hash the history up to this revision; 0 means the newest
        #[arg(long, value_name = "REVISION", value_parser = parse_integer::<i64>)]
        #[arg(default_value_t = 0, hide_default_value = true)]
        rev: i64,
    },
}

/// Returns the endpoints of all members if `of_cluster` is set, otherwise those of `--endpoints`; and
/// the members that are left out because they have no client URLs yet.
fn endpoints(
    context: &Context<'_>,
    of_cluster: bool,
) -> Result<(Vec<String>, Vec<Member>), CommandError> {
    if !of_cluster {
        return Ok((context.endpoints.clone(), Vec::new()));
    }
    let mut members = context
        .first_remote(|remote| members(remote, true))?
        .members;
    let urls = members
        .iter()
        .flat_map(|member| member.client_urls.clone())
        .collect();
    members.retain(|member| member.client_urls.is_empty());
    for member in &members {
        let label = member.label();
        eprintln!("Warning: member {label} is left out, because it has no client URLs yet");
    }
    Ok((urls, members))
}

/// Fails if members were left out, because equal hashes of the others say nothing about their data.
fn check_all_hashed(left_out: &[Member]) -> Result<(), CommandError> {
    if left_out.is_empty() {
        return Ok(());
    }
    let labels: Vec<String> = left_out.iter().map(Member::label).collect();
    let message = format!(
        "not all members were checked, because these have no client URLs yet: {}\n\
         start them, or wait until they have joined, and run the command again",
        labels.join(", ")
    );
    Err(exit(exit_code::ERROR, message))
}

pub fn endpoint(context: &mut Context<'_>, arguments: &EndpointArgs) -> Result<(), CommandError> {
    let (endpoints, left_out) = endpoints(context, arguments.cluster)?;
    match &arguments.command {
        EndpointCommand::Health => health(context, endpoints),
        EndpointCommand::Status { disk } => {
            let ask = if *disk { status_with_disk } else { status };
            let (found, result) = ask_each(context, &endpoints, "status", ask);
            context.output.print(&found)?;
            result
        }
        EndpointCommand::Hashkv { rev } => {
            let timeout = context.flags.long_command_timeout();
            let hash = |remote: &Remote| {
                // If the server does not respond, this fails soon. The next call may take an hour.
                status(remote)?;
                let with_long_timeout = Remote {
                    timeout,
                    ..remote.clone()
                };
                hash_kv(&with_long_timeout, *rev)
            };
            let (found, result) = ask_each(context, &endpoints, "hash", hash);
            context.output.print(&found)?;
            check_all_hashed(&left_out).and(result)
        }
    }
}

/// Calls each endpoint. Prints each failure at once, and returns an error if there was one.
fn ask_each<T>(
    context: &Context<'_>,
    endpoints: &[String],
    what: &str,
    ask: impl Fn(&Remote) -> Result<T, CommandError>,
) -> (Vec<T>, Result<(), CommandError>) {
    let mut found = Vec::new();
    let mut result = Ok(());
    for endpoint in endpoints {
        match context.remote(endpoint).and_then(|remote| ask(&remote)) {
            Ok(response) => found.push(response),
            Err(error) => {
                result = Err(reported(&error));
                let reason = context.explain(error).in_brackets();
                eprintln!("Failed to get the {what} of endpoint {endpoint} {reason}");
            }
        }
    }
    (found, result)
}

/// Returns the error of a command that has printed this failure of one endpoint.
fn reported(failure: &CommandError) -> CommandError {
    if failure.is_failed_login() {
        exit(failure.exit_code(), "")
    } else {
        exit(exit_code::ERROR, "")
    }
}

/// Asks a server for its status.
pub fn status(remote: &Remote) -> Result<EndpointStatus, CommandError> {
    let status = remote.call("/maintenance/status", &no_fields())?;
    let downgrade = &status["downgradeInfo"];
    Ok(EndpointStatus {
        endpoint: remote.endpoint.clone(),
        header: header(&status),
        version: text(&status["version"]),
        storage_version: text(&status["storageVersion"]),
        db_size: number(&status["dbSize"]),
        db_size_in_use: number(&status["dbSizeInUse"]),
        db_size_quota: number(&status["dbSizeQuota"]),
        leader: number(&status["leader"]),
        raft_index: number(&status["raftIndex"]),
        raft_term: number(&status["raftTerm"]),
        raft_applied_index: number(&status["raftAppliedIndex"]),
        errors: texts(&status["errors"]),
        is_learner: status["isLearner"] == true,
        downgrade_target: text(&downgrade["targetVersion"]),
        downgrade_enabled: downgrade["enabled"] == true,
        disk: None,
    })
}

/// Like [`status`], with the disk space. That comes from the metrics, because etcd's message has no
/// fields for it.
fn status_with_disk(remote: &Remote) -> Result<EndpointStatus, CommandError> {
    let mut status = status(remote)?;
    let metrics = remote.page(Page::Metrics)?;
    let usage = |files| {
        metric(
            &metrics,
            &format!("quoin_disk_usage_bytes{{files=\"{files}\"}} "),
        )
    };
    let free = |volume| {
        metric(
            &metrics,
            &format!("quoin_volume_free_bytes{{volume=\"{volume}\"}} "),
        )
    };
    let add = |sum: u64, files| sum.checked_add(usage(files)?);
    let disk = EndpointDisk {
        tree_bytes: usage("tree"),
        usage_bytes: ["tree", "log", "other"].into_iter().try_fold(0, add),
        free_bytes: free("data"),
        log_free_bytes: free("log").or(free("data")),
    };
    if disk.usage_bytes.is_none() {
        let endpoint = &remote.endpoint;
        eprintln!("Warning: {endpoint} reports no disk space; that needs quoin 0.10.0 or later");
    }
    status.disk = Some(disk);
    Ok(status)
}

fn hash_kv(remote: &Remote, revision: i64) -> Result<EndpointHash, CommandError> {
    let request = json!({"revision": revision.to_string()});
    let hash = remote.call("/maintenance/hashkv", &request)?;
    Ok(EndpointHash {
        endpoint: remote.endpoint.clone(),
        header: header(&hash),
        hash: number(&hash["hash"]),
        compact_revision: number(&hash["compact_revision"]),
        hash_revision: number(&hash["hash_revision"]),
    })
}

/// Reads a key and the alarms. Returns how long the read has taken, and the names of the alarms. The
/// user needs no permission for the key, because the alarms need a leader, too.
fn check_quoin(client: &BlockingClient) -> (Duration, Result<Vec<String>, ClientError>) {
    let began = Instant::now();
    let read = match client.get("health") {
        Err(error)
            if matches!(
                error.auth_error(),
                Some(AuthError::PermissionDenied | AuthError::SetupRequired)
            ) =>
        {
            Ok(())
        }
        read => read.map(drop),
    };
    let name = |alarm: Alarm| alarm_kind(alarm.kind).1.to_owned();
    let names = |alarms: ClientResponse<Vec<Alarm>>| alarms.body.into_iter().map(name).collect();
    (
        began.elapsed(),
        read.and_then(|_| client.alarms()).map(names),
    )
}

/// Like [`check_quoin`], through etcd's API.
fn check_etcd(remote: &Remote) -> (Duration, Result<Vec<String>, CommandError>) {
    let began = Instant::now();
    let read = match remote.call("/kv/range", &json!({"key": STANDARD.encode("health")})) {
        Err(error)
            if matches!(
                error.auth_error(),
                Some(AuthError::PermissionDenied | AuthError::SetupRequired)
            ) =>
        {
            Ok(())
        }
        read => read.map(drop),
    };
    let names = |response: Value| {
        let alarms = response["alarms"].as_array().into_iter().flatten();
        alarms.map(|alarm| text(&alarm["alarm"])).collect()
    };
    let ask = |_| remote.call("/maintenance/alarm", &no_fields());
    (began.elapsed(), read.and_then(ask).map(names))
}

fn endpoint_health(
    context: &Context<'_>,
    endpoint: String,
) -> Result<EndpointHealth, CommandError> {
    let client = context.client_of(&endpoint, &context.flags.tls, context.login.as_deref())?;
    let (mut took, alarms) = check_quoin(&client);
    let remote = context.remote(&endpoint)?;
    let alarms = alarms.or_else(|error| match examine(&remote) {
        _ if error.auth_error().is_some() => Err(context
            .explain(error.into())
            .to_string()
            .replace('\n', "; ")),
        Some(Finding::Etcd(_) | Finding::OnlyHttp) => {
            let (etcd_took, alarms) = check_etcd(&remote);
            took = etcd_took;
            alarms.map_err(|error| error.to_string().lines().take(1).collect())
        }
        None | Some(Finding::Quoin) => Err(error.to_string()),
        Some(finding) => Err(format!("{error}; it {finding}")),
    });
    let error = match alarms {
        Err(error) => error,
        Ok(names) if names.is_empty() => String::new(),
        Ok(names) => format!("Active Alarm(s): {} ", names.join(" ")),
    };
    let took = go_duration::format(took);
    Ok(EndpointHealth {
        endpoint,
        took,
        error,
    })
}

/// Returns the faults between members that an endpoint knows. A failure changes nothing about its health.
fn link_warnings(context: &Context<'_>, endpoint: &str) -> Option<BTreeSet<String>> {
    let mut remote = context.remote(endpoint).ok()?;
    remote.dial_timeout = remote.dial_timeout.min(WARNINGS_TIMEOUT);
    remote.timeout = remote.timeout.min(WARNINGS_TIMEOUT);
    Some(link_faults::warnings(&remote.page(Page::Metrics).ok()?))
}

fn health(context: &mut Context<'_>, endpoints: Vec<String>) -> Result<(), CommandError> {
    let health: Vec<EndpointHealth> = endpoints
        .into_iter()
        .map(|endpoint| endpoint_health(context, endpoint))
        .collect::<Result<_, CommandError>>()?;
    context.output.print(&health)?;
    let warnings = health
        .iter()
        .filter_map(|health| link_warnings(context, &health.endpoint));
    for warning in BTreeSet::from_iter(warnings.flatten()) {
        eprintln!("Warning: {warning}");
    }
    if health.iter().all(|health| health.error.is_empty()) {
        Ok(())
    } else {
        Err(exit(exit_code::ERROR, "unhealthy cluster"))
    }
}

#[derive(Debug, Args)]
pub struct MoveLeaderArgs {
    /// The new leader: its id in hexadecimal, or its name
    #[arg(value_name = "ID_OR_NAME")]
    member: String,
}

pub fn move_leader(
    context: &mut Context<'_>,
    arguments: &MoveLeaderArgs,
) -> Result<(), CommandError> {
    let to = member_id(context, &arguments.member)?;
    let endpoints = &context.endpoints;
    for endpoint in endpoints {
        let remote = context.remote(endpoint)?;
        let status = status(&remote)?;
        if status.leader == status.header.member_id {
            let request = json!({"targetID": to.to_string()});
            let moved = remote.call("/maintenance/transfer-leadership", &request);
            moved.map_err(|error| {
                error.with_step("'quoinctl member list' shows the members that can lead")
            })?;
            let from = status.leader;
            return context.output.print(&LeaderMoved { from, to });
        }
    }
    let endpoints = endpoints.join(" ");
    let message =
        format!("no leader endpoint given at [{endpoints}]\nname all members with --endpoints");
    Err(bad_arguments(message))
}

#[derive(Debug, Subcommand)]
pub enum AlarmCommand {
    /// Lists all alarms
    List,
    /// Disarms all alarms
    Disarm,
}

pub fn alarm(context: &mut Context<'_>, command: &AlarmCommand) -> Result<(), CommandError> {
    let client = context.client();
    let mut alarms = client.alarms()?;
    if matches!(command, AlarmCommand::Disarm) {
        for alarm in &alarms.body {
            alarms.header = client.disarm(*alarm)?.header;
        }
    }
    context.output.print(&alarms)
}

#[derive(Debug, Args)]
pub struct DefragArgs {
    /// Use all endpoints of the cluster's members
    #[arg(long)]
    cluster: bool,
}

/// Asks one member for a defragmentation, and waits for its end.
pub fn defragment(remote: &Remote, timeout: Duration) -> Result<(), CommandError> {
    // If the server does not respond, this fails soon. The next call may take an hour.
    status(remote)?;
    let with_long_timeout = Remote {
        timeout,
        ..remote.clone()
    };
    with_long_timeout.call("/maintenance/defragment", &no_fields())?;
    Ok(())
}

pub fn defrag(context: &mut Context<'_>, arguments: &DefragArgs) -> Result<(), CommandError> {
    let mut result = Ok(());
    for endpoint in endpoints(context, arguments.cluster)?.0 {
        let began = Instant::now();
        let remote = context.remote(&endpoint)?;
        let done = defragment(&remote, context.flags.long_command_timeout());
        let took = go_duration::format(began.elapsed());
        match done {
            Ok(()) => context.line(format_args!(
                "Finished defragmenting etcd member[{endpoint}]. took {took}"
            ))?,
            Err(error) => {
                result = Err(reported(&error));
                let reason = context.explain(error).in_brackets();
                eprintln!("Failed to defragment etcd member[{endpoint}]. took {took}. {reason}");
            }
        }
    }
    result
}
