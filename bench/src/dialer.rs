//! The addresses of the servers, and how connections to them are opened.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quoin_client::{Account, BlockingClient, Client, ClientOptions, Security, TlsOptions};
use quoin_transport::{
    AsyncStream, BlockingStream, Connector, Endpoint, Location, Protocol, Session,
    with_default_scheme,
};

use crate::environment::Environment;
use crate::login::User;
use crate::values::items;

/// The flags for TLS; the names are etcdctl's.
#[derive(Debug, clap::Args)]
pub struct TlsArgs {
    /// TLS: the CA bundle that verifies servers [default: ETCDCTL_CACERT, or the system's CAs]
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// TLS: the client certificate [default: ETCDCTL_CERT]
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// TLS: the private key for --cert [default: ETCDCTL_KEY]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// TLS: does not verify server certificates
    #[arg(long)]
    insecure_skip_tls_verify: bool,
}

impl TlsArgs {
    /// Returns these flags, with the variables in place of the missing ones.
    pub(crate) fn complete(&self, environment: &mut Environment) -> TlsArgs {
        let mut file = |flag: &Option<PathBuf>, suffix: &str| {
            let value = environment.flag_or_variable(flag.clone(), suffix);
            value.map(PathBuf::from)
        };
        TlsArgs {
            cacert: file(&self.cacert, "CACERT"),
            cert: file(&self.cert, "CERT"),
            key: file(&self.key, "KEY"),
            insecure_skip_tls_verify: self.insecure_skip_tls_verify,
        }
    }
}

/// Opens connections. The default uses no TLS and no user.
#[derive(Debug, Clone, Default)]
pub struct Dialer {
    security: Security,
    /// The URLs of the servers that have TLS.
    secure: BTreeMap<SocketAddr, String>,
    /// The user that each connection logs in as, if any.
    pub user: Option<User>,
    /// The token that the native connections of a load share.
    pub account: Option<Arc<Account>>,
    /// Whether the tool's own driver opens sessions, to measure their cost; only for puts without a user.
    pub has_sessions: bool,
    /// The prefix to which `--prefix` confines all requests; empty without that flag.
    pub key_prefix: String,
}

impl Dialer {
    /// Makes the connections log in.
    pub fn set_user(&mut self, user: User) {
        self.security = self
            .security
            .clone()
            .with_user(&user.name, &user.password)
            .sharing_token();
        self.account = self.security.account();
        self.user = Some(user);
    }

    /// Reads a list of endpoints and the flags for TLS; also returns the addresses.
    pub fn from_args(list: &str, args: &TlsArgs) -> Result<(Dialer, Vec<SocketAddr>), String> {
        let mut tls = TlsOptions::default();
        if let Some(path) = &args.cacert {
            tls = tls.ca_file(path);
        }
        match (&args.cert, &args.key) {
            (Some(cert), Some(key)) => tls = tls.identity_files(cert, key),
            (None, None) => {}
            _ => return Err("--cert and --key must be given together".into()),
        }
        if args.insecure_skip_tls_verify {
            tls = tls.insecure_skip_verify();
        }
        if items(list).next().is_none() {
            return Err("--endpoints: the list is empty (expected: host:port,...)".into());
        }
        let secure = args.cacert.is_some() || args.cert.is_some() || args.insecure_skip_tls_verify;
        let urls = items(list).map(|at| with_default_scheme(at, secure));
        Dialer::new(urls, tls)
    }

    /// Resolves the endpoints; `tls` applies to those with `https://`.
    pub fn new(
        endpoints: impl IntoIterator<Item = String>,
        tls: TlsOptions,
    ) -> Result<(Dialer, Vec<SocketAddr>), String> {
        let mut dialer = Dialer::default();
        let mut addresses = Vec::new();
        for text in endpoints {
            let refuse = |error| format!("--endpoints {text}: {error} (expected: host:port)");
            let endpoint = Endpoint::parse(&text).map_err(refuse)?;
            let Location::Tcp(host_port) = endpoint.location else {
                return Err(format!("--endpoints {text}: loads need a TCP address"));
            };
            let address = host_port.to_socket_addrs().map_err(refuse)?.next();
            let address =
                address.ok_or_else(|| format!("--endpoints {text}: the name has no address"))?;
            addresses.push(address);
            if endpoint.secure {
                dialer.secure.insert(address, text);
            }
        }
        if !dialer.secure.is_empty() {
            let security = Security::default().with_tls(tls);
            dialer.security = security.map_err(|error| error.to_string())?;
        }
        Ok((dialer, addresses))
    }

    /// Whether connections need neither TLS nor a login.
    pub fn is_plain(&self) -> bool {
        self.secure.is_empty() && self.user.is_none()
    }

    /// Returns the key that is read to test a connection.
    pub fn probe_key(&self) -> Vec<u8> {
        format!("{}quoin-bench", self.key_prefix).into_bytes()
    }

    /// Returns the server as a report names it.
    pub fn describe(&self, server: SocketAddr) -> String {
        let url = self.secure.get(&server).cloned();
        url.unwrap_or_else(|| server.to_string())
    }

    /// Opens a blocking connection, on which a read waits for at most `limit`.
    pub fn open(&self, server: SocketAddr, limit: Duration) -> io::Result<BlockingStream> {
        self.open_for(Protocol::Native, server, limit)
    }

    /// Like [`Dialer::open`], for any protocol.
    pub fn open_for(
        &self,
        protocol: Protocol,
        server: SocketAddr,
        limit: Duration,
    ) -> io::Result<BlockingStream> {
        let socket = TcpStream::connect_timeout(&server, limit)?;
        socket.set_nodelay(true)?;
        let session = self.session(server, protocol)?;
        let stream = BlockingStream::over(socket, session, Instant::now() + limit)?;
        stream.socket().set_read_timeout(Some(limit))?;
        Ok(stream)
    }

    /// Opens a connection for HTTP/2.
    pub async fn open_http2(&self, server: SocketAddr) -> io::Result<AsyncStream> {
        self.open_async(Protocol::Http2, server).await
    }

    /// Like [`Dialer::open_http2`], for any protocol.
    pub async fn open_async(
        &self,
        protocol: Protocol,
        server: SocketAddr,
    ) -> io::Result<AsyncStream> {
        let socket = tokio::net::TcpStream::connect(server).await?;
        socket.set_nodelay(true)?;
        AsyncStream::over(socket, self.session(server, protocol)?).await
    }

    /// Returns the URL of a server.
    pub fn url(&self, server: SocketAddr) -> String {
        let url = self.secure.get(&server).cloned();
        url.unwrap_or_else(|| format!("http://{server}"))
    }

    /// Returns a client of the library, which tries the servers in this order.
    pub fn client(&self, servers: &[SocketAddr], deadline: Duration) -> Client {
        let urls = servers.iter().map(|server| self.url(*server));
        let mut options = ClientOptions::default();
        options.deadline = deadline;
        Client::with_security(urls, options, &self.security)
    }

    /// Like [`Dialer::client`], for threads and with the library's deadline.
    pub fn blocking_client(&self, servers: &[SocketAddr]) -> BlockingClient {
        let urls = servers.iter().map(|server| self.url(*server));
        BlockingClient::with_security(urls, ClientOptions::default(), &self.security)
    }

    fn session(
        &self,
        server: SocketAddr,
        protocol: Protocol,
    ) -> io::Result<Option<Box<dyn Session>>> {
        match self.secure.get(&server) {
            Some(url) => Connector::from(&self.security).begin(&Endpoint::parse(url)?, protocol),
            None => Ok(None),
        }
    }
}
