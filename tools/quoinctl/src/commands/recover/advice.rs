//! Decides from the responses of the servers whether a cluster needs a recovery, and which.

use super::histories;
use super::survey::is_same_address;
use crate::commands::membership::{add_command, shell_word};
use crate::diagnosis::Presence;
use crate::link_faults;
use crate::output::{Member, Recovery, Silent, Step, Survivor, Verdict};
use std::collections::BTreeSet;

/// Returns the advice for these survivors. `failures` are the addresses that have not responded.
pub fn advise(survivors: Vec<Survivor>, failures: Vec<Silent>) -> Recovery {
    // Of equal logs, a voter's is better, and then the one that is applied further.
    let rank = |it: &&Survivor| {
        (
            it.serves,
            it.has_store,
            it.log_end,
            !it.member.is_learner,
            it.revision,
        )
    };
    let mut ranked: Vec<&Survivor> = survivors.iter().filter(|it| it.is_member()).collect();
    ranked.sort_by_key(|it| std::cmp::Reverse(rank(it)));
    let members = ranked
        .iter()
        .map(|it| &it.members[..])
        .find(|it| !it.is_empty());
    let members = members.unwrap_or_default();
    let silent = silent(&survivors, members, failures);
    let (verdict, summary) = judge(&ranked, members);
    let (verdict, mut summary) = qualify(verdict, summary, &ranked, &silent);
    if ranked.is_empty() && !survivors.is_empty() {
        let text = "No member is running, and the servers that respond are waiting. Each reports \
         what it is waiting for, and what you can do.";
        text.clone_into(&mut summary);
    }
    let choices = histories::choices(&ranked);
    if !choices.is_empty() {
        return Recovery {
            verdict: Verdict::DifferentClusters,
            summary: histories::SUMMARY.to_owned(),
            chosen: None,
            warnings: Vec::new(),
            steps: choices,
            silent,
            survivors,
        };
    }
    let chosen = ranked.first().filter(|_| verdict == Verdict::QuorumLost);
    Recovery {
        verdict,
        summary,
        chosen: chosen.map(|it| it.member.id),
        warnings: chosen.map_or_else(|| link_warnings(&ranked), |it| warnings(it, members)),
        steps: chosen.map(|it| steps(it, members)).unwrap_or_default(),
        silent,
        survivors,
    }
}

/// Returns the verdict and its explanation. The best survivor is the first.
fn judge(ranked: &[&Survivor], members: &[Member]) -> (Verdict, String) {
    // This comes first: a member that has started alone on an empty disk serves, too.
    if ranked.iter().any(|it| it.cluster != ranked[0].cluster) {
        let text = "The servers belong to different clusters, so their logs cannot be compared. Stop \
                    those that do not belong here, or leave them out of --endpoints, and run this \
                    command again.";
        return (Verdict::DifferentClusters, text.to_owned());
    }
    let has_twin = |it: &&&Survivor| ranked.iter().filter(|other| other.is(&it.member)).count() > 1;
    if let Some(twins) = listed(ranked.iter().filter(has_twin).map(|it| it.endpoint.clone())) {
        let text = format!(
            "These servers run as the same member, so their data directories are copies of each \
             other: {twins}. Stop all but the original, and add them as new members with empty \
             data directories."
        );
        return (Verdict::DifferentClusters, text);
    }
    let Some(best) = ranked.first().filter(|it| it.has_store) else {
        let text = "No member with data responds. Start the members that still have their data \
         directories, and name them with --endpoints. If there is none, restore a backup with \
         'quoinctl snapshot restore'.";
        return (Verdict::NoSurvivor, text.to_owned());
    };
    let label = best.member.label();
    if best.serves {
        let text = format!(
            "No recovery is needed: member {label} has a leader and serves linearizable reads."
        );
        return (Verdict::Serves, text);
    }
    let voters = members.iter().filter(|member| !member.is_learner);
    let has_survived = |voter: &&Member| {
        ranked
            .iter()
            .any(|it| it.can_vote() && it.member.id == voter.id)
    };
    let left = voters.clone().filter(has_survived).count();
    let all = voters.count();
    if left > all / 2 {
        let text = format!(
            "The survivors have a quorum ({left} of {all} voters), so do not force a new \
             cluster. They should elect a leader within seconds. If they do not, check that they \
             reach each other's peer URLs, and read their logs."
        );
        return (Verdict::QuorumResponds, text);
    }
    let count = match all {
        _ if best.has_moved() => "The stores were restored under other addresses".to_owned(),
        0 => "No survivor serves, or lists the members".to_owned(),
        _ => format!(
            "Quorum is lost: only {left} of {all} voters can be reached and have the data required to vote"
        ),
    };
    (
        Verdict::QuorumLost,
        format!("{count}. Member {label} has the newest log of those that were compared."),
    )
}

