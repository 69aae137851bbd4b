//! Describes the faults of the network between members that a server reports in its metrics.

use crate::remote::label;
use std::collections::BTreeSet;

const MORE: &str = "(quoin explain 'A link between members fails')";

/// Returns the samples of a gauge that are 1.
fn faults<'m>(metrics: &'m str, name: &'static str) -> impl Iterator<Item = &'m str> {
    let lines = metrics.lines();
    lines.filter_map(move |line| {
        line.strip_prefix(name)?
            .strip_prefix('{')?
            .strip_suffix("} 1")
    })
}

/// Returns a warning with its remedy for each fault.
pub fn warnings(metrics: &str) -> BTreeSet<String> {
    let links = faults(metrics, "quoin_member_link_failed")
        .map(|labels| failed_link(["member", "peer"].map(|name| label(labels, "", name))));
    let urls = faults(metrics, "quoin_member_url_mismatch").map(|labels| {
        let [member, advertised, listed] = ["member", "advertised", "listed"].map(|name| label(labels, "", name));
        format!(
            "member '{member}' advertises the peer URL {advertised}, but the others dial {listed}. If it has \
             moved, run 'quoinctl member update {member} --peer-urls {advertised}'; otherwise correct its \
             --initial-advertise-peer-urls {MORE}"
        )
    });
    links.chain(urls).collect()
}

/// Returns the warning for the voters with these names.
pub fn failed_link(mut names: [&str; 2]) -> String {
    names.sort_unstable();
    let [a, b] = names;
    format!(
        "the voters '{a}' and '{b}' are running, but cannot reach each other, so the loss of another member may \
         stop the cluster. Run 'quoinctl member update NAME --peer-urls URL' for each that has moved, or check \
         the network between their peer URLs {MORE}"
    )
}

/// Returns the ids of the members to which the server has had no connection for a while.
pub fn unreachable(metrics: &str) -> Vec<u64> {
    let ids = faults(metrics, "quoin_member_unreachable").map(|labels| label(labels, "", "id"));
    ids.filter_map(|id| u64::from_str_radix(id, 16).ok())
        .collect()
}
