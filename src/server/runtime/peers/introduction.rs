//! Opens a connection to another member, and checks that both belong together.

use super::connection::{check_versions, read_opening, send_opening};
use super::connector::HelloExchange;
use super::failure::PeerFailure;
use super::local::LocalMember;
use super::stream::PeerStream;
use crate::config::Url;
use crate::logger;
use quoin_etcd::ids::{MemberId, are_different};
use quoin_replica::peer::frame::Hello;
use quoin_replica::peer::member_frame::{Opening, Purpose, Statement, Welcome};
use std::io;
use std::sync::atomic::Ordering;

/// A connection whose two ends have accepted each other.
pub struct Introduced {
    stream: PeerStream,
    /// The URL at which the other member has answered.
    pub url: Url,
    hello: Hello,
    pub welcome: Welcome,
}

impl Introduced {
    /// Says what the connection is for.
    pub fn state(self, local: &LocalMember, purpose: Purpose) -> Result<PeerStream, PeerFailure> {
        let roster = local.roster();
        let urls = roster.member(local.id).map(|own| own.peer_urls.clone());
        let opening = Opening::Purpose(Statement {
            purpose,
            urls: urls.unwrap_or_default(),
            receipt_interval_ns: local.limits.receipt_interval_ns(),
        });
        send_opening(&self.stream, &self.hello, &opening)?;
        Ok(self.stream)
    }
}

/// Connects to another member, and introduces this one. Ends the process if the cluster refuses this
/// member's data directory.
pub fn connect(urls: &[Url], local: &LocalMember, to: MemberId) -> Result<Introduced, PeerFailure> {
    if !local.is_attached() {
        return Err(io::Error::other("this member takes no part in its cluster").into());
    }
    let hello = local.hello(to);
    let HelloExchange {
        stream,
        answer,
        deadline,
        url,
    } = local.connector().exchange_hellos(urls, &hello)?;
    if answer.to != hello.from {
        return Err(PeerFailure::Unexpected);
    }
    check_versions(&hello, &answer)?;
    if are_different(answer.directory, hello.directory) {
        if local
            .directories
            .refused_by(to, local.roster().members.len())
        {
            logger::fatal(format_args!("{}", PeerFailure::LostData(local.id)));
        }
        // This member already takes part, and no majority refuses it. So the wrong record is
        // probably that of the other member, which may run on the directory of an earlier cluster.
        return Err(PeerFailure::LostData(to));
    }
    let Opening::Welcome(welcome) = read_opening(&stream, deadline)? else {
        return Err(PeerFailure::Unexpected);
    };
    // Cluster and member ids are computed from URLs, so a server with other data can have the
    // ids of the expected member. Only its directory id shows the difference.
    if local
        .directory_of(to)
        .is_some_and(|known| Some(known) != welcome.directory)
    {
        return Err(if welcome.is_removed {
            PeerFailure::Forced(to)
        } else {
            PeerFailure::LostData(to)
        });
    }
    if welcome.is_removed {
        local.is_removed.store(true, Ordering::Relaxed);
        return Err(PeerFailure::Removed(local.id));
    }
    match answer.directory {
        None if local.directories.takes_part() => {}
        None => return Err(PeerFailure::NotRecorded),
        Some(_) => local.store_confirmation(to),
    }
    Ok(Introduced {
        stream,
        url,
        hello,
        welcome,
    })
}
