//! What both ends of a new connection do on their threads: the handshake, and the first frames.

use super::failure::PeerFailure;
use super::stream::PeerStream;
use crate::runtime::tls::TlsContext;
use quoin_node_base::cluster_version::MINIMUM;
use quoin_replica::peer::frame::{Frame, HEADER_BYTES, Header, Hello};
use quoin_replica::peer::member_frame::Opening;
use quoin_state::limits;
use socket2::SockRef;
use std::io::{self, ErrorKind, Read};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The most bytes that are read for the first frame of a connection. Every valid hello is shorter.
const HELLO_BYTES_MAX: u64 = 4 << 10;

/// The most bytes that are read for one of the opening frames, which follow the hello.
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
    let left = deadline.saturating_duration_since(Instant::now());
    socket.set_write_timeout(Some(left.max(Duration::from_millis(1))))?;
    match tls {
        _ if !secure => Ok(PeerStream::plain(socket)),
        Some(tls) => PeerStream::secure(socket, tls, host, deadline),
        None => Err(io::Error::other(
            "its URL asks for TLS, and this member has no --peer-cert-file or --peer-auto-tls",
        )),
    }
}

/// Checks that the other side supports the lowest cluster version. What its store says does not matter.
pub fn check_minimum(other: &Hello) -> Result<(), PeerFailure> {
    if other.supported_version < MINIMUM {
        return Err(PeerFailure::BelowMinimum(other.supported_version));
    }
    Ok(())
}

/// Checks that both sides support the cluster version.
pub fn check_versions(own: &Hello, other: &Hello) -> Result<(), PeerFailure> {
    check_minimum(other)?;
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

/// Sends a frame after the hello.
pub fn send_opening(stream: &PeerStream, hello: &Hello, opening: &Opening) -> io::Result<()> {
    let mut bytes = Vec::new();
    hello.encode_opening(opening, &mut bytes);
    stream.write_all(&bytes)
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

/// The only byte with which a server answers a member's hello while it takes no part in the
/// cluster. If it just closed the connection, the member could not tell it from a proxy that cannot
/// reach its target. The byte cannot be mistaken for a hello: a frame begins with the length of its
/// body, which is 0 for a hello.
pub const DECLINED: u8 = 0xff;

/// How the other side begins a connection.
pub enum FirstBytes {
    /// As a member does.
    Hello(Hello),
    /// With an HTTP request that changes nothing. Its first four bytes have been read.
    HttpQuestion,
    /// With another HTTP request, or with an HTTP response.
    OtherHttp,
    /// With [`DECLINED`].
    Declined,
    /// It has closed the connection without a byte.
    Closed,
    /// It has sent nothing before the deadline.
    Late,
}

/// Reads the first frame of the other side, or finds out what it sends instead.
pub fn read_first(stream: &PeerStream, deadline: Instant) -> Result<FirstBytes, PeerFailure> {
    let mut reader = stream.reader(Some(deadline)).take(HELLO_BYTES_MAX);
    let mut first = [0; 4];
    match reader.read_exact(&mut first[..1]).map_err(PeerFailure::Io) {
        Ok(()) if first[0] == DECLINED => return Ok(FirstBytes::Declined),
        Ok(()) => reader.read_exact(&mut first[1..])?,
        Err(failure) if failure.is_ended() => return Ok(FirstBytes::Closed),
        Err(PeerFailure::Io(error)) if error.kind() == ErrorKind::TimedOut => {
            return Ok(FirstBytes::Late);
        }
        Err(failure) => return Err(failure),
    }
    // No valid frame can be mistaken for HTTP. A frame begins with the length of its body, and each
    // of these texts, read as a length, exceeds the limit for a body.
    match &first {
        b"GET " | b"HEAD" | b"OPTI" => Ok(FirstBytes::HttpQuestion),
        b"HTTP" | b"POST" | b"PUT " | b"PRI " | b"CONN" | b"<htm" => Ok(FirstBytes::OtherHttp),
        _ => match read_frame(&mut first.chain(reader)).map_err(PeerFailure::in_hello)? {
            Frame::Hello(hello) => Ok(FirstBytes::Hello(hello)),
            Frame::Opening(_) | Frame::Message(_) | Frame::Signal(_) => {
                Err(PeerFailure::Unexpected)
            }
        },
    }
}

/// Reads a frame that follows the hello.
pub fn read_opening(stream: &PeerStream, deadline: Instant) -> Result<Opening, PeerFailure> {
    match read_frame(&mut stream.reader(Some(deadline)).take(OPENING_BYTES_MAX))? {
        Frame::Opening(opening) => Ok(opening),
        Frame::Hello(_) | Frame::Message(_) | Frame::Signal(_) => Err(PeerFailure::Unexpected),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_etcd::ids::ClusterId;
    use quoin_etcd::ids::MemberId;

    #[test]
    fn a_member_that_is_too_old_is_refused_on_both_sides() {
        let hello = |from, supported_version, cluster_version| Hello {
            cluster: ClusterId(7),
            from: MemberId(from),
            to: MemberId(3 - from),
            supported_version,
            cluster_version,
            directory: None,
        };
        let checked =
            |own, other| check_versions(&own, &other).map_err(|failure| failure.to_string());
        for (one, other) in [
            (hello(1, 8, 7), hello(2, 7, 7)),
            // The store of the second member is from an older release, or has not caught up yet.
            (hello(1, 8, 7), hello(2, 7, 2)),
            (hello(1, 8, 8), hello(2, 8, 0)),
        ] {
            assert_eq!(checked(one, other), Ok(()));
            assert_eq!(checked(other, one), Ok(()));
        }
        let refusal = checked(hello(1, 8, 0), hello(2, 6, 6)).unwrap_err();
        assert!(refusal.contains("to 0.10.0 first"), "{refusal}");
        let (new, old) = (hello(1, 8, 8), hello(2, 7, 7));
        let expected = "member 2 supports cluster version 7, and the cluster has version 8: start a \
                        newer release of quoin on that member";
        assert_eq!(checked(new, old), Err(expected.to_owned()));
        assert_eq!(checked(old, new), Err(expected.to_owned()));
    }
}
