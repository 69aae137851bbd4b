//! Lets the operator choose among servers that have unrelated data.

use crate::commands::membership::shell_word;
use crate::context::Context;
use crate::error::{CommandError, exit, exit_code};
use crate::output::{Kept, Step, Survivor};
use crate::remote::{self, Page, Remote};
use quoin_etcd::ids::HistoryId;
use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

/// How long a server whose history has ended may take to restart, and to show the result.
const RESTARTING: Duration = Duration::from_secs(30);
/// The time between two rounds of requests meanwhile.
const PAUSE: Duration = Duration::from_millis(250);

/// What the choices mean.
pub const SUMMARY: &str = "The servers have unrelated histories, and you must choose which one \
 to keep. Run one of the following commands. The servers of the other histories then set their \
 data aside, delete none of it, and join when the kept cluster lists them as desired members. \
 Restart their clients if these watch or cache keys.";

/// Returns a choice for each history of these survivors; none unless they have several.
pub fn choices(survivors: &[&Survivor]) -> Vec<Step> {
    let mut histories = BTreeMap::<HistoryId, Vec<&Survivor>>::new();
    for survivor in survivors.iter().filter(|it| it.has_store) {
        // A member may not have learnt yet which id its cluster has chosen.
        let mut peers = survivors.iter().filter(|it| it.cluster == survivor.cluster);
        let chosen = survivor
            .chosen_history()
            .or_else(|| peers.find_map(|it| it.chosen_history()));
        if let Some(history) = chosen.or(survivor.history) {
            histories.entry(history).or_default().push(survivor);
        }
    }
    if histories.len() < 2 {
        return Vec::new();
    }
    let endpoints = histories.values().flatten().map(|it| it.endpoint.as_str());
    let endpoints = shell_word(&Vec::from_iter(endpoints).join(","));
    let choice = |(history, servers): (&HistoryId, &Vec<&Survivor>)| {
        let names = Vec::from_iter(servers.iter().map(|it| it.member.label())).join(", ");
        let contents = describe_contents(servers);
        Step {
            text: format!("To keep history {history} ({contents}), which is on {names}:"),
            commands: vec![format!(
                "quoinctl --endpoints {endpoints} recover --keep {history}"
            )],
        }
    };
    histories.iter().map(choice).collect()
}

/// Describes the data that the servers of one history have.
///
/// Without a leader, a server applies only the entries that it knew to be committed when it last wrote its
/// log. The last acknowledged writes come after those, so a history that shows no keys may still have some.
fn describe_contents(servers: &[&Survivor]) -> String {
    let newest = servers.iter().max_by_key(|it| it.applied_index);
    let newest = newest.expect("a history has a server");
    let applied = format!("revision: {}, keys: {}", newest.revision, newest.keys);
    let log_ends = servers.iter().map(|it| it.log_end);
    let (_, last_index) = log_ends.max().unwrap_or_default();
    match last_index.saturating_sub(newest.applied_index) {
        0 => applied,
        count => format!("{applied}, unapplied log entries that may hold more writes: {count}"),
    }
}

/// Tells each server to keep a history, and returns the endpoints that confirm it. A server confirms when all
/// others that it reaches have ended, and passes that on. A history with authentication ends only through its
/// own servers, so the first round may end several without a confirmation.
///
/// A server restarts when its history ends, which may cut off its response. Once it has set its store aside,
/// nobody finds a history to end. So it also counts if all servers of other histories have joined the kept one.
fn confirmations(servers: &[Remote], kept: HistoryId) -> Result<Vec<&str>, CommandError> {
    let history_of = |server: &Remote| remote::history(&server.page(Page::Metrics).ok()?);
    let is_rival = |server: &&Remote| history_of(server).is_some_and(|history| history != kept);
    let rivals = Vec::from_iter(servers.iter().filter(is_rival));
    let rival_endpoints = Vec::from_iter(rivals.iter().map(|it| it.endpoint.as_str()));
    let mut cut_off_at = None;
    let mut is_first_round = true;
    loop {
        let mut confirmed = Vec::new();
        let mut why = "no server confirms the choice".to_owned();
        for server in servers {
            let endpoint = server.endpoint.as_str();
            let Err(error) = server.keep_history(kept) else {
                confirmed.push(endpoint);
                continue;
            };
            if error.is_unreachable() && rival_endpoints.contains(&endpoint) {
                cut_off_at.get_or_insert_with(Instant::now);
            }
            why += &format!("\n{endpoint}: {error}");
        }
        if !confirmed.is_empty() {
            return Ok(confirmed);
        }
        match cut_off_at {
            Some(_) if rivals.iter().all(|it| history_of(it) == Some(kept)) => {
                return Ok(rival_endpoints);
            }
            Some(at) if at.elapsed() < RESTARTING => thread::sleep(PAUSE),
            Some(_) => {
                why += "\na response was lost; 'quoinctl recover' shows whether the choice has taken effect";
                return Err(exit(exit_code::ERROR, why));
            }
            None if is_first_round => is_first_round = false,
            None => return Err(exit(exit_code::ERROR, why)),
        }
    }
}

/// Runs `recover --keep`.
pub fn keep(context: &mut Context<'_>, history: HistoryId) -> Result<(), CommandError> {
    let servers = context.endpoints.iter().map(|at| context.remote(at));
    let servers: Vec<Remote> = servers.collect::<Result<_, _>>()?;
    let recorded_by = confirmations(&servers, history)?;
    let text = format!(
        "History {history} is kept, and the others have ended. This is recorded by {}.",
        recorded_by.join(", ")
    );
    context.output.print_now(&Kept { history, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_whose_writes_are_only_in_a_log_does_not_look_empty() {
        let server = |applied_index, last_index| Survivor {
            applied_index,
            log_end: (2, last_index),
            revision: 1,
            ..Survivor::default()
        };
        assert_eq!(
            describe_contents(&[&server(6, 6), &server(5, 7)]),
            "revision: 1, keys: 0, unapplied log entries that may hold more writes: 1"
        );
        assert_eq!(
            describe_contents(&[&server(7, 7), &server(5, 7)]),
            "revision: 1, keys: 0"
        );
    }
}
