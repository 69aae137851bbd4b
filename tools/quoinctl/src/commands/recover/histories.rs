//! Lets the operator choose among servers that have unrelated data.

use crate::commands::membership::shell_word;
use crate::context::Context;
use crate::error::{CommandError, exit, exit_code};
use crate::output::{Kept, Step, Survivor};
use quoin_etcd::ids::HistoryId;
use std::collections::BTreeMap;

/// What the choices mean.
pub const SUMMARY: &str = "The servers have unrelated histories, and only you know which one counts. Run one \
                           of the following commands. The servers of the other histories then set their data \
                           aside, delete none of it, and join when the kept cluster wants them.";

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
        let newest = servers.iter().max_by_key(|it| it.revision);
        let newest = newest.expect("a history has a server");
        let names = Vec::from_iter(servers.iter().map(|it| it.member.label())).join(", ");
        Step {
            text: format!(
                "To keep history {history} (revision: {}, keys: {}), which is on {names}:",
                newest.revision, newest.keys
            ),
            commands: vec![format!(
                "quoinctl --endpoints {endpoints} recover --keep {history}"
            )],
        }
    };
    histories.iter().map(choice).collect()
}

/// Tells each endpoint to keep a history. A server confirms when all others that it reaches have ended, and
/// passes that on. A history with authentication ends only through its own servers, so the first round may
/// end several without a confirmation.
pub fn keep(context: &mut Context<'_>, history: HistoryId) -> Result<(), CommandError> {
    let (mut recorded_by, mut refusals) = (Vec::new(), Vec::new());
    for _ in 0..2 {
        refusals.clear();
        for endpoint in &context.endpoints {
            match context.remote(endpoint)?.keep_history(history) {
                Ok(()) => recorded_by.push(endpoint.as_str()),
                Err(error) => refusals.push(format!("{endpoint}: {error}")),
            }
        }
        if !recorded_by.is_empty() {
            break;
        }
    }
    if recorded_by.is_empty() {
        let why = format!("no server confirms the choice\n{}", refusals.join("\n"));
        return Err(exit(exit_code::ERROR, why));
    }
    let text = format!(
        "History {history} is kept, and the others have ended. This is recorded by {}.",
        recorded_by.join(", ")
    );
    context.output.print_now(&Kept { history, text })
}
