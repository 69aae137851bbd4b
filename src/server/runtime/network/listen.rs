//! Listening sockets, which are opened at startup.
//!
//! The executor's own `bind` silently lets several processes share a port. These sockets are opened
//! directly instead, which fails if another server has the port.

use crate::config::{Address, Config, Url};
use crate::runtime::network::tls::acceptor::TlsAcceptor;
use quoin_data::start_error::StartError;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum number of clients that can wait to be accepted.
const BACKLOG: i32 = 4096;

/// When the kernel probes the machine of a silent client: after a minute, and then every 15 seconds.
/// After four probes without a response, the connection ends.
const KEEP_ALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(15))
    .with_retries(4);

/// The kind of a listener: which protocols and pages it serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    /// All protocols.
    AllProtocols,
    /// gRPC and the native protocol; the routes have a listener of their own.
    GrpcAndNative,
    /// The routes, over HTTP/1.1: the JSON gateway and the pages.
    Http,
    /// The routes for metrics and health only.
    Metrics,
}

impl ListenerKind {
    /// Whether the listener serves neither gRPC nor the native protocol.
    pub fn is_http_only(self) -> bool {
        matches!(self, ListenerKind::Http | ListenerKind::Metrics)
    }

    /// Describes what the listener serves, for the log.
    fn what(self) -> &'static str {
        match self {
            ListenerKind::AllProtocols | ListenerKind::GrpcAndNative => "client requests",
            ListenerKind::Http => "client requests over HTTP/1.1",
            ListenerKind::Metrics => "metrics and health",
        }
    }
}

/// The TLS of a listener.
#[derive(Debug, Clone)]
pub struct ListenerTls {
    pub acceptor: Arc<TlsAcceptor>,
    /// Whether the operator has also listed the address without TLS.
    pub allows_plain: bool,
}

/// A listening socket.
#[derive(Debug)]
pub struct Listener {
    /// The listening socket. Despite its type it may also be a Unix socket: the runtime only
    /// accepts connections on it.
    pub socket: TcpListener,
    /// Which protocols and pages it serves.
    pub listener_kind: ListenerKind,
    /// How it secures its connections, if it does.
    pub tls: Option<ListenerTls>,
    /// The client address.
    pub address: String,
    /// The URL from the settings, with the port that the socket has.
    pub url: Url,
    /// Where a browser finds the dashboard, if this listener serves it on a port.
    pub dashboard_url: Option<String>,
}

impl Listener {
    /// Describes what is served at which address, for the log.
    pub fn describe(&self) -> String {
        format!("{} on {}", self.listener_kind.what(), self.address)
    }
}

/// Opens a socket for each address of the settings. `acceptor` is needed if any of them has TLS.
pub fn open(
    config: &Config,
    acceptor: Option<&Arc<TlsAcceptor>>,
) -> Result<Vec<Listener>, StartError> {
    let (clients, http) = if config.listen_http.is_empty() {
        (ListenerKind::AllProtocols, &[][..])
    } else {
        (ListenerKind::GrpcAndNative, &config.listen_http[..])
    };
    let (metrics, peers) = (&config.listen_metrics, &config.listen_peer);
    let all = [&config.listen_client, http, metrics, peers].concat();
    let mut listeners = Vec::new();
    for (listener_kind, urls) in [
        (clients, &config.listen_client[..]),
        (ListenerKind::Http, http),
        (ListenerKind::Metrics, &config.listen_metrics),
    ] {
        for url in urls {
            // As in etcd, one socket serves an address that is listed both with and without TLS.
            let is_twin = |other: &Url| other.address == url.address && other.secure != url.secure;
            let has_twin =
                urls.iter().any(is_twin) && !matches!(url.address, Address::Tcp { port: 0, .. });
            if has_twin && !url.secure {
                continue;
            }
            let tls = url.secure.then(|| ListenerTls {
                acceptor: Arc::clone(acceptor.expect("the flags were checked for a certificate")),
                allows_plain: has_twin,
            });
            let (socket, address) = open_listener(url, &all, config.reuse_port)?;
            let has_dashboard = config.serves_dashboard()
                && matches!(
                    listener_kind,
                    ListenerKind::AllProtocols | ListenerKind::Http
                );
            let bound = socket.local_addr().ok();
            let dashboard_url = bound
                .filter(|_| has_dashboard)
                .and_then(|bound| dashboard_url(url, bound, &config.advertise_client));
            listeners.push(Listener {
                socket,
                listener_kind,
                tls,
                address,
                url: with_bound_port(url, bound),
                dashboard_url,
            });
        }
    }
    Ok(listeners)
}