/// Withdraws a verdict that gives up data if a server runs that could not be asked. Otherwise adds
/// to a ranking what it does not cover.
fn qualify(
    verdict: Verdict,
    mut summary: String,
    ranked: &[&Survivor],
    silent: &[Silent],
) -> (Verdict, String) {
    // A paused member must not prevent a recovery, but anything that listens speaks against a restore.
    let objection = match verdict {
        Verdict::QuorumLost => Presence::Refusing,
        Verdict::NoSurvivor => Presence::OtherProgram,
        _ => return (verdict, summary),
    };
    let running = silent.iter().filter(|it| it.presence >= objection);
    if let Some(running) = listed(running.map(Silent::label)) {
        let text = format!(
            "No advice is possible, because these servers accept connections but could not be \
             queried: {running}. They may have the newest data, so change nothing yet. Fix the \
             cause shown for each, and run this command again."
        );
        return (Verdict::NotCompared, text);
    }
    if verdict == Verdict::NoSurvivor {
        return (verdict, summary);
    }
    let survivors = |has_flaw: fn(&Survivor) -> bool| {
        let flawed = ranked.iter().filter(|it| has_flaw(it));
        listed(flawed.map(|it| it.member.label()))
    };
    for (flaw, names) in [
        (
            "could not be queried, and may have a newer log",
            listed(silent.iter().map(Silent::label)),
        ),
        (
            "wait for a store, and were left out",
            survivors(|it| !it.has_store),
        ),
        (
            "show only their current term and their commit index, so the order may be wrong",
            survivors(|it| it.is_estimate).filter(|_| ranked.len() > 1),
        ),
    ] {
        summary.extend(names.map(|names| format!(" These {flaw}: {names}.")));
    }
    (verdict, summary)
}

/// Joins names for a sentence; `None` if there are none.
fn listed(names: impl Iterator<Item = String>) -> Option<String> {
    names.reduce(|list, name| format!("{list}, {name}"))
}

/// Returns each member that does not respond once, and then the other addresses that have failed.
fn silent(survivors: &[Survivor], members: &[Member], mut failures: Vec<Silent>) -> Vec<Silent> {
    let mut silent = Vec::new();
    for member in members {
        let is_own = |it: &Silent| {
            member
                .client_urls
                .iter()
                .any(|url| is_same_address(url, &it.endpoint))
        };
        let own = failures.iter().filter(|it| is_own(it));
        let failure = own.max_by_key(|it| it.presence).cloned();
        failures.retain(|it| !is_own(it));
        // A server that waits at a member's address has a line of its own.
        let responds = |it: &Survivor| {
            let mut urls = member.client_urls.iter();
            it.is(member) || !it.is_member() && urls.any(|url| is_same_address(url, &it.endpoint))
        };
        if !survivors.iter().any(responds) {
            let failure = failure.unwrap_or_else(|| Silent {
                endpoint: member.client_urls.join(","),
                member: None,
                presence: Presence::Absent,
                error: format!(
                    "member {} has no client URL at which it responds",
                    member.label()
                ),
            });
            silent.push(Silent {
                member: Some(member.clone()),
                ..failure
            });
        }
    }
    silent.extend(failures);
    silent
}

/// Returns the faults between members. No server knows those of a member that is cut off from all others.
fn link_warnings(survivors: &[&Survivor]) -> Vec<String> {
    let mut warnings =
        BTreeSet::from_iter(survivors.iter().flat_map(|it| it.link_warnings.clone()));
    let voters = survivors
        .iter()
        .filter(|it| it.can_vote() && !it.member.is_learner);
    let lacks = |from: &Survivor, to: &Survivor| from.unreachable.contains(&to.member.id);
    for a in voters.clone() {
        for b in voters.clone().filter(|b| lacks(a, b) && lacks(b, a)) {
            warnings.insert(link_faults::failed_link([&a.member.name, &b.member.name]));
        }
    }
    Vec::from_iter(warnings)
}

