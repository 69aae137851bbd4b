//! The first step of a server that joins a running cluster: it finds out which member it is.

use super::addresses::have_same_address;
use super::connection::{check_versions, read_opening};
use super::connector::{Connector, HelloExchange};
use super::failure::PeerFailure;
use super::local::parse_urls;
use super::names::Names;
use super::time_limits::TimeLimits;
use crate::config::{Config, Url};
use crate::runtime::tls::TlsContext;
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_etcd::ids::{ClusterId, DirectoryId, MemberId};
use quoin_node_base::cluster_version::{MINIMUM, SUPPORTED};
use quoin_replica::peer::frame::Hello;
use quoin_replica::peer::member_frame::Opening;
use std::thread;
use std::time::{Duration, Instant};

/// The cluster that a server joins.
pub struct JoinedCluster {
    pub cluster: ClusterId,
    /// The id of the server.
    pub member: MemberId,
    pub members: Vec<Member>,
}

/// Asks the members in `--initial-cluster` for the one that was added with this server's URLs.
pub fn find_own_member(
    config: &Config,
    tls: Option<&TlsContext>,
) -> Result<JoinedCluster, StartError> {
    let own: Vec<String> = config
        .advertise_peer
        .iter()
        .map(ToString::to_string)
        .collect();
    let limits = TimeLimits::of(config);
    let connector = Connector {
        tls,
        names: &Names::default(),
        limits: &limits,
    };
    let mut first_round_ended = None;
    loop {
        let mut failures = Vec::new();
        let mut used = None;
        for other in config
            .cluster
            .iter()
            .filter(|other| other.name != config.name)
        {
            let (cluster, members) = match ask_for_members(&other.peer_urls, connector) {
                Ok(answer) => answer,
                Err(failure) => {
                    failures.push(format!("'{}' does not respond: {failure}", other.name));
                    continue;
                }
            };
            match member_at(&members, &config.advertise_peer) {
                Some(member) if member.is_added && member.directory.is_none() => {
                    return Ok(JoinedCluster {
                        cluster,
                        member: member.id,
                        members,
                    });
                }
                Some(member) => used = Some(member.id),
                None => failures.push(format!(
                    "'{}' knows no member at {}; add it first with 'quoinctl member add'",
                    other.name,
                    own.join(",")
                )),
            }
        }
        // The time limits below begin at the end of the first round. In that round both sides may
        // wait for slow DNS servers, which could use up a limit before any second attempt.
        let waited = first_round_ended.get_or_insert_with(Instant::now).elapsed();
        let path = config.data_dir.display();
        match used {
            // A member with these URLs exists, but is not a new one. That is an error only after
            // `limits.spread`, because the operator may just have replaced it, and the members that
            // were asked may not have applied that change yet.
            Some(member) if waited >= limits.spread => {
                return Err(StartError::LostData(format!(
                    "the data directory {path} is empty, but member {member:x} is not a new member: \
                     check whether its disk is mounted; if the data is gone, run 'quoinctl member \
                     replace {member:x}'"
                )));
            }
            None if waited >= limits.patience => {
                return Err(StartError::NotJoined(format!(
                    "--initial-cluster-state is 'existing' and the data directory {path} is empty, \
                     but the server cannot join the cluster: {}",
                    failures.join("; ")
                )));
            }
            _ => thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// Returns the member that has one of these URLs; otherwise the only one with the same address.
fn member_at<'m>(members: &'m [Member], urls: &[Url]) -> Option<&'m Member> {
    let has_url = |member: &Member, is_same: fn(&Url, &Url) -> bool| {
        let known = parse_urls(&member.peer_urls);
        known
            .iter()
            .any(|known| urls.iter().any(|url| is_same(known, url)))
    };
    let exact = members.iter().find(|member| has_url(member, Url::eq));
    exact.or_else(|| {
        let is_same = |a: &Url, b: &Url| have_same_address(a, b) == Ok(true);
        let mut found = members.iter().filter(|member| has_url(member, is_same));
        found.next().filter(|_| found.next().is_none())
    })
}

/// Asks a member for its cluster and all members.
pub fn ask_for_members(
    urls: &[Url],
    connector: Connector<'_>,
) -> Result<(ClusterId, Vec<Member>), PeerFailure> {
    let (exchange, members) = exchange_hellos_anonymously(urls, connector, None)?;
    Ok((exchange.answer.cluster, members))
}

/// Sends a hello without ids, and reads the members that follow the answer. A `directory` in such a
/// hello tells the other server that this one will send its status next.
pub fn exchange_hellos_anonymously(
    urls: &[Url],
    connector: Connector<'_>,
    directory: Option<DirectoryId>,
) -> Result<(HelloExchange, Vec<Member>), PeerFailure> {
    let hello = Hello {
        cluster: ClusterId(0),
        from: MemberId::NONE,
        to: MemberId::NONE,
        supported_version: SUPPORTED,
        cluster_version: MINIMUM,
        directory,
    };
    let exchange = connector.exchange_hellos(urls, &hello)?;
    check_versions(&hello, &exchange.answer)?;
    match read_opening(&exchange.stream, exchange.deadline)? {
        Opening::Members(members) => Ok((exchange, members)),
        _ => Err(PeerFailure::Unexpected),
    }
}
