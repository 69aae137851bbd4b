//! The accepted connections whose other end has not yet shown that it is a member.

use crate::config::{Address, Url};
use crate::runtime::network::listen;
use crate::runtime::tls::Admission;
use crate::sync::lock;
use crate::tls::certificate::{hosts, is_valid_for};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Shutdown, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The maximum number of strangers. Each has a thread, and a member is one only for a round trip or
/// two.
const STRANGERS_MAX: usize = 16;

/// The shortest time between two log lines about strangers. A refused member tries again and again,
/// so its reason still appears.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The strangers of a listener.
#[derive(Default)]
pub struct Strangers(Mutex<State>);

#[derive(Default)]
struct State {
    arrivals: u64,
    /// The address and the socket of each stranger, in the order of their arrival.
    open: BTreeMap<u64, (Option<IpAddr>, TcpStream)>,
    logged: Option<Instant>,
}

/// Counts as a stranger until it is dropped.
pub struct Stranger(Arc<Strangers>, u64);

impl Strangers {
    /// Adds a connection. If there are too many, ends the oldest one of the address that has the
    /// most, so that neither slow nor frequent connections keep the members out.
    pub fn add(
        self: &Arc<Strangers>,
        socket: &TcpStream,
        address: Option<IpAddr>,
    ) -> io::Result<Stranger> {
        let socket = socket.try_clone()?;
        let State { arrivals, open, .. } = &mut *lock(&self.0);
        if open.len() >= STRANGERS_MAX {
            let count = |address| open.values().filter(|(other, _)| *other == address).count();
            let oldest = open
                .iter()
                .min_by_key(|(_, (address, _))| Reverse(count(*address)));
            let number = *oldest.expect("there are strangers").0;
            let (_, socket) = open.remove(&number).expect("it was just found");
            // This fails if the connection has ended already.
            let _ = socket.shutdown(Shutdown::Both);
        }
        *arrivals += 1;
        open.insert(*arrivals, (address, socket));
        Ok(Stranger(Arc::clone(self), *arrivals))
    }
}

impl Stranger {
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

impl Drop for Stranger {
    fn drop(&mut self) {
        lock(&self.0.0).open.remove(&self.1);
    }
}

/// Checks, as etcd does, that a certificate which names any hosts names the address from which its
/// owner connects. A wildcard stands for the hosts of the `members` that it matches.
pub fn check_address<'e>(
    admission: &Admission,
    address: IpAddr,
    members: impl Iterator<Item = &'e Url>,
) -> io::Result<()> {
    let Some(certificate) = admission.certificate() else {
        return Ok(());
    };
    let hosts = hosts(certificate);
    let mut addresses = hosts.iter().filter_map(|host| host.parse().ok());
    let is_own = |other: IpAddr| other.to_canonical() == address.to_canonical();
    if hosts.is_empty() || addresses.any(is_own) {
        return Ok(());
    }
    let members = members.filter_map(|url| match &url.address {
        Address::Tcp { host, .. } => Some(host.as_str()),
        Address::Unix(_) => None,
    });
    let members: Vec<&str> = members
        .filter(|host| is_valid_for(certificate, host))
        .collect();
    let named = hosts
        .iter()
        .map(String::as_str)
        .filter(|host| !host.starts_with('*'));
    let mut resolved = members
        .into_iter()
        .chain(named)
        .flat_map(|host| listen::addresses(host, 0))
        .flatten();
    if resolved.any(|found| is_own(found.ip())) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "its certificate does not name the address {address}, from which it connects; add the \
         address or its host, or set --peer-skip-client-san-verification \
         (quoin explain 'A certificate is refused')"
    )))
}