fn warnings(chosen: &Survivor, members: &[Member]) -> Vec<String> {
    let (term, index) = chosen.log_end;
    let lost_writes = format!(
        "writes after entry {index} of term {term} are lost, even if they were acknowledged. \
         Writes up to that entry take effect, even if they were never acknowledged."
    );
    if chosen.has_moved() {
        return vec![lost_writes];
    }
    let mut warnings = vec![
        "if enough of the other members can start again with their data, start them instead: then \
         nothing is lost."
            .to_owned(),
        lost_writes,
        "if the members that do not respond are still running elsewhere, this causes split brain."
            .to_owned(),
    ];
    if members.is_empty() {
        warnings
            .push("the list of members is unknown, so there may be other survivors.".to_owned());
    }
    warnings
}

fn steps(chosen: &Survivor, members: &[Member]) -> Vec<Step> {
    let label = chosen.member.label();
    let endpoint = &chosen.endpoint;
    let mut others: Vec<Member> = members.to_vec();
    others.retain(|other| other.id != chosen.member.id);
    others.sort_by_key(|other| (other.is_learner, other.name.clone()));
    for other in others.iter_mut().filter(|other| other.name.is_empty()) {
        other.name = format!("member-{:x}", other.id);
    }
    let step = |text: String, commands| Step { text, commands };
    let save = format!(
        "quoinctl --endpoints {} snapshot save --allow-stale survivor.db",
        shell_word(endpoint)
    );
    if chosen.has_moved() {
        return steps_after_move(chosen);
    }
    if chosen.manages_itself {
        return steps_with_vacancies(chosen, &others, save);
    }
    vec![
        step(
            format!(
                "Stop all members but {label}, and keep them stopped, including those that do not respond."
            ),
            Vec::new(),
        ),
        step(format!("Save a backup of {label}:"), vec![save]),
        step(
            format!("Restart {label} once with --force-new-cluster. It then serves alone."),
            Vec::new(),
        ),
        step(
            "Remove --force-new-cluster from its settings.".to_owned(),
            Vec::new(),
        ),
        step(
            "Add the other members one at a time. Start each with an empty data directory and the \
             settings that its command prints, before you add the next:"
                .to_owned(),
            others
                .iter()
                .map(|other| add_command(endpoint, other))
                .collect(),
        ),
    ]
}

/// Returns the steps for members that manage themselves. `save` is the command that saves a backup.
fn steps_with_vacancies(chosen: &Survivor, others: &[Member], save: String) -> Vec<Step> {
    let label = chosen.member.label();
    let endpoint = shell_word(&chosen.endpoint);
    let voters = others.iter().filter(|other| !other.is_learner);
    let entries = voters.flat_map(|it| it.peer_urls.iter().map(|url| format!("{}={url}", it.name)));
    let list = shell_word(&Vec::from_iter(entries).join(","));
    let want = format!("quoinctl --endpoints {endpoint} member want --keep-others {list}");
    let learners = others.iter().filter(|other| other.is_learner);
    let adds = learners.map(|learner| add_command(&chosen.endpoint, learner));
    let step = |text: String, commands| Step { text, commands };
    vec![
        step(
            format!(
                "Stop the members with data other than {label}, and keep unresponsive members stopped."
            ),
            Vec::new(),
        ),
        step(format!("Save a backup of {label}:"), vec![save]),
        force_step(chosen),
        step(
            "List the other members again, and start them. They set their data aside, and join:"
                .to_owned(),
            [want].into_iter().chain(adds).collect(),
        ),
    ]
}

/// Returns the steps for stores that were restored under other addresses. The stored URLs must not be wanted.
fn steps_after_move(chosen: &Survivor) -> Vec<Step> {
    let endpoint = shell_word(&chosen.endpoint);
    let want = Step {
        text: "Set the members, replacing LIST with the servers' new list. The others set their \
         data aside, and join:"
            .to_owned(),
        commands: vec![format!(
            "quoinctl --endpoints {endpoint} member want --keep-others LIST"
        )],
    };
    vec![force_step(chosen), want]
}

