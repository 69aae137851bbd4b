//! Finds the servers that answer, and how far their logs reach.

use crate::commands::cluster::status;
use crate::commands::membership::members;
use crate::context::Context;
use crate::error::CommandError;
use crate::output::{Member, Silent, Survivor};
use crate::remote::{Page, Remote};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin::api::AuthError;
use serde_json::json;
use std::thread;

/// Returns whether two endpoints differ at most in their scheme, which users often leave out.
pub fn is_same_address(one: &str, other: &str) -> bool {
    one.rsplit("://").next() == other.rsplit("://").next()
}

/// Asks the endpoints, and then the members that these know. Returns each server once, and the
/// addresses that have failed.
pub fn survey(context: &Context<'_>) -> Result<(Vec<Survivor>, Vec<Silent>), CommandError> {
    let (mut survivors, mut failures) = (Vec::<Survivor>::new(), Vec::new());
    let (mut asked, mut next) = (Vec::new(), context.endpoints.clone());
    while !next.is_empty() {
        let remotes = next.iter().map(|endpoint| context.remote(endpoint));
        let remotes: Vec<Remote> = remotes.collect::<Result<_, _>>()?;
        for (remote, answer) in remotes.iter().zip(ask_all(&remotes)) {
            let identity = |it: &Survivor| (it.cluster, it.member.id);
            match answer {
                Ok(new) if survivors.iter().any(|it| identity(it) == identity(&new)) => {}
                Ok(new) => survivors.push(new),
                // This server runs, so advice that counts it as lost would be wrong.
                Err(error) if error.auth_error().is_some() => {
                    let step = format!(
                        "{} has refused the user, so nothing was compared",
                        remote.endpoint
                    );
                    return Err(error.with_step(&step));
                }
                Err(error) => failures.push(Silent {
                    endpoint: remote.endpoint.clone(),
                    member: None,
                    // The advice on the second line is for commands that need this server.
                    error: error.to_string().lines().take(1).collect(),
                }),
            }
        }
        asked.append(&mut next);
        let known = survivors.iter().flat_map(|survivor| &survivor.members);
        let missing = known.filter(|member| survivors.iter().all(|it| it.member.id != member.id));
        // The scheme counts here: an endpoint without one may have failed because it needs TLS.
        next.extend(
            missing
                .flat_map(|member| &member.client_urls)
                .filter(|url| !asked.contains(*url))
                .cloned(),
        );
        next.sort();
        next.dedup();
    }
    Ok((survivors, failures))
}

/// Asks all servers at once, because each machine that is gone takes a whole time limit.
fn ask_all(remotes: &[Remote]) -> Vec<Result<Survivor, CommandError>> {
    thread::scope(|scope| {
        let threads: Vec<_> = remotes
            .iter()
            .map(|remote| scope.spawn(|| ask(remote)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("no panic"))
            .collect()
    })
}

fn ask(remote: &Remote) -> Result<Survivor, CommandError> {
    let status = status(remote)?;
    // A server that answers only this much is still a survivor.
    let members = members(remote, false).unwrap_or_default().members;
    let metrics = remote.page(Page::Metrics).unwrap_or_default();
    // Earlier releases tell only the current term and the commit index.
    let log_end = log_end(&metrics).unwrap_or((status.raft_term, status.raft_index));
    let needs_snapshot = status
        .errors
        .iter()
        .any(|it| it.contains("needs a snapshot"));
    let id = status.header.member_id;
    let own = members.iter().find(|member| member.id == id).cloned();
    Ok(Survivor {
        endpoint: remote.endpoint.clone(),
        cluster: status.header.cluster_id,
        member: own.unwrap_or(Member {
            id,
            is_learner: status.is_learner,
            ..Member::default()
        }),
        log_end,
        revision: status.header.revision,
        // Until its store arrives, a member runs on an empty log that has only its first entry.
        has_store: !needs_snapshot || log_end.1 > 1,
        serves: status.leader != 0 && serves(remote),
        members,
    })
}

/// Whether a server answers linearizable reads.
fn serves(remote: &Remote) -> bool {
    match remote.call("/kv/range", &json!({"key": STANDARD.encode("health")})) {
        Ok(_) => true,
        // A member that is cut off refuses in the same way.
        Err(error) => {
            error.auth_error() == Some(AuthError::PermissionDenied) && members(remote, true).is_ok()
        }
    }
}

/// Returns the term and the index of the last entry of a log, if the metrics have both.
fn log_end(metrics: &str) -> Option<(u64, u64)> {
    let value = |name: &str| {
        metrics
            .lines()
            .find_map(|line| line.strip_prefix(name)?.parse().ok())
    };
    value("quoin_log_last_term ").zip(value("quoin_log_last_index "))
}
