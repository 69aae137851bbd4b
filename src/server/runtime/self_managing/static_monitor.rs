//! Fences a member that does not manage itself, if the other members prove that its log cannot continue.

use super::store_review::fence_reason;
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::peers::{Links, StatusClient};
use quoin_replica::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_replica::peer::server_status::ServerStatus;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Instant;

/// The thread and its data.
pub struct StaticMonitor {
    links: Arc<Links>,
    status_client: StatusClient,
    askers: Receiver<ServerStatus>,
    /// The number of messages from diverged logs before the last round.
    diverged_messages: u64,
}

impl StaticMonitor {
    pub fn new(links: Arc<Links>, status_client: StatusClient) -> StaticMonitor {
        StaticMonitor {
            askers: links.local.responder.subscribe_to_askers(),
            links,
            status_client,
            diverged_messages: 0,
        }
    }

    /// Runs until the member is fenced.
    pub fn run(mut self) {
        while self.links.local.has_store() {
            if let Some(witness) = self.hear_askers().or_else(|| self.ask_members()) {
                return self
                    .links
                    .process
                    .events
                    .send(LifecycleEvent::Fenced(fence_reason(&witness)));
            }
        }
    }

    /// Waits for the next round. Returns the name of a server whose question fences this member meanwhile.
    fn hear_askers(&self) -> Option<String> {
        let next_round = Instant::now() + self.links.local.limits.unit;
        loop {
            let left = next_round.checked_duration_since(Instant::now())?;
            let asker = self.askers.recv_timeout(left).ok()?;
            if self.links.own_store().is_fenced_by_asker(&asker) {
                return Some(asker.server.label());
            }
        }
    }

    /// Asks the members if one has diverged, or is not connected: it may have forgotten this one, and learns of it from
    /// the question. Returns the name of a server whose response fences this member.
    fn ask_members(&mut self) -> Option<String> {
        let links = &self.links;
        let mut others = links.local.roster().members.clone();
        others.retain(|member| member.id != links.local.id);
        if others.is_empty() || !links.local.directories.takes_part() {
            return None;
        }
        let diverged = links.process.log_status().diverged_messages;
        let has_diverged = std::mem::replace(&mut self.diverged_messages, diverged) < diverged;
        if !has_diverged && others.iter().all(|member| links.is_connected_to(member)) {
            return None;
        }
        let question = links.own_store().status();
        let round = PeerStatuses::new(&question.server, Vec::new(), others);
        let statuses = self.status_client.ask_all(round, &question, |_| false);
        Some(links.own_store().fenced_by(&statuses)?.label())
    }
}