/// Returns `url` with the port of its socket, which the kernel chooses if the URL has port 0.
fn with_bound_port(url: &Url, bound: Option<SocketAddr>) -> Url {
    let mut url = url.clone();
    if let (Address::Tcp { port, .. }, Some(bound)) = (&mut url.address, bound) {
        *port = bound.port();
    }
    url
}

/// Returns the address of the dashboard on the socket of `url`. It keeps the name of the host, which a
/// certificate is more likely to list than the IP address.
fn dashboard_url(url: &Url, bound: SocketAddr, advertised: &[Url]) -> Option<String> {
    let host_of = |url: &Url| match &url.address {
        Address::Tcp { host, .. } => Some(host.clone()),
        Address::Unix(_) => None,
    };
    let mut host = host_of(url)?;
    // Browsers refuse to connect to a wildcard.
    if bound.ip().is_unspecified() {
        let is_usable = |host: &String| {
            let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
            !host.is_empty() && !ip.is_ok_and(|ip| ip.is_unspecified())
        };
        let same = advertised
            .iter()
            .filter(|other| other.port() == Some(bound.port()));
        let found = same.filter_map(host_of).find(is_usable);
        host = found.unwrap_or_else(|| "localhost".to_owned());
    }
    let scheme = if url.secure { "https" } else { "http" };
    Some(format!("{scheme}://{host}:{}/ui", bound.port()))
}

/// A socket on which the other members connect.
#[derive(Debug)]
pub struct PeerListener {
    /// Despite its type it may be a Unix socket.
    pub socket: TcpListener,
    /// Whether it has TLS.
    pub secure: bool,
}

/// Opens the sockets for the other members.
pub fn open_for_peers(urls: &[Url], reuse_port: bool) -> Result<Vec<PeerListener>, StartError> {
    let open = |url: &Url| {
        let (socket, _) = open_listener(url, urls, reuse_port)?;
        let secure = url.secure;
        Ok(PeerListener { socket, secure })
    };
    urls.iter().map(open).collect()
}

/// Opens the socket of one of `all` the URLs; also returns its address for the log.
fn open_listener(
    url: &Url,
    all: &[Url],
    reuse_port: bool,
) -> Result<(TcpListener, String), StartError> {
    let open = || -> io::Result<(TcpListener, String)> {
        let (listener, shown) = match &url.address {
            Address::Tcp { host, port } => {
                let mut address = addresses(host, *port)?[0];
                let listener = if address.ip().is_unspecified() {
                    bind_wildcard(address, all, reuse_port)?
                } else {
                    bind(address, false, reuse_port)?
                };
                // Accepted sockets inherit this setting. A watch may be silent forever; only
                // keepalive distinguishes a vanished client from one that has nothing to receive.
                SockRef::from(&listener).set_tcp_keepalive(&KEEP_ALIVE)?;
                address.set_port(listener.local_addr()?.port());
                (listener, address.to_string())
            }
            Address::Unix(path) => (bind_unix(path)?, url.to_string()),
        };
        // The standard library allows fewer waiting clients. Listening again changes only that.
        SockRef::from(&listener).listen(BACKLOG)?;
        Ok((listener, shown))
    };
    open().map_err(|error| StartError::Listen {
        url: url.to_string(),
        error,
    })
}

/// Returns the addresses of a host, at least one. A server listens on the first one, which is an IPv4
/// address if the host has one, as in etcd.
pub fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    // In a URL, the `%` before the zone of an IPv6 address is written as `%25`.
    let host = match host.split_once("%25") {
        Some((address, zone)) if !zone.is_empty() => format!("{address}%{zone}"),
        _ => host.to_owned(),
    };
    let mut addresses: Vec<SocketAddr> = match (&*host, port).to_socket_addrs() {
        // A container that was built from nothing may have no /etc/hosts.
        Err(_) if host.eq_ignore_ascii_case("localhost") => {
            vec![(Ipv4Addr::LOCALHOST, port).into()]
        }
        addresses => addresses?.map(unmapped).collect(),
    };
    if addresses.is_empty() {
        let error = "the host has no address";
        return Err(io::Error::new(io::ErrorKind::NotFound, error));
    }
    addresses.sort_by_key(SocketAddr::is_ipv6);
    Ok(addresses)
}

