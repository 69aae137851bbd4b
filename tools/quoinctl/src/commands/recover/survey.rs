//! Finds the servers that respond, and how far their logs reach.

use crate::commands::cluster::status;
use crate::commands::membership::members;
use crate::context::Context;
use crate::diagnosis::presence;
use crate::error::{CommandError, refusal};
use crate::link_faults;
use crate::output::{Member, Silent, Survivor};
use crate::remote::{Page, Remote, WAITING, history, label, metric};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin_protocol::api::AuthError;
use serde_json::json;
use std::thread;

/// Returns whether two endpoints differ at most in their scheme, which users often leave out.
pub fn is_same_address(one: &str, other: &str) -> bool {
    one.rsplit("://").next() == other.rsplit("://").next()
}

/// Asks the endpoints, and then the members that these know. Returns each server once, and the
/// addresses that have failed.
pub fn survey(context: &Context<'_>) -> Result<(Vec<Survivor>, Vec<Silent>), CommandError> {
    let mut survivors = Vec::<Survivor>::new();
    let mut failures = Vec::new();
    let mut asked = Vec::new();
    let mut next = context.endpoints.clone();
    while !next.is_empty() {
        let remotes = next.iter().map(|endpoint| context.remote(endpoint));
        let remotes: Vec<Remote> = remotes.collect::<Result<_, _>>()?;
        for result in ask_all(&remotes) {
            // Servers on copies of one data directory differ only in their settings.
            let identity = |it: &Survivor| {
                let Member {
                    id,
                    name,
                    client_urls,
                    ..
                } = it.member.clone();
                (it.cluster, id, name, client_urls)
            };
            match result? {
                ProbeResult::Responded(new)
                    if survivors.iter().any(|it| identity(it) == identity(&new)) => {}
                ProbeResult::Responded(new) => survivors.push(new),
                ProbeResult::Failed(silent) => failures.push(silent),
            }
        }
        asked.append(&mut next);
        // The addresses in a store that has moved lead to the original cluster.
        let in_place = survivors.iter().filter(|it| !it.has_moved());
        let known = in_place.flat_map(|survivor| &survivor.members);
        let missing = known.filter(|member| !survivors.iter().any(|it| it.is(member)));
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

/// What one address has yielded.
enum ProbeResult {
    Responded(Survivor),
    Failed(Silent),
}

/// Asks all servers at once, because each machine that is gone takes a whole time limit.
fn ask_all(remotes: &[Remote]) -> Vec<Result<ProbeResult, CommandError>> {
    thread::scope(|scope| {
        let threads: Vec<_> = remotes
            .iter()
            .map(|remote| scope.spawn(|| probe(remote)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("no panic"))
            .collect()
    })
}

fn probe(remote: &Remote) -> Result<ProbeResult, CommandError> {
    let endpoint = remote.endpoint.clone();
    match ask(remote) {
        Ok(survivor) => Ok(ProbeResult::Responded(survivor)),
        // This server runs, so advice that counts it as lost would be wrong.
        Err(error) if error.auth_error().is_some() => Err(error.with_step(&format!(
            "{endpoint} rejected the user, so nothing was compared"
        ))),
        Err(error) => {
            let (presence, error) = presence(remote, &error);
            Ok(ProbeResult::Failed(Silent {
                endpoint,
                member: None,
                presence,
                error,
            }))
        }
    }
}

fn ask(remote: &Remote) -> Result<Survivor, CommandError> {
    let status = status(remote)?;
    // A server that answers only this much is still a survivor.
    let members = members(remote, false).unwrap_or_default().members;
    let serves = status.leader != 0 && serves(remote);
    let metrics = match remote.page(Page::Metrics) {
        // No log is compared with that of a member that serves.
        Err(_) if serves => String::new(),
        page => page?,
    };
    let reported = metric(&metrics, "quoin_log_last_term ");
    let reported = reported.zip(metric(&metrics, "quoin_log_last_index "));
    // The metrics are zero until the server's first tick.
    if reported == Some((0, 0)) && status.raft_applied_index > 0 && !serves {
        let endpoint = &remote.endpoint;
        return Err(refusal(format_args!("{endpoint} is starting")));
    }
    let log_end = reported.unwrap_or((status.raft_term, status.raft_index));
    // The status of a learner does not show this.
    let needs_snapshot = metric(&metrics, "quoin_needs_snapshot ") == Some(1)
        || status
            .errors
            .iter()
            .any(|it| it.contains("needs a snapshot"));
    let id = status.header.member_id;
    let is_member = status.header.cluster_id != 0;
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
        is_estimate: reported.is_none(),
        applied_index: status.raft_applied_index,
        revision: status.header.revision,
        // Until its store arrives, a member runs on an empty log that has only its first entry.
        has_store: is_member && (!needs_snapshot || log_end.1 > 1),
        serves,
        members,
        manages_itself: metric(&metrics, "quoin_member_manages_itself ") == Some(1),
        waits_for: label(&metrics, WAITING, "detail").to_owned(),
        wait_reason: label(&metrics, WAITING, "reason").to_owned(),
        history: history(&metrics),
        keys: metric(&metrics, "etcd_debugging_mvcc_keys_total ").unwrap_or(0),
        is_misplaced: metric(&metrics, "quoin_member_misplaced ") == Some(1),
        unreachable: link_faults::unreachable(&metrics),
        link_warnings: link_faults::warnings(&metrics),
    })
}

/// Whether a server answers linearizable reads.
fn serves(remote: &Remote) -> bool {
    match remote.call("/kv/range", &json!({"key": STANDARD.encode("health")})) {
        Ok(_) => true,
        // A member that is cut off refuses in the same way.
        Err(error) => {
            matches!(
                error.auth_error(),
                Some(AuthError::PermissionDenied | AuthError::SetupRequired)
            ) && members(remote, true).is_ok()
        }
    }
}
