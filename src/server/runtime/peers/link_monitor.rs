//! Keeps the diagnosis of the network between the members current, and logs each new fault.

use super::addresses::have_same_address;
use super::local::{LocalMember, parse_urls};
use crate::config::{Url, all_match, texts};
use crate::runtime::observability::metrics::Metrics;
use quoin_etcd::Member;
use quoin_etcd::ids::MemberId;
use quoin_replica::peer::connectivity::{Connectivity, Diagnosis};
use quoin_transport::sync::lock;
use std::cell::Cell;
use std::time::{Duration, Instant};

pub struct LinkMonitor {
    /// The peer URLs that this member advertises; empty if they are not to be compared.
    advertised: Vec<Url>,
    /// Its peer URLs in the member list.
    listed: Vec<String>,
    /// When to compare the two, unless they are known to match.
    compare_at: Option<Instant>,
    has_mismatch: bool,
}

impl LinkMonitor {
    pub fn new(advertised: Vec<Url>) -> LinkMonitor {
        LinkMonitor {
            advertised,
            listed: Vec::new(),
            compare_at: None,
            has_mismatch: false,
        }
    }

    /// Publishes this member's connectivity, and the diagnosis that follows from all reports.
    pub fn review(&mut self, local: &LocalMember, metrics: &Metrics) {
        let (roster, patience) = (local.roster(), local.limits.patience);
        let mut own = Connectivity::default();
        for peer in lock(&metrics.peers).iter() {
            match peer.lasting_connectivity(patience) {
                Some(true) => own.reachable.push(MemberId(peer.member)),
                Some(false) => own.unreachable.push(MemberId(peer.member)),
                None => {}
            }
        }
        // The URLs of a server that runs alone are not compared: nobody dials it, so a mismatch
        // does no harm.
        let listed = roster.member(local.id).filter(|_| roster.members.len() > 1);
        if listed.is_some_and(|listed| self.has_other_urls(listed, patience)) {
            own.unlisted_urls = texts(&self.advertised);
        }
        let others = roster.members.iter().filter(|it| it.id != local.id);
        let report_of = |it: &Member| Some((it.id, metrics.reports.get(it.id.0)?.connectivity?));
        let mut reports = Vec::from_iter(others.filter_map(report_of));
        reports.push((local.id, own.clone()));
        let diagnosis = Diagnosis::new(&roster.members, &reports);
        let logged = warnings(&lock(&metrics.reports.diagnosis));
        for warning in warnings(&diagnosis)
            .iter()
            .filter(|it| !logged.contains(it))
        {
            crate::log_warn!("{warning} (quoin explain 'A link between members fails')");
        }
        *lock(&metrics.reports.connectivity) = own;
        *lock(&metrics.reports.diagnosis) = diagnosis;
    }

    /// Returns whether the advertised URLs differ from the listed ones. They are compared only when
    /// the listed ones have been unchanged for `patience`, because a member that has just started
    /// may have an old list. A mismatch is checked again only once per `patience`, because a
    /// comparison may need DNS lookups.
    fn has_other_urls(&mut self, own: &Member, patience: Duration) -> bool {
        if self.listed != own.peer_urls && !self.advertised.is_empty() {
            self.listed.clone_from(&own.peer_urls);
            self.compare_at = Some(Instant::now() + patience);
            self.has_mismatch = false;
        }
        if self.compare_at.is_some_and(|at| at <= Instant::now()) {
            let is_unresolved = Cell::new(false);
            let is_match = all_match(&parse_urls(&self.listed), &self.advertised, |a, b| {
                let is_same = have_same_address(a, b);
                is_unresolved.set(is_unresolved.get() || is_same.is_err());
                is_same == Ok(true)
            });
            // A name that cannot be resolved proves neither a match nor a mismatch, so the previous
            // result stays.
            self.has_mismatch = !is_match && (self.has_mismatch || !is_unresolved.get());
            self.compare_at = (!is_match).then(|| Instant::now() + patience);
        }
        self.has_mismatch
    }
}

fn warnings(diagnosis: &Diagnosis) -> Vec<String> {
    let links = diagnosis.failed_links.iter().map(|[a, b]| {
        let (a, b) = (a.label(), b.label());
        format!("the voters {a} and {b} are running, but cannot reach each other")
    });
    let urls = diagnosis.url_mismatches.iter().map(|(member, advertised)| {
        format!(
            "member {} advertises the peer URL {}, but the member list has {}",
            member.label(),
            advertised.join(","),
            member.peer_urls.join(",")
        )
    });
    links.chain(urls).collect()
}
