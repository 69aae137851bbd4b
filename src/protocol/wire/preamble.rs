//! The first bytes of a connection, which determine the protocol and its version.

use super::Malformed;
use super::layout::{CLIENT_PREAMBLE_BYTES, MAGIC, SERVER_PREAMBLE_BYTES, VERSION};
use std::fmt;

/// The protocol of a connection, according to its first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SniffedProtocol {
    /// quoin's native protocol.
    Native,
    /// HTTP/2 with prior knowledge, as gRPC uses it.
    Http2,
    /// HTTP/1.1.
    Http1,
    /// TLS.
    Tls,
    /// More bytes are needed.
    NeedMore,
    /// The first bytes belong to no known protocol.
    Unknown,
}

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const HTTP1_METHODS: [&[u8]; 9] = [
    b"GET ",
    b"POST ",
    b"PUT ",
    b"HEAD ",
    b"DELETE ",
    b"OPTIONS ",
    b"PATCH ",
    b"CONNECT ",
    b"TRACE ",
];

/// Determines the protocol of a connection. Needs at most 24 bytes.
pub fn sniff(bytes: &[u8]) -> SniffedProtocol {
    let mut undecided = false;
    let mut begins = |with: &[u8]| {
        undecided |= bytes.len() < with.len() && with.starts_with(bytes);
        bytes.starts_with(with)
    };
    if begins(&MAGIC) {
        return SniffedProtocol::Native;
    }
    if begins(HTTP2_PREFACE) {
        return SniffedProtocol::Http2;
    }
    if HTTP1_METHODS.into_iter().any(&mut begins) {
        return SniffedProtocol::Http1;
    }
    match bytes {
        // A handshake record of any TLS version.
        [0x16, 0x03, 0..=4, ..] => SniffedProtocol::Tls,
        [0x16] | [0x16, 0x03] => SniffedProtocol::NeedMore,
        _ if undecided => SniffedProtocol::NeedMore,
        _ => SniffedProtocol::Unknown,
    }
}

/// Returns what the server sends before it closes a connection with an unsupported protocol: an
/// alert to a TLS client, otherwise nothing.
pub fn refusal(sniff: SniffedProtocol) -> &'static [u8] {
    match sniff {
        // A fatal alert: protocol_version.
        SniffedProtocol::Tls => &[0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 70],
        _ => b"",
    }
}

/// The contents of the server's preamble.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerHello {
    /// Whether the server accepts the client.
    pub status: HelloStatus,
    /// The longest request frame that the server accepts, including the header.
    pub frame_bytes_max: u32,
    /// The maximum number of requests without a reply on one connection.
    pub in_flight_max: u32,
    /// The cluster's id.
    pub cluster_id: u64,
    /// The server's id.
    pub member_id: u64,
}

/// Whether the server accepts a client. After any status but `Accepted` it closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HelloStatus {
    /// The client may send requests.
    Accepted,
    /// The server does not support the client's version or flags.
    VersionRefused,
    /// The server has reached its limit of connections.
    Busy,
    /// The server is stopping.
    Stopping,
    /// The client's preamble was malformed.
    Malformed,
    /// Refused for a reason that was added after this version of the client.
    Other(u16),
}

impl HelloStatus {
    /// Returns the number in the preamble.
    pub fn number(self) -> u16 {
        match self {
            HelloStatus::Accepted => 0,
            HelloStatus::VersionRefused => 1,
            HelloStatus::Busy => 2,
            HelloStatus::Stopping => 3,
            HelloStatus::Malformed => 4,
            HelloStatus::Other(number) => number,
        }
    }

    fn from_number(number: u16) -> HelloStatus {
        match number {
            0 => HelloStatus::Accepted,
            1 => HelloStatus::VersionRefused,
            2 => HelloStatus::Busy,
            3 => HelloStatus::Stopping,
            4 => HelloStatus::Malformed,
            other => HelloStatus::Other(other),
        }
    }
}

impl fmt::Display for HelloStatus {
    /// Describes the server's reason, as the end of "the server refused the connection: ...".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HelloStatus::Accepted => f.write_str("it gave no reason"),
            HelloStatus::VersionRefused => f.write_str(
                "it does not support this client's version of the protocol; upgrade the server \
                 if it is older than quoin 0.10.0, and otherwise the client",
            ),
            HelloStatus::Busy => f.write_str("it has too many connections"),
            HelloStatus::Stopping => f.write_str("it is stopping"),
            HelloStatus::Malformed => f.write_str("the client's first bytes were malformed"),
            HelloStatus::Other(number) => write!(f, "reason {number}, unknown to this client"),
        }
    }
}

