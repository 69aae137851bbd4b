//! The code that both ends of a connection between members share.

use super::directories::Directories;
use super::stream::PeerStream;
use crate::limits;
use crate::node::messages::ClusterId;
use crate::node::peer::cluster_version::{SUPPORTED, cluster_version};
use crate::node::peer::frame::{Frame, FrameError, HEADER_BYTES, Header, Hello};
use crate::runtime::config::{Address, Url};
use crate::runtime::network::listen;
use crate::runtime::tls::TlsContext;
use crate::transport::{Endpoint, connect_unix};
use quoin_storage::tree::TreeHandle;
use socket2::SockRef;
use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Both sides of a new connection must complete the handshake and send their first frame within this
/// time.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// More than any first frame takes.
const HELLO_BYTES_MAX: u64 = 4 << 10;

/// The memory that is allocated for the body of a frame before it arrives. Longer bodies get more
/// only as their bytes arrive, because the other side may announce a long frame and never send it.
const BODY_BYTES_ALLOCATED: usize = limits::MIB;

/// This member, as it introduces itself to the others.
#[derive(Clone)]
pub struct LocalMember {
    pub cluster: ClusterId,
    pub id: u64,
    /// The ids of all members.
    pub members: Vec<u64>,
    /// The store, which contains the cluster version.
    pub tree: TreeHandle,
    pub directories: Arc<Directories>,
    pub tls: Option<Arc<TlsContext>>,
}

impl LocalMember {
    /// Prepares a new connection, with a handshake if it is `secure`. `host` is the host that this
    /// member has dialled, if it has opened the connection.
    pub fn open_stream(
        &self,
        socket: TcpStream,
        (secure, host): (bool, Option<&str>),
        deadline: Instant,
    ) -> io::Result<PeerStream> {
        if !SockRef::from(&socket).local_addr()?.is_unix() {
            socket.set_nodelay(true)?;
        }
        socket.set_write_timeout(Some(HELLO_TIMEOUT))?;
        if !secure {
            return Ok(PeerStream::plain(socket));
        }
        let tls = self
            .tls
            .as_ref()
            .expect("the URLs were checked for a certificate");
        PeerStream::secure(socket, tls, host, deadline)
    }

    /// Returns the first frame for another member.
    pub fn hello(&self, to: u64) -> Hello {
        let members = self.members.iter().copied();
        let reader = self.tree.reader();
        let version = reader.and_then(|reader| cluster_version(&reader.pin(), members).ok());
        Hello {
            cluster: self.cluster,
            from: self.id,
            to,
            supported_version: SUPPORTED,
            cluster_version: version.unwrap_or(0),
            directory: self.directories.own(),
        }
    }
}

/// Checks that both sides support the cluster version.
pub fn check_versions(own: &Hello, other: &Hello) -> Result<(), PeerFailure> {
    let needed = own.cluster_version.max(other.cluster_version);
    match [own, other]
        .iter()
        .find(|side| side.supported_version < needed)
    {
        Some(side) => Err(PeerFailure::TooOld {
            member: side.from,
            supported: side.supported_version,
            needed,
        }),
        None => Ok(()),
    }
}

/// Connects to another member at the first URL that accepts the connection, and introduces this
/// member.
pub fn connect(urls: &[Url], local: &LocalMember, to: u64) -> Result<PeerStream, PeerFailure> {
    let attempts = urls.iter().map(|url| {
        let socket = dial(&url.address)?;
        let (text, deadline) = (url.to_string(), Instant::now() + HELLO_TIMEOUT);
        let host = Endpoint::parse(&text)?.host();
        let stream = local.open_stream(socket, (url.secure, Some(host)), deadline)?;
        Ok((stream, deadline))
    });
    let (stream, deadline) = first_success(attempts)?;
    let mut bytes = Vec::new();
    let hello = local.hello(to);
    hello.encode(&mut bytes);
    stream.write_all(&bytes)?;
    let answer =
        read_hello(&mut stream.reader(Some(deadline))).map_err(|failure| match failure {
            PeerFailure::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                let why =
                    "it has closed the connection without an answer; if it runs, its log says why";
                io::Error::new(error.kind(), why).into()
            }
            failure => failure,
        })?;
    if (answer.cluster, answer.to, answer.from) != (hello.cluster, hello.from, hello.to) {
        return Err(PeerFailure::Stranger(answer));
    }
    check_versions(&hello, &answer)?;
    match answer.directory {
        recorded if recorded == hello.directory => local.directories.recorded_by(to),
        0 if local.directories.takes_part() => {}
        0 => return Err(PeerFailure::NotRecorded),
        _ => {
            let must_stop = local.directories.refused_by(to, local.members.len());
            // Otherwise it is probably the other member whose directory has been replaced.
            let replaced = if must_stop { local.id } else { to };
            return Err(PeerFailure::LostData(replaced));
        }
    }
    Ok(stream)
}

