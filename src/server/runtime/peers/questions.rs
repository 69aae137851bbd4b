//! Asks servers for their status, whatever cluster they belong to.

use super::connection::{read_opening, send_opening};
use super::connector::Connector;
use super::failure::PeerFailure;
use super::join::exchange_hellos_anonymously;
use super::local::parse_urls;
use super::names::Names;
use super::time_limits::TimeLimits;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::tls::TlsContext;
use quoin_etcd::Member;
use quoin_replica::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_replica::peer::member_frame::Opening;
use quoin_replica::peer::server_status::{ServerStatus, StoreState};
use std::io;
use std::sync::{Arc, mpsc};
use std::time::Instant;

/// Tells a server this one's status, and returns its own.
pub fn ask(
    server: &Member,
    own: &ServerStatus,
    connector: Connector<'_>,
) -> Result<ServerStatus, PeerFailure> {
    let urls = parse_urls(&server.peer_urls);
    let exchange = match exchange_hellos_anonymously(&urls, connector, own.server.directory) {
        Ok((exchange, _)) => exchange,
        // It must not count as silent, because the others might then bootstrap without its data.
        Err(PeerFailure::BelowMinimum(_)) => {
            return Ok(ServerStatus {
                server: server.clone(),
                state: StoreState::Unknown,
            });
        }
        Err(failure) => return Err(failure),
    };
    let question = Opening::ServerStatus(Box::new(own.clone()));
    send_opening(&exchange.stream, &exchange.answer, &question)?;
    let deadline = Instant::now() + connector.limits.introduction;
    match read_opening(&exchange.stream, deadline) {
        Ok(Opening::ServerStatus(status)) => Ok(*status),
        Ok(_) => Err(PeerFailure::Unexpected),
        Err(failure) if failure.is_ended() => {
            let why = "it is starting, or cannot read its list or its data directory";
            Err(io::Error::other(why).into())
        }
        Err(failure) => Err(failure),
    }
}

/// Requests the status of many servers in parallel.
#[derive(Clone)]
pub struct StatusClient {
    tls: Option<Arc<TlsContext>>,
    names: Arc<Names>,
    limits: TimeLimits,
}

impl StatusClient {
    pub fn new(tls: Option<Arc<TlsContext>>, limits: TimeLimits) -> StatusClient {
        StatusClient {
            tls,
            names: Arc::default(),
            limits,
        }
    }

    /// Asks the servers of a round. Returns when all have answered, shortly after the answers are `enough`, or when
    /// the patience ends. Each question has a thread, which ends by its own time limits.
    pub fn ask_all(
        &self,
        mut round: PeerStatuses,
        own: &ServerStatus,
        enough: impl Fn(&PeerStatuses) -> bool,
    ) -> PeerStatuses {
        let mut deadline = Instant::now() + self.limits.patience;
        let (sender, results) = mpsc::channel();
        for (at, answer) in round.responses.iter_mut().enumerate() {
            let status_client = self.clone();
            let sender = sender.clone();
            let server = answer.asked.clone();
            let own = own.clone();
            let started = start_thread("quoin-question", ThreadRole::Other, move || {
                let result = ask(&server, &own, status_client.connector());
                let _ = sender.send((at, result.map_err(|failure| failure.to_string())));
            });
            if let Err(error) = started {
                answer.result = Err(error.to_string());
            }
        }
        drop(sender);
        while let Ok((at, result)) =
            results.recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            round.responses[at].result = result;
            // The servers that run get the time to object, too.
            if enough(&round) {
                deadline = deadline.min(Instant::now() + self.limits.unit / 4);
            }
        }
        round
    }

    fn connector(&self) -> Connector<'_> {
        Connector {
            tls: self.tls.as_deref(),
            names: &self.names,
            limits: &self.limits,
        }
    }
}