/// Returns the step that forces a new cluster on a member that manages itself.
fn force_step(chosen: &Survivor) -> Step {
    let name = &chosen.member.name;
    let survivor = chosen
        .chosen_history()
        .map_or(name.clone(), |history| format!("{name}@{history}"));
    Step {
        text: format!(
            "Restart {} once with --force-new-cluster-on {}, and then remove that flag.",
            chosen.member.label(),
            shell_word(&survivor)
        ),
        commands: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        Member {
            id,
            name: format!("m {id}"),
            peer_urls: vec![format!("http://m{id}:2380")],
            client_urls: vec![format!("http://m{id}:2379")],
            is_learner: id == 6,
        }
    }

    /// Returns a survivor of five voters and a learner.
    fn survivor(id: u64, log_end: (u64, u64)) -> Survivor {
        Survivor {
            endpoint: format!("m{id}:2379"),
            cluster: 1,
            member: member(id),
            log_end,
            has_store: true,
            members: (1..=6).map(member).collect(),
            ..Survivor::default()
        }
    }

    #[test]
    fn the_term_counts_before_the_index() {
        let advice = advise(vec![survivor(1, (2, 90)), survivor(2, (3, 80))], Vec::new());
        assert_eq!(
            (advice.verdict, advice.chosen),
            (Verdict::QuorumLost, Some(2))
        );
        assert_eq!(advice.silent.len(), 4);
        assert_eq!(
            advice.steps[1].commands,
            ["quoinctl --endpoints m2:2379 snapshot save --allow-stale survivor.db"]
        );
        let additions = &advice.steps[4].commands;
        assert_eq!(additions.len(), 5);
        assert_eq!(
            additions[4],
            "quoinctl --endpoints m2:2379 member add 'm 6' --peer-urls http://m6:2380 --learner"
        );
    }

    #[test]
    fn a_server_that_runs_is_never_taken_for_lost() {
        use {Presence as P, Verdict as V};
        for (presence, with_survivor, alone) in [
            (P::Absent, V::QuorumLost, V::NoSurvivor),
            (P::OtherProgram, V::QuorumLost, V::NotCompared),
            (P::Busy, V::QuorumLost, V::NotCompared),
            (P::Refusing, V::NotCompared, V::NotCompared),
        ] {
            let failure = |presence| Silent {
                endpoint: "m2:2379".to_owned(),
                member: None,
                presence,
                error: String::new(),
            };
            let failures = vec![failure(presence), failure(P::Absent)];
            let advice = advise(vec![survivor(1, (2, 6))], failures.clone());
            assert_eq!(advice.verdict, with_survivor);
            assert_eq!(advice.steps.is_empty(), with_survivor == V::NotCompared);
            assert!(advice.summary.contains("'m 2' (2)"), "{}", advice.summary);
            assert_eq!(advise(Vec::new(), failures).verdict, alone);
        }
    }

    #[test]
    fn a_ranking_names_the_logs_whose_end_is_unknown() {
        let old = Survivor {
            is_estimate: true,
            ..survivor(2, (9, 5))
        };
        let summary = advise(vec![survivor(1, (2, 6)), old], Vec::new()).summary;
        assert!(summary.ends_with("may be wrong: 'm 2' (2)."), "{summary}");
    }

    #[test]
    fn only_voters_with_a_store_make_a_majority() {
        let empty = Survivor {
            has_store: false,
            ..survivor(3, (9, 1))
        };
        for (third, verdict, chosen) in [
            (survivor(3, (2, 5)), Verdict::QuorumResponds, None),
            (survivor(6, (2, 7)), Verdict::QuorumLost, Some(2)),
            (survivor(6, (2, 8)), Verdict::QuorumLost, Some(6)),
            (empty.clone(), Verdict::QuorumLost, Some(2)),
        ] {
            let advice = advise(
                vec![third, survivor(1, (2, 6)), survivor(2, (2, 7))],
                Vec::new(),
            );
            assert_eq!((advice.verdict, advice.chosen), (verdict, chosen));
        }
        assert_eq!(advise(vec![empty], Vec::new()).verdict, Verdict::NoSurvivor);
    }
}
