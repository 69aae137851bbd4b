//! Asks servers for their standing, whatever cluster they belong to.

use super::connection::{read_opening, send_opening};
use super::connector::Connector;
use super::failure::PeerFailure;
use super::join::greet_as_stranger;
use super::local::parse_urls;
use super::names::Names;
use super::time_limits::TimeLimits;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::tls::TlsContext;
use quoin_etcd::Member;
use quoin_node::cluster::self_managing::census::{Answer, Census};
use quoin_node::peer::cluster_version::VACANCIES;
use quoin_node::peer::member_frame::Opening;
use quoin_node::peer::standing::{Holding, Standing};
use std::io;
use std::sync::{Arc, mpsc};
use std::time::Instant;

/// Tells a server this one's standing, and returns its own.
pub fn ask(
    server: &Member,
    own: &Standing,
    connector: Connector<'_>,
) -> Result<Standing, PeerFailure> {
    let urls = parse_urls(&server.peer_urls);
    let (greeted, _) = greet_as_stranger(&urls, connector, own.server.directory)?;
    if greeted.answer.supported_version < VACANCIES {
        // Such a release answers only as a member, and says no more.
        return Ok(Standing {
            server: server.clone(),
            holding: Holding::Unknown,
        });
    }
    let question = Opening::Standing(Box::new(own.clone()));
    send_opening(&greeted.stream, &greeted.answer, &question)?;
    let deadline = Instant::now() + connector.limits.introduction;
    match read_opening(&greeted.stream, deadline) {
        Ok(Opening::Standing(standing)) => Ok(*standing),
        Ok(_) => Err(PeerFailure::Unexpected),
        Err(failure) if failure.is_ended() => {
            let why = "it is starting, or cannot read its list or its data directory";
            Err(io::Error::other(why).into())
        }
        Err(failure) => Err(failure),
    }
}

/// Asks many servers at once.
#[derive(Clone)]
pub struct Questioner {
    tls: Option<Arc<TlsContext>>,
    names: Arc<Names>,
    limits: TimeLimits,
}

impl Questioner {
    pub fn new(tls: Option<Arc<TlsContext>>, limits: TimeLimits) -> Questioner {
        Questioner {
            tls,
            names: Arc::default(),
            limits,
        }
    }

    /// Asks the other servers in the list. Returns when all have answered, when the answers so far are
    /// `enough`, or when the patience ends. Each question has a thread, which ends by its own time limits.
    pub fn take_census(
        &self,
        list: Vec<Member>,
        own: &Standing,
        enough: impl Fn(&Census) -> bool,
    ) -> Census {
        let deadline = Instant::now() + self.limits.patience;
        let (sender, results) = mpsc::channel();
        let others = list.iter().filter(|listed| listed.name != own.server.name);
        let begin = |(at, asked): (usize, &Member)| {
            let (questioner, sender) = (self.clone(), sender.clone());
            let (server, own) = (asked.clone(), own.clone());
            let started = start_thread("quoin-question", &[], move || {
                let result = ask(&server, &own, questioner.connector());
                let _ = sender.send((at, result.map_err(|failure| failure.to_string())));
            });
            Answer {
                asked: asked.clone(),
                result: Err(match started {
                    Ok(()) => "it does not answer in time".to_owned(),
                    Err(error) => error.to_string(),
                }),
            }
        };
        let answers = others.enumerate().map(begin).collect();
        let mut census = Census { list, answers };
        drop(sender);
        let next = || results.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        while !enough(&census)
            && let Ok((at, result)) = next()
        {
            census.answers[at].result = result;
        }
        census
    }

    fn connector(&self) -> Connector<'_> {
        Connector {
            tls: self.tls.as_deref(),
            names: &self.names,
            limits: &self.limits,
        }
    }
}
