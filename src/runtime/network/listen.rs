//! Listening sockets, which are opened at startup.
//!
//! The executor's own `bind` silently lets several processes share a port. These sockets are opened
//! by the standard library instead, which fails if another server has the port.

use crate::runtime::config::{Address, Config, Url};
use crate::runtime::network::tls::acceptor::TlsAcceptor;
use crate::runtime::start_error::StartError;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs};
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
    /// Everything except HTTP/1.1, which has a listener of its own.
    GrpcAndNative,
    /// HTTP/1.1.
    Http1,
    /// HTTP/1.1, for metrics and health only.
    Metrics,
}

impl ListenerKind {
    /// Whether the listener serves only HTTP/1.1.
    pub fn is_http_only(self) -> bool {
        matches!(self, ListenerKind::Http1 | ListenerKind::Metrics)
    }

    /// Describes what the listener serves, for the log.
    fn what(self) -> &'static str {
        match self {
            ListenerKind::AllProtocols | ListenerKind::GrpcAndNative => "client requests",
            ListenerKind::Http1 => "client requests over HTTP/1.1",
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
    /// The address for clients.
    address: String,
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
    let (clients, http) = match config.listen_http.is_empty() {
        true => (ListenerKind::AllProtocols, &[][..]),
        false => (ListenerKind::GrpcAndNative, &config.listen_http[..]),
    };
    let mut listeners = Vec::new();
    for (listener_kind, urls) in [
        (clients, &config.listen_client[..]),
        (ListenerKind::Http1, http),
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
            let socket = open_listener(url, config.reuse_port)?;
            // A Unix socket has no IP address, so its URL is shown instead.
            let address = socket.local_addr();
            let address = address.map_or_else(|_| url.to_string(), |address| address.to_string());
            listeners.push(Listener {
                socket,
                listener_kind,
                tls,
                address,
            });
        }
    }
    Ok(listeners)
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
    let urls = urls.iter();
    urls.map(|url| {
        Ok(PeerListener {
            socket: open_listener(url, reuse_port)?,
            secure: url.secure,
        })
    })
    .collect()
}

fn open_listener(url: &Url, reuse_port: bool) -> Result<TcpListener, StartError> {
    let open = || -> io::Result<TcpListener> {
        let listener = match &url.address {
            Address::Tcp { host, port } => {
                let listener = bind(addresses(host, *port)?[0], reuse_port)?;
                // Accepted sockets inherit this setting. A watch may be silent forever; only
                // keepalive distinguishes a vanished client from one that has nothing to receive.
                SockRef::from(&listener).set_tcp_keepalive(&KEEP_ALIVE)?;
                listener
            }
            Address::Unix(path) => bind_unix(path)?,
        };
        // The standard library allows fewer waiting clients. Listening again changes only that.
        SockRef::from(&listener).listen(BACKLOG)?;
        Ok(listener)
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
    let mut addresses: Vec<SocketAddr> = match (host, port).to_socket_addrs() {
        // A container that was built from nothing may have no /etc/hosts.
        Err(_) if host == "localhost" => vec![(Ipv4Addr::LOCALHOST, port).into()],
        addresses => addresses?.collect(),
    };
    if addresses.is_empty() {
        let error = "the host has no address";
        return Err(io::Error::new(io::ErrorKind::NotFound, error));
    }
    addresses.sort_by_key(SocketAddr::is_ipv6);
    Ok(addresses)
}

/// How long a port may stay in use by a server that has already ended.
const BIND_RETRY_TIME: Duration = Duration::from_secs(3);

/// Binds an address. Retries for a while if the address is in use: after a server was killed, the
/// kernel closes the sockets held by its io_uring rings only after the process has been reaped.
fn bind(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let begin = Instant::now();
    loop {
        let bound = match reuse_port {
            true => bind_shared(address),
            false => TcpListener::bind(address),
        };
        match bound {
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

/// Binds a port that other processes may bind as well.
fn bind_shared(address: SocketAddr) -> io::Result<TcpListener> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
