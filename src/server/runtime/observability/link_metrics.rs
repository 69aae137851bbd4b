//! The metrics of lasting faults in the network between the members.

use super::reports::Reports;
use super::text_format::{family, label_value};
use quoin_etcd::Member;
use quoin_transport::sync::lock;
use std::fmt::Write as _;

/// Appends the metrics of this module.
pub fn put_links(text: &mut String, reports: &Reports) {
    let diagnosis = lock(&reports.diagnosis).clone();
    put_faults(
        text,
        "quoin_member_link_failed",
        "1 for each pair of running voters that cannot reach each other.",
        ["member", "peer"],
        diagnosis
            .failed_links
            .iter()
            .map(|pair| pair.each_ref().map(name_or_id)),
    );
    put_faults(
        text,
        "quoin_member_url_mismatch",
        "1 for each member that advertises other peer URLs than the member list has.",
        ["member", "advertised", "listed"],
        diagnosis.url_mismatches.iter().map(|(member, advertised)| {
            [
                name_or_id(member),
                advertised.join(","),
                member.peer_urls.join(","),
            ]
        }),
    );
    let unreachable = lock(&reports.connectivity).unreachable.clone();
    put_faults(
        text,
        "quoin_member_unreachable",
        "1 for each member, running or not, to which this one has had no connection for ten election timeouts.",
        ["id"],
        unreachable.iter().map(|id| [format!("{id:x}")]),
    );
}

/// Returns what `quoinctl` accepts for a member.
fn name_or_id(member: &Member) -> String {
    match member.name.as_str() {
        "" => format!("{:x}", member.id),
        name => name.to_owned(),
    }
}

/// Appends a gauge that is 1 for the label values of each fault. Without faults, it is 0 with empty labels.
fn put_faults<const N: usize>(
    text: &mut String,
    name: &str,
    what: &str,
    labels: [&str; N],
    faults: impl Iterator<Item = [String; N]>,
) {
    family(text, name, "gauge", what);
    let mut samples = Vec::from_iter(faults.map(|values| (values, 1)));
    if samples.is_empty() {
        samples.push((labels.map(|_| String::new()), 0));
    }
    for (values, sample) in samples {
        let pairs = labels.iter().zip(&values);
        let pairs = pairs.map(|(label, value)| format!("{label}=\"{}\"", label_value(value)));
        let _ = writeln!(
            text,
            "{name}{{{}}} {sample}",
            Vec::from_iter(pairs).join(",")
        );
    }
}
