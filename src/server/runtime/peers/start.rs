//! Starts the threads of the connections between members.

use super::answers::AdmissionPolicy;
use super::fetch::{Fetcher, MissingStore};
use super::follow::MemberFollower;
use super::incoming::IncomingPeers;
use super::link::LinkEvent;
use super::link_monitor::LinkMonitor;
use super::links::Links;
use super::local::LocalMember;
use super::own_report::OwnReport;
use super::process::Process;
use super::progress::ProgressSignal;
use super::reporter::Reporter;
use super::sockets::PeerSocketParts;
use crate::config::Url;
use crate::runtime::channels::queue::Receiver;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::network::hosts::AllowedHosts;
use crate::runtime::network::listen::PeerListener;
use quoin_data::start_error::StartError;
use quoin_storage::disk::Disk;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// How to reach the other members.
pub struct PeerSettings {
    pub local: LocalMember,
    /// The sockets on which this member accepts connections from the others; none while it is alone.
    pub listeners: Vec<PeerListener>,
    /// Whether it is alone, and opens its peer port nevertheless.
    pub listens_alone: bool,
    /// The addresses of these sockets, and whether their ports may be shared.
    pub addresses: (Vec<Url>, bool),
    /// The peer URLs that the member list should have for this member; empty if they are unknown.
    pub advertised_urls: Vec<Url>,
    /// Whether the certificate of a member must name the address from which it connects.
    pub checks_addresses: bool,
    /// Whether every peer address requires a certificate from a CA.
    pub requires_certificates: bool,
    /// The host names under which a browser may read the pages of the peer port.
    pub hosts: AllowedHosts,
    /// The data directory, for snapshots.
    pub disk: Arc<dyn Disk>,
    pub missing_store: Option<MissingStore>,
    /// The quota, for this member's report.
    pub quota_bytes: Option<u64>,
    /// The priority for the report of this member.
    pub leader_priority: i32,
    /// Whether the state is `auto`.
    pub manages_itself: bool,
}

/// What the replica's worker needs to work with the threads.
pub struct PeerParts {
    pub sockets: PeerSocketParts,
    pub progress: ProgressSignal,
}

impl PeerSettings {
    fn own_report(&self) -> OwnReport {
        OwnReport {
            quota_bytes: self.quota_bytes,
            leader_priority: self.leader_priority,
            missing_store: self.missing_store,
        }
    }

    fn admission(&self) -> AdmissionPolicy {
        match self.missing_store {
            Some(MissingStore::Waiting) => AdmissionPolicy::Waiting,
            _ if self.manages_itself => AdmissionPolicy::SelfManaging,
            _ => AdmissionPolicy::Plain,
        }
    }
}

/// Starts the threads. `link_events` receives what they send to [`Process::sockets`].
pub fn start(
    settings: PeerSettings,
    process: Process,
    link_events: Receiver<LinkEvent>,
) -> Result<(PeerParts, Arc<Links>), StartError> {
    let (admission, own_report) = (settings.admission(), settings.own_report());
    let local = Arc::new(settings.local);
    let process = Arc::new(process);
    let cluster_file = local.cluster_file.get();
    let repairs = &process.metrics.repairs;
    repairs.store(cluster_file.repairs, Ordering::Relaxed);
    let links = Arc::new(Links::new(Arc::clone(&local), Arc::clone(&process)));
    let mut progress = ProgressSignal::default();
    let reporter = Arc::new(Reporter {
        local: Arc::clone(&local),
        process: Arc::clone(&process),
        own: own_report,
    });
    let mut follower = MemberFollower {
        incoming: IncomingPeers {
            links: Arc::clone(&links),
            reporter: Arc::clone(&reporter),
            transfers: Arc::default(),
            checks_addresses: settings.checks_addresses,
            hosts: Arc::new(settings.hosts),
            admission,
            only_takes_statuses: Arc::default(),
        },
        changes: progress.subscribe(),
        reader: process
            .tree
            .reader()
            .filter(|_| settings.missing_store.is_none()),
        known: cluster_file.members,
        forced_at: cluster_file.forced_at,
        unopened: settings.addresses,
        started: Instant::now(),
        requires_certificates: settings.requires_certificates,
        is_exposed: false,
    };
    follower.begin();
    follower.accept(settings.listeners)?;
    if settings.listens_alone {
        follower.listen_alone();
    }
    start_thread("quoin-members", ThreadRole::Other, move || follower.run())?;
    let monitor = LinkMonitor::new(settings.advertised_urls);
    start_thread("quoin-reports", ThreadRole::Other, move || {
        reporter.run(monitor)
    })?;
    let sockets = PeerSocketParts {
        local: Arc::clone(&local),
        events: link_events,
        inbox: process.replica.clone(),
    };
    let fetcher = Fetcher {
        local,
        process,
        links: Arc::clone(&links),
        changes: progress.subscribe(),
        disk: settings.disk,
        missing: settings.missing_store,
    };
    start_thread("quoin-snapshot", ThreadRole::Background, move || {
        fetcher.run()
    })?;
    Ok((PeerParts { sockets, progress }, links))
}