/// Opens a socket. Despite its type it may be a Unix socket.
fn dial(address: &Address) -> io::Result<TcpStream> {
    match address {
        Address::Unix(path) => connect_unix(path, Instant::now() + HELLO_TIMEOUT),
        Address::Tcp { host, port } => {
            let socket = connect_any(&listen::addresses(host, *port)?)?;
            // Without this limit, the kernel would send lost packets again at ever longer intervals,
            // and after a long partition the other member would stay unreachable for up to two
            // minutes.
            SockRef::from(&socket).set_tcp_user_timeout(Some(HELLO_TIMEOUT))?;
            Ok(socket)
        }
    }
}

/// Connects to the first address that accepts the connection. A host can have several addresses, and
/// a member listens on only one of them.
fn connect_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let connect = |address| TcpStream::connect_timeout(address, HELLO_TIMEOUT);
    first_success(addresses.iter().map(connect))
}

/// Returns the first connection; if all attempts fail, returns the first error.
fn first_success<S>(attempts: impl Iterator<Item = io::Result<S>>) -> io::Result<S> {
    let mut first_error = None;
    for attempt in attempts {
        match attempt {
            Ok(stream) => return Ok(stream),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
}

/// Why a connection between members ends.
#[derive(Debug)]
pub enum PeerFailure {
    /// The connection broke.
    Io(io::Error),
    /// The other side sent something that is not a frame.
    Frame(FrameError),
    /// The same, for the first bytes of a connection.
    NoHello(FrameError),
    /// The other side is not a member of this cluster, or not the expected one.
    Stranger(Hello),
    /// One of the two members does not support the cluster version.
    TooOld {
        /// The member that does not support the cluster version.
        member: u64,
        /// The newest cluster version that this member supports.
        supported: u8,
        /// The cluster version.
        needed: u8,
    },
    /// The other member has not recorded the data directory of this one, which is new.
    NotRecorded,
    /// The member with this id has another data directory than before.
    LostData(u64),
    /// The other side sent a frame that is not allowed at this point.
    Unexpected,
}

impl PeerFailure {
    fn in_hello(self) -> PeerFailure {
        match self {
            PeerFailure::Frame(error) => PeerFailure::NoHello(error),
            other => other,
        }
    }

    /// Whether the other side's process has ended, or is ending: its system refuses connections, or
    /// closes them.
    pub fn is_ended(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
        let PeerFailure::Io(error) = self else {
            return false;
        };
        matches!(
            error.kind(),
            BrokenPipe | ConnectionRefused | ConnectionReset | UnexpectedEof
        )
    }

    /// Whether the reason is that `member` has lost its data.
    pub fn is_lost_data_of(&self, member: u64) -> bool {
        matches!(self, PeerFailure::LostData(id) if *id == member)
    }
}

impl From<io::Error> for PeerFailure {
    fn from(error: io::Error) -> PeerFailure {
        PeerFailure::Io(error)
    }
}

impl From<FrameError> for PeerFailure {
    fn from(error: FrameError) -> PeerFailure {
        PeerFailure::Frame(error)
    }
}

impl std::fmt::Display for PeerFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PeerFailure::Io(error) => error.fmt(f),
            PeerFailure::Frame(error) => error.fmt(f),
            PeerFailure::NoHello(error) => write!(
                f,
                "{error}; it is no member of quoin, or only one of the two ends uses https://"
            ),
            PeerFailure::Stranger(hello) => write!(
                f,
                "it is member {:x} of cluster {:x}, and tried to reach member {:x}: check that all \
                 members have the same --initial-cluster and --initial-cluster-token, and that all \
                 or none are restored from the same backup",
                hello.from, hello.cluster.0, hello.to
            ),
            PeerFailure::TooOld {
                member,
                supported,
                needed,
            } => write!(
                f,
                "member {member:x} supports cluster version {supported}, and the cluster has \
                 version {needed}: start a newer release of quoin on that member"
            ),
            PeerFailure::NotRecorded => f.write_str(
                "it cannot record the data directory of this new member: its disk is full, or it runs \
                 an older release of quoin",
            ),
            PeerFailure::LostData(member) => write!(
                f,
                "member {member:x} has another data directory than before, so it has lost its data, \
                 and the cluster refuses it (quoin explain 'A member has lost its data')"
            ),
            PeerFailure::Unexpected => f.write_str("it sent a frame of an unexpected kind"),
        }
    }
}

