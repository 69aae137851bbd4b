//! Opens a connection to another member, and reads the frames of any connection.

use super::failure::PeerFailure;
use super::local::LocalMember;
use super::stream::PeerStream;
use crate::config::{Address, Url};
use crate::logger;
use crate::runtime::network::listen;
use crate::runtime::tls::TlsContext;
use quoin_node::peer::cluster_version::MEMBER_CHANGES;
use quoin_node::peer::frame::{Frame, HEADER_BYTES, Header, Hello};
use quoin_node::peer::member_frame::{Opening, Purpose, Welcome};
use quoin_state::limits;
use quoin_transport::{Endpoint, connect_unix};
use socket2::SockRef;
use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Both sides of a new connection must complete the handshake and send their first frame within this
/// time.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// More than any first frame takes.
const HELLO_BYTES_MAX: u64 = 4 << 10;

/// More than the frames take that follow the first one.
const OPENING_BYTES_MAX: u64 = 1 << 20;

/// The memory that is allocated for the body of a frame before it arrives. Longer bodies get more
/// only as their bytes arrive, because the other side may announce a long frame and never send it.
pub const BODY_BYTES_ALLOCATED: usize = limits::MIB;

/// Prepares a new connection, with a handshake if it is `secure`. `host` is the host that this member
/// has dialled, if it has opened the connection.
pub fn open_stream(
    socket: TcpStream,
    tls: Option<&TlsContext>,
    secure: bool,
    host: Option<&str>,
    deadline: Instant,
) -> io::Result<PeerStream> {
    if !SockRef::from(&socket).local_addr()?.is_unix() {
        socket.set_nodelay(true)?;
    }
    socket.set_write_timeout(Some(HELLO_TIMEOUT))?;
    match tls {
        _ if !secure => Ok(PeerStream::plain(socket)),
        Some(tls) => PeerStream::secure(socket, tls, host, deadline),
        None => Err(io::Error::other(
            "its URL asks for TLS, and this member has no --peer-cert-file or --peer-auto-tls",
        )),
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

/// A connection whose two ends have accepted each other.
pub struct Introduced {
    pub stream: PeerStream,
    hello: Hello,
    /// `None` if the other member runs a release before cluster version 3.
    pub welcome: Option<Welcome>,
}

impl Introduced {
    /// Says what the connection is for. Earlier releases know only one purpose, to send.
    pub fn state(self, local: &LocalMember, purpose: Purpose) -> Result<PeerStream, PeerFailure> {
        if self.welcome.is_some() {
            let roster = local.roster();
            let urls = roster.member(local.id).map(|own| own.peer_urls.clone());
            let opening = Opening::Purpose(purpose, urls.unwrap_or_default());
            send_opening(&self.stream, &self.hello, &opening)?;
        }
        Ok(self.stream)
    }
}

/// Sends a frame after the hello.
pub fn send_opening(stream: &PeerStream, hello: &Hello, opening: &Opening) -> io::Result<()> {
    let mut bytes = Vec::new();
    hello.encode_opening(opening, &mut bytes);
    stream.write_all(&bytes)
}

/// Connects to the first URL that accepts the connection, and exchanges hellos. Also returns the
/// time by which the other side must have sent the rest of its introduction.
pub fn greet(
    urls: &[Url],
    tls: Option<&TlsContext>,
    hello: &Hello,
) -> Result<(PeerStream, Hello, Instant), PeerFailure> {
    let attempts = urls.iter().map(|url| {
        let socket = dial(&url.address)?;
        let (text, deadline) = (url.to_string(), Instant::now() + HELLO_TIMEOUT);
        let host = Endpoint::parse(&text)?.host();
        let stream = open_stream(socket, tls, url.secure, Some(host), deadline)?;
        Ok((stream, deadline))
    });
    let (stream, deadline) = first_success(attempts)?;
    let mut bytes = Vec::new();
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
    Ok((stream, answer, deadline))
}

/// Connects to another member, and introduces this one. Ends the process if the cluster refuses this
/// member's data directory.
pub fn connect(urls: &[Url], local: &LocalMember, to: u64) -> Result<Introduced, PeerFailure> {
    let hello = local.hello(to);
    let (stream, answer, deadline) = greet(urls, local.tls.as_deref(), &hello)?;
    if let Some(mismatch) = PeerFailure::mismatch(&hello, &answer, to, answer.from) {
        return Err(mismatch);
    }
    if answer.to != hello.from {
        return Err(PeerFailure::Unexpected);
    }
    check_versions(&hello, &answer)?;
    if ![0, hello.directory].contains(&answer.directory) {
        if local
            .directories
            .refused_by(to, local.roster().members.len())
        {
            logger::fatal(format_args!("{}", PeerFailure::LostData(local.id)));
        }
        // It is probably the other member whose directory has been replaced.
        return Err(PeerFailure::LostData(to));
    }
    let mut welcome = None;
    if answer.supported_version >= MEMBER_CHANGES {
        let Opening::Welcome(found) = read_opening(&stream, deadline)? else {
            return Err(PeerFailure::Unexpected);
        };
        // Ids follow from URLs, so a server with other data can have the ids of a member.
        if ![0, found.directory].contains(&local.directory_of(to)) {
            return Err(if found.is_removed {
                PeerFailure::Forced(to)
            } else {
                PeerFailure::LostData(to)
            });
        }
        if found.is_removed {
            local.is_removed.store(true, Ordering::Relaxed);
            return Err(PeerFailure::Removed(local.id));
        }
        welcome = Some(found);
    }
    match answer.directory {
        0 if local.directories.takes_part() => {}
        0 => return Err(PeerFailure::NotRecorded),
        _ => local.store_confirmation(to),
    }
    Ok(Introduced {
        stream,
        hello,
        welcome,
    })
}

/// Opens a socket. Despite its type it may be a Unix socket.
fn dial(address: &Address) -> io::Result<TcpStream> {
    match address {
        Address::Unix(path) => connect_unix(path, Instant::now() + HELLO_TIMEOUT),
        Address::Tcp { host, port } => connect_any(&listen::addresses(host, *port)?),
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
        Frame::Opening(_) | Frame::Message(_) => Err(PeerFailure::Unexpected),
    }
}

/// Reads a frame that follows the hello.
pub fn read_opening(stream: &PeerStream, deadline: Instant) -> Result<Opening, PeerFailure> {
    match read_frame(&mut stream.reader(Some(deadline)).take(OPENING_BYTES_MAX))? {
        Frame::Opening(opening) => Ok(opening),
        Frame::Hello(_) | Frame::Message(_) => Err(PeerFailure::Unexpected),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_node::messages::ClusterId;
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