/// Turns an IPv4-mapped address, such as `::ffff:10.0.0.1`, into the IPv4 address.
pub fn unmapped(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Binds `0.0.0.0` or `[::]`. As in etcd, either stands for all addresses of both families, unless
/// one of `all` the URLs needs the port in the other family.
fn bind_wildcard(wildcard: SocketAddr, all: &[Url], reuse_port: bool) -> io::Result<TcpListener> {
    let port = wildcard.port();
    let is_in_other_family = |url: &Url| match &url.address {
        Address::Tcp { host, .. } if port != 0 && url.port() == Some(port) => {
            addresses(host, port).is_ok_and(|found| found[0].is_ipv6() != wildcard.is_ipv6())
        }
        _ => false,
    };
    if all.iter().any(is_in_other_family) {
        return bind(wildcard, true, reuse_port);
    }
    let error = match bind((Ipv6Addr::UNSPECIFIED, port).into(), false, reuse_port) {
        Ok(listener) => return Ok(listener),
        Err(error) => error,
    };
    let is_in_use = error.kind() == io::ErrorKind::AddrInUse;
    if is_in_use && wildcard.is_ipv6() {
        return Err(error);
    }
    // The machine has no IPv6, or another program has the port there.
    let ipv4 = (Ipv4Addr::UNSPECIFIED, port).into();
    let listener = if is_in_use {
        try_bind(ipv4, false, reuse_port)?
    } else {
        bind(ipv4, false, reuse_port)?
    };
    if is_in_use || wildcard.is_ipv6() {
        crate::log_warn!("{wildcard} serves only IPv4, because IPv6 is not available: {error}");
    }
    Ok(listener)
}

/// How long a port may stay in use by a server that has already ended.
const BIND_RETRY_TIME: Duration = Duration::from_secs(3);

/// Binds an address. Retries for a while if the address is in use: after a server was killed, the
/// kernel closes the sockets held by its io_uring rings only after the process has been reaped.
fn bind(address: SocketAddr, only_v6: bool, reuse_port: bool) -> io::Result<TcpListener> {
    let begin = Instant::now();
    loop {
        match try_bind(address, only_v6, reuse_port) {
            Err(error)
                if error.kind() == io::ErrorKind::AddrInUse
                    && begin.elapsed() < BIND_RETRY_TIME =>
            {
                std::thread::sleep(Duration::from_millis(5));
            }
            result => return result,
        }
    }
}

/// Binds a Unix socket. Replaces a socket that a dead server left behind, but neither a socket in
/// use nor any other file.
fn bind_unix(path: &str) -> io::Result<TcpListener> {
    let begin = Instant::now();
    while std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
        match UnixStream::connect(path) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                std::fs::remove_file(path)?;
            }
            // As with ports, the kernel may still hold the socket for a server that was killed.
            _ if begin.elapsed() < BIND_RETRY_TIME => std::thread::sleep(Duration::from_millis(5)),
            _ => return Err(io::ErrorKind::AddrInUse.into()),
        }
    }
    Ok(OwnedFd::from(UnixListener::bind(path)?).into())
}

/// Binds an address. With `only_v6`, `[::]` excludes IPv4; with `reuse_port`, other processes may
/// bind the port as well.
fn try_bind(address: SocketAddr, only_v6: bool, reuse_port: bool) -> io::Result<TcpListener> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if reuse_port {
        socket.set_reuse_port(true)?;
    }
    if address.is_ipv6() {
        socket.set_only_v6(only_v6)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::{Address, Url, dashboard_url};

    #[test]
    fn the_dashboard_has_an_address_that_a_browser_can_open() {
        let url = |host: &str, port| Url {
            secure: true,
            address: Address::Tcp {
                host: host.to_owned(),
                port,
            },
        };
        for (host, bound, advertised, expected) in [
            ("db", "10.0.0.1:7", url("other", 7), "db"),
            ("[::1]", "[::1]:7", url("other", 7), "[::1]"),
            ("0.0.0.0", "[::]:7", url("other", 7), "other"),
            ("0.0.0.0", "0.0.0.0:7", url("proxy", 8), "localhost"),
            ("[::]", "[::]:7", url("[::]", 7), "localhost"),
        ] {
            let found = dashboard_url(&url(host, 0), bound.parse().unwrap(), &[advertised]);
            assert_eq!(found, Some(format!("https://{expected}:7/ui")));
        }
    }
}