/// Reads the next frame.
pub fn read_frame(stream: &mut impl Read) -> Result<Frame, PeerFailure> {
    let mut head = [0; HEADER_BYTES];
    stream.read_exact(&mut head)?;
    let header = Header::decode(&head)?;
    let allocated = header.body_bytes().min(BODY_BYTES_ALLOCATED);
    let mut frame = Vec::with_capacity(HEADER_BYTES + allocated);
    frame.extend_from_slice(&head);
    let body_bytes = header.body_bytes() as u64;
    if stream.take(body_bytes).read_to_end(&mut frame)? < header.body_bytes() {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
    }
    Ok(header.frame(frame.into())?)
}

/// Reads the first frame of the other side.
pub fn read_hello(stream: &mut impl Read) -> Result<Hello, PeerFailure> {
    let frame = read_frame(&mut stream.take(HELLO_BYTES_MAX));
    match frame.map_err(PeerFailure::in_hello)? {
        Frame::Hello(hello) => Ok(hello),
        Frame::Message(_) => Err(PeerFailure::Unexpected),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};

    /// `localhost` usually has an IPv4 and an IPv6 address, and a member listens only on the first.
    #[test]
    fn a_host_is_reached_at_any_of_its_addresses() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let ipv4 = listener.local_addr().unwrap();
        let ipv6 = SocketAddr::from((Ipv6Addr::LOCALHOST, ipv4.port()));
        for addresses in [[ipv6, ipv4], [ipv4, ipv6]] {
            let stream = connect_any(&addresses).expect("one address accepts");
            assert_eq!(stream.peer_addr().unwrap(), ipv4);
        }
        assert!(connect_any(&[ipv6]).is_err());
    }

    #[test]
    fn a_member_that_is_too_old_is_refused_on_both_sides() {
        let hello = |from, supported_version, cluster_version| Hello {
            cluster: ClusterId(7),
            from,
            to: 3 - from,
            supported_version,
            cluster_version,
            directory: 0,
        };
        let checked =
            |own, other| check_versions(&own, &other).map_err(|failure| failure.to_string());
        for (one, other) in [
            (hello(1, 1, 0), hello(2, 0, 0)),
            (hello(1, 2, 1), hello(2, 1, 1)),
            // The second member has just started, and has not caught up yet.
            (hello(1, 2, 2), hello(2, 2, 0)),
        ] {
            assert_eq!(checked(one, other), Ok(()));
            assert_eq!(checked(other, one), Ok(()));
        }
        let (new, old) = (hello(1, 2, 2), hello(2, 1, 1));
        let expected = "member 2 supports cluster version 1, and the cluster has version 2: start a \
                        newer release of quoin on that member";
        assert_eq!(checked(new, old), Err(expected.to_owned()));
        assert_eq!(checked(old, new), Err(expected.to_owned()));
    }
}
