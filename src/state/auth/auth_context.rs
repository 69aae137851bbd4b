//! The auth context of a write in the log: who asked for it, and when the front checked it.
//! docs/reference/formats.md describes the bytes.

use core::net::{IpAddr, SocketAddr};

/// The most bytes beside the user's name: the envelope's length, the flag, the revision, the time,
/// and an IPv6 address with its family and port.
const FIXED_BYTES_MAX: usize = 2 + 1 + 8 + 8 + (1 + 16 + 2);

/// The auth context of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AuthContext<'a> {
    /// The user; empty if the client has named none.
    pub user: &'a str,
    /// The revision of the auth store by which the front has permitted the write; 0 if authentication
    /// was disabled, so that nothing was checked.
    pub revision: u64,
    /// Whether the member acts on its own, so that no permission is needed: it deletes the key of a
    /// lock call that has ended, for example.
    pub is_by_member: bool,
    /// When the request arrived, in milliseconds since 1970 by the clock of the front's member.
    pub unix_ms: u64,
    /// The client's address; `None` for a Unix socket.
    pub address: Option<SocketAddr>,
}

impl<'a> AuthContext<'a> {
    /// Returns whether the front has checked the user's permissions.
    #[inline]
    pub fn is_checked(&self) -> bool {
        self.revision != 0
    }

    /// Returns the most bytes that the auth context adds to its command.
    pub fn command_bytes(self) -> usize {
        FIXED_BYTES_MAX + self.user.len()
    }

    /// Appends the auth context.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.is_by_member));
        out.extend(self.revision.to_le_bytes());
        out.extend(self.unix_ms.to_le_bytes());
        match self.address.map(|address| address.ip()) {
            None => out.push(0),
            Some(IpAddr::V4(ip)) => {
                out.push(4);
                out.extend(ip.octets());
            }
            Some(IpAddr::V6(ip)) => {
                out.push(6);
                out.extend(ip.octets());
            }
        }
        if let Some(address) = self.address {
            out.extend(address.port().to_le_bytes());
        }
        out.extend_from_slice(self.user.as_bytes());
    }

    /// Decodes an auth context; `None` if the bytes are not one.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Option<AuthContext<'a>> {
        let (flags, rest) = bytes.split_first().filter(|(flags, _)| **flags <= 1)?;
        let (revision, rest) = rest.split_first_chunk()?;
        let (unix_ms, rest) = rest.split_first_chunk()?;
        let (address, user) = match rest.split_first()? {
            (0, rest) => (None, rest),
            (4, rest) => split_address::<4>(rest)?,
            (6, rest) => split_address::<16>(rest)?,
            _ => return None,
        };
        Some(AuthContext {
            user: str::from_utf8(user).ok()?,
            revision: u64::from_le_bytes(*revision),
            is_by_member: *flags == 1,
            unix_ms: u64::from_le_bytes(*unix_ms),
            address,
        })
    }
}

fn split_address<const N: usize>(bytes: &[u8]) -> Option<(Option<SocketAddr>, &[u8])>
where
    IpAddr: From<[u8; N]>,
{
    let (ip, rest) = bytes.split_first_chunk::<N>()?;
    let (port, rest) = rest.split_first_chunk()?;
    let address = SocketAddr::new(IpAddr::from(*ip), u16::from_le_bytes(*port));
    Some((Some(address), rest))
}
