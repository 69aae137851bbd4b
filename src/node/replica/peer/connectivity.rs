//! Finds faults of the network that leave a cluster working, but unable to survive the loss of another member.

use quoin_etcd::Member;
use quoin_etcd::cluster::text;
use quoin_etcd::ids::MemberId;
use quoin_etcd::pb::{Fields, put_bytes, put_u64};
use std::collections::BTreeSet;

/// The receiver keeps this many items of each list.
const ITEMS_MAX: usize = 32;

/// What a member says about its connections. It leaves out what has changed recently, as during a restart.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Connectivity {
    /// The members to which it is connected.
    pub reachable: Vec<MemberId>,
    /// The members to which it is not.
    pub unreachable: Vec<MemberId>,
    /// The peer URLs that it advertises, if the member list has others.
    pub unlisted_urls: Vec<String>,
}

impl Connectivity {
    /// Returns whether the other members need this to make their diagnosis.
    pub fn has_fault(&self) -> bool {
        !self.unreachable.is_empty() || !self.unlisted_urls.is_empty()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        self.reachable.iter().for_each(|id| put_u64(out, 1, id.0));
        self.unreachable.iter().for_each(|id| put_u64(out, 2, id.0));
        for url in &self.unlisted_urls {
            put_bytes(out, 3, url.as_bytes());
        }
    }

    pub(super) fn decode(message: &[u8]) -> Option<Connectivity> {
        fn keep<T>(list: &mut Vec<T>, item: T) {
            list.extend((list.len() < ITEMS_MAX).then_some(item));
        }
        let mut decoded = Connectivity::default();
        let mut fields = Fields::of(message);
        while let Some((field, value)) = fields.field().ok()? {
            match field {
                1 => keep(&mut decoded.reachable, MemberId(value.number()?)),
                2 => keep(&mut decoded.unreachable, MemberId(value.number()?)),
                3 => keep(&mut decoded.unlisted_urls, text(value).ok()?),
                _ => {}
            }
        }
        Some(decoded)
    }
}

/// What one member knows about the network of its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Diagnosis {
    /// The pairs of running voters that cannot reach each other, in the order of their names.
    pub failed_links: Vec<[Member; 2]>,
    /// The members that advertise other peer URLs than the member list has, with these URLs.
    pub url_mismatches: Vec<(Member, Vec<String>)>,
}

impl Diagnosis {
    /// Combines the current reports of some members.
    pub fn new(members: &[Member], reports: &[(MemberId, Connectivity)]) -> Diagnosis {
        let report_of = |id| {
            reports
                .iter()
                .find(|(from, _)| *from == id)
                .map(|(_, it)| it)
        };
        let lacks = |from, to| report_of(from).map(|it| it.unreachable.contains(&to));
        let is_running = |id| reports.iter().any(|(_, it)| it.reachable.contains(&id));
        let has_failed = |a, b| match (lacks(a, b), lacks(b, a)) {
            (Some(true), Some(true)) => true,
            // The report of the other end may be missing because of this very link.
            (Some(true), None) => is_running(b),
            (None, Some(true)) => is_running(a),
            _ => false,
        };
        let mut voters = Vec::from_iter(members.iter().filter(|member| !member.is_learner));
        voters.sort_by_key(|voter| &voter.name);
        let mut diagnosis = Diagnosis::default();
        for (at, a) in voters.iter().enumerate() {
            for b in voters[at + 1..].iter().filter(|b| has_failed(a.id, b.id)) {
                diagnosis.failed_links.push([(*a).clone(), (*b).clone()]);
            }
        }
        for member in members {
            let advertised = report_of(member.id).map(|it| it.unlisted_urls.clone());
            // That member may not have heard yet that the list was corrected.
            let differs = |urls: &Vec<String>| {
                BTreeSet::from_iter(urls) != BTreeSet::from_iter(&member.peer_urls)
            };
            if let Some(advertised) = advertised.filter(|urls| !urls.is_empty() && differs(urls)) {
                diagnosis.url_mismatches.push((member.clone(), advertised));
            }
        }
        diagnosis
    }

    /// Returns the peer URLs that a member advertises, if the member list has others.
    pub fn unlisted_urls(&self, id: MemberId) -> &[String] {
        let found = self.url_mismatches.iter().find(|(it, _)| it.id == id);
        found.map_or(&[], |(_, advertised)| advertised)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the failed links among the voters 1 to 3 and the learner 4. Each report has its sender, the reachable
    /// members and the unreachable ones.
    fn failed_links(reports: &[(u64, &[u64], &[u64])]) -> Vec<[u64; 2]> {
        let members = [1, 2, 3, 4].map(|id| Member {
            id: MemberId(id),
            is_learner: id == 4,
            ..Member::default()
        });
        let ids = |ids: &[u64]| ids.iter().copied().map(MemberId).collect();
        let reports = reports.iter().map(|(from, reachable, unreachable)| {
            let connectivity = Connectivity {
                reachable: ids(reachable),
                unreachable: ids(unreachable),
                unlisted_urls: Vec::new(),
            };
            (MemberId(*from), connectivity)
        });
        let links = Diagnosis::new(&members, &Vec::from_iter(reports)).failed_links;
        links.iter().map(|[a, b]| [a.id.0, b.id.0]).collect()
    }

    #[test]
    fn each_member_finds_the_failed_link_in_the_reports_that_reach_it() {
        let first = (1, &[2, 3][..], &[][..]);
        let (second, third) = ((2, &[1][..], &[3][..]), (3, &[1][..], &[2][..]));
        assert_eq!(failed_links(&[first, second, third]), [[2, 3]]);
        assert_eq!(failed_links(&[first, second]), [[2, 3]]);
        assert_eq!(failed_links(&[first, third]), [[2, 3]]);
    }

    #[test]
    fn no_link_has_failed_if_a_member_is_down_or_restarts_or_has_no_vote() {
        let none: [[u64; 2]; 0] = [];
        assert_eq!(failed_links(&[(1, &[2], &[3]), (2, &[1], &[3])]), none);
        assert_eq!(
            failed_links(&[(1, &[2], &[]), (2, &[1], &[3]), (3, &[], &[])]),
            none
        );
        // The third member has just resumed, and has not noticed that its connections are closed.
        assert_eq!(failed_links(&[(1, &[2], &[3]), (3, &[1, 2], &[])]), none);
        assert_eq!(failed_links(&[(1, &[2], &[4]), (4, &[2], &[1])]), none);
    }

    #[test]
    fn a_corrected_list_ends_the_mismatch_before_its_member_hears_of_it() {
        let moved = Connectivity {
            unlisted_urls: vec!["http://new:2380".to_owned()],
            ..Connectivity::default()
        };
        let unlisted_if_listed = |url: &str| {
            let member = Member {
                id: MemberId(1),
                peer_urls: vec![url.to_owned()],
                ..Member::default()
            };
            let diagnosis = Diagnosis::new(&[member], &[(MemberId(1), moved.clone())]);
            diagnosis.unlisted_urls(MemberId(1)).to_vec()
        };
        assert_eq!(unlisted_if_listed("http://old:2380"), ["http://new:2380"]);
        assert!(unlisted_if_listed("http://new:2380").is_empty());
    }
}
