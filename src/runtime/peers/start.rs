//! Starts the threads of the connections between members.

use super::connection::LocalMember;
use super::directories::Directories;
use super::incoming::IncomingPeers;
use super::outgoing::OutgoingPeer;
use super::senders::{IdleConnection, PeerSender, PeerSenders};
use crate::limits;
use crate::node::messages::ClusterId;
use crate::runtime::config::Url;
use crate::runtime::network::listen::PeerListener;
use crate::runtime::observability::metrics::PeerMetrics;
use crate::runtime::os;
use crate::runtime::start_error::StartError;
use crate::runtime::threads::messages::WorkerInput;
use crate::runtime::threads::queue::{self, QueueBounds, Sender};
use crate::runtime::threads::spawn::start_thread;
use crate::runtime::tls::TlsContext;
use quoin_storage::tree::TreeHandle;
use std::sync::Arc;

/// How to reach the other members.
pub struct PeerSettings {
    pub cluster: ClusterId,
    /// This member.
    pub member: u64,
    /// The other members, and where each can be reached.
    pub members: Vec<(u64, Vec<Url>)>,
    pub directories: Directories,
    /// The sockets on which this member accepts connections from the others.
    pub listeners: Vec<PeerListener>,
    /// The certificates; needed if any listener or URL has TLS.
    pub tls: Option<Arc<TlsContext>>,
    /// Whether the certificate of a member must name the address from which it connects.
    pub checks_addresses: bool,
}

/// Starts the threads of all connections; `replica` receives the messages of the other members.
pub fn start(
    settings: PeerSettings,
    tree: &TreeHandle,
    replica: &Sender<WorkerInput>,
) -> Result<PeerSenders, StartError> {
    let others = settings.members.iter().map(|(id, _)| *id);
    let local = LocalMember {
        cluster: settings.cluster,
        id: settings.member,
        members: others.chain([settings.member]).collect(),
        tree: tree.clone(),
        directories: Arc::new(settings.directories),
        tls: settings.tls,
    };
    let others = settings.members.into_iter();
    let others: Vec<_> = others
        .map(|(id, urls)| (PeerMetrics::new(id), urls))
        .collect();
    if !local.directories.takes_part() {
        crate::log_info!(
            "this member is new: it takes part in the cluster as soon as all others have been reached"
        );
    }
    let incoming = IncomingPeers {
        local: local.clone(),
        replica: replica.clone(),
        others: others.clone(),
        checks_addresses: settings.checks_addresses,
    };
    for listener in settings.listeners {
        let incoming = incoming.clone();
        start_thread("quoin-peers", &[], move || incoming.accept(&listener))?;
    }
    let mut senders = Vec::new();
    for (metrics, urls) in others {
        let (sender, messages) = queue::bounded(QueueBounds {
            requests: limits::PEER_QUEUE_MESSAGES,
            bytes: limits::PEER_QUEUE_BYTES,
            // Not used: only the replica sends, and only if there is room for another request.
            replies: 1,
        });
        let idle = IdleConnection::default();
        senders.push(PeerSender {
            metrics: Arc::clone(&metrics),
            messages: sender,
            idle: Arc::clone(&idle),
        });
        let peer = OutgoingPeer {
            local: local.clone(),
            to: metrics.member,
            urls,
            messages,
            idle,
            replica: replica.clone(),
            metrics,
        };
        start_thread("quoin-peer-out", &[], move || {
            os::prefer_short_slices(limits::SLICE_NS);
            peer.run();
        })?;
    }
    Ok(PeerSenders(senders))
}