/// Returns the status that answers a preamble refused by [`read_client_preamble`].
pub fn refused_status(malformed: Malformed) -> HelloStatus {
    match malformed {
        Malformed::UnknownVersion(_) | Malformed::UnknownFlags(_) => HelloStatus::VersionRefused,
        _ => HelloStatus::Malformed,
    }
}

/// Returns the preamble of a client of this version.
pub fn client_preamble() -> [u8; CLIENT_PREAMBLE_BYTES] {
    let mut bytes = [0; CLIENT_PREAMBLE_BYTES];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..10].copy_from_slice(&VERSION.to_le_bytes());
    write_crc(&mut bytes);
    bytes
}

/// Checks a client's preamble; `None` if it is incomplete. It has [`CLIENT_PREAMBLE_BYTES`] bytes.
pub fn read_client_preamble(bytes: &[u8]) -> Result<Option<()>, Malformed> {
    check_magic(bytes)?;
    let Some(bytes) = bytes.first_chunk::<CLIENT_PREAMBLE_BYTES>() else {
        return Ok(None);
    };
    check_crc(bytes)?;
    match u16::from_le_bytes([bytes[8], bytes[9]]) {
        VERSION => {}
        version => return Err(Malformed::UnknownVersion(version)),
    }
    match u16::from_le_bytes([bytes[10], bytes[11]]) {
        0 => Ok(Some(())),
        flags => Err(Malformed::UnknownFlags(flags)),
    }
}

/// Encodes the server's preamble.
pub fn server_preamble(hello: &ServerHello) -> [u8; SERVER_PREAMBLE_BYTES] {
    let mut bytes = [0; SERVER_PREAMBLE_BYTES];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..10].copy_from_slice(&VERSION.to_le_bytes());
    bytes[10..12].copy_from_slice(&hello.status.number().to_le_bytes());
    bytes[16..20].copy_from_slice(&hello.frame_bytes_max.to_le_bytes());
    bytes[20..24].copy_from_slice(&hello.in_flight_max.to_le_bytes());
    bytes[24..32].copy_from_slice(&hello.cluster_id.to_le_bytes());
    bytes[32..40].copy_from_slice(&hello.member_id.to_le_bytes());
    write_crc(&mut bytes);
    bytes
}

/// Decodes the server's preamble; `None` if it is incomplete. It has [`SERVER_PREAMBLE_BYTES`]
/// bytes.
pub fn read_server_preamble(bytes: &[u8]) -> Result<Option<ServerHello>, Malformed> {
    check_magic(bytes)?;
    let Some(bytes) = bytes.first_chunk::<SERVER_PREAMBLE_BYTES>() else {
        return Ok(None);
    };
    check_crc(bytes)?;
    let u16_at = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
    let u32_at = |at: usize| u32::from(u16_at(at)) | u32::from(u16_at(at + 2)) << 16;
    let u64_at = |at: usize| u64::from(u32_at(at)) | u64::from(u32_at(at + 4)) << 32;
    if u16_at(8) != VERSION {
        return Err(Malformed::UnknownVersion(u16_at(8)));
    }
    if u16_at(12) != 0 {
        return Err(Malformed::UnknownFlags(u16_at(12)));
    }
    if u16_at(14) != 0 || u32_at(40) != 0 {
        return Err(Malformed::NonZeroReserved);
    }
    Ok(Some(ServerHello {
        status: HelloStatus::from_number(u16_at(10)),
        frame_bytes_max: u32_at(16),
        in_flight_max: u32_at(20),
        cluster_id: u64_at(24),
        member_id: u64_at(32),
    }))
}

/// Refuses a wrong magic at the first wrong byte.
fn check_magic(bytes: &[u8]) -> Result<(), Malformed> {
    if bytes.iter().zip(&MAGIC).all(|(byte, magic)| byte == magic) {
        Ok(())
    } else {
        Err(Malformed::BadMagic)
    }
}

/// Writes the CRC32 of everything except the last four bytes into those four bytes.
fn write_crc(bytes: &mut [u8]) {
    if let Some((front, crc)) = bytes.split_last_chunk_mut::<4>() {
        *crc = crc32fast::hash(front).to_le_bytes();
    }
}

fn check_crc(bytes: &[u8]) -> Result<(), Malformed> {
    match bytes.split_last_chunk::<4>() {
        Some((front, crc)) if crc32fast::hash(front).to_le_bytes() == *crc => Ok(()),
        _ => Err(Malformed::BadCrc),
    }
}
