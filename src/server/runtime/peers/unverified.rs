//! The accepted connections whose other end has not yet shown that it is a member.

use super::local::{LocalMember, parse_urls};
use crate::config::Address;
use crate::runtime::tls::Admission;
use quoin_etcd::Member;
use quoin_transport::sync::lock;
use quoin_transport::tls::certificate::{hosts, is_valid_for};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Shutdown, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The maximum number of unverified connections, each of which has a thread. A few are enough,
/// because the connection of a real member is verified after a round trip or two.
const UNVERIFIED_MAX: usize = 16;

/// The shortest time between two log lines about them. A refused member tries again and again,
/// so its reason still appears.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The unverified connections of a listener.
#[derive(Default)]
pub struct UnverifiedConnections(Mutex<State>);

#[derive(Default)]
struct State {
    arrivals: u64,
    /// The address and the socket of each connection, in the order of their arrival.
    open: BTreeMap<u64, (Option<IpAddr>, TcpStream)>,
    logged: Option<Instant>,
}

/// Counts as unverified until it is dropped.
pub struct Unverified(Arc<UnverifiedConnections>, u64);

impl UnverifiedConnections {
    /// Adds a connection. If there are too many, ends the oldest one of the address that has the
    /// most, so that neither slow nor frequent connections keep the members out.
    pub fn add(
        self: &Arc<UnverifiedConnections>,
        socket: &TcpStream,
        address: Option<IpAddr>,
    ) -> io::Result<Unverified> {
        let socket = socket.try_clone()?;
        let State { arrivals, open, .. } = &mut *lock(&self.0);
        if open.len() >= UNVERIFIED_MAX {
            let count = |address| open.values().filter(|(other, _)| *other == address).count();
            let oldest = open
                .iter()
                .min_by_key(|(_, (address, _))| Reverse(count(*address)));
            let number = *oldest.expect("there are connections").0;
            let (_, socket) = open.remove(&number).expect("it was just found");
            // This fails if the connection has ended already.
            let _ = socket.shutdown(Shutdown::Both);
        }
        *arrivals += 1;
        open.insert(*arrivals, (address, socket));
        Ok(Unverified(Arc::clone(self), *arrivals))
    }
}

impl Unverified {
    /// Returns whether its failure may be logged.
    pub fn may_log(&self) -> bool {
        let logged = &mut lock(&self.0.0).logged;
        let may_log = logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if may_log {
            *logged = Some(Instant::now());
        }
        may_log
    }
}

impl Drop for Unverified {
    fn drop(&mut self) {
        lock(&self.0.0).open.remove(&self.1);
    }
}

/// Checks, as etcd does, that a certificate which names any hosts names the address from which its
/// owner connects, or a name of this address.
///
/// Many networks have no reverse records, so a wildcard also stands for the hosts of the members that
/// it matches. `reported` has the members that others know; it is read only if nothing else helps.
pub fn check_address(
    local: &LocalMember,
    admission: &Admission,
    address: IpAddr,
    mut reported: impl Iterator<Item = Member>,
) -> io::Result<()> {
    let Some(certificate) = admission.certificate() else {
        return Ok(());
    };
    let (addresses, names): (Vec<String>, Vec<String>) = hosts(certificate)
        .into_iter()
        .partition(|host| host.parse::<IpAddr>().is_ok());
    let is_own = |host: &str| {
        let mut found = local.names.addresses(host, 0).into_iter().flatten();
        found.any(|found| found.ip() == address.to_canonical())
    };
    let is_at_address = |member: &Member| {
        parse_urls(&member.peer_urls).iter().any(|url| {
            matches!(&url.address, Address::Tcp { host, .. }
                if is_valid_for(certificate, host) && is_own(host))
        })
    };
    let is_wildcard = |name: &String| name.starts_with("*.");
    if addresses.is_empty() && names.is_empty()
        || addresses.iter().any(|host| is_own(host))
        || local.roster().wanted().any(is_at_address)
        || local.responder.published().list.iter().any(is_at_address)
        || names.iter().any(|name| !is_wildcard(name) && is_own(name))
        || has_name_of(local, &names, address)
        || names.iter().any(is_wildcard) && reported.any(|member| is_at_address(&member))
    {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "its certificate does not name the address {address}, from which it connects; add the \
         address or its host as a SAN, or set --peer-skip-client-san-verification \
         (quoin explain 'A certificate is refused')"
    )))
}

/// Returns whether a reverse lookup of the address finds one of these names. As in etcd, a wildcard
/// stands for any number of labels here.
fn has_name_of(local: &LocalMember, names: &[String], address: IpAddr) -> bool {
    let is_named = |found: &String| {
        names.iter().any(|name| match name.strip_prefix('*') {
            Some(domain) if domain.starts_with('.') => found.ends_with(domain),
            _ => name == found,
        })
    };
    !names.is_empty()
        && local
            .names
            .names(address, local.limits.patience)
            .iter()
            .any(is_named)
}
