//! How connections are encrypted. The traits keep the TLS library out of programs that need none.

use std::fmt::{self, Debug};
use std::io::{self, Read, Write};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use super::endpoint::Endpoint;

/// The protocol that a connection will carry, which a TLS handshake announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// quoin's own, which is not announced.
    Native,
    /// HTTP/2.
    Http2,
    /// HTTP/1.1.
    Http1,
}

/// A socket, blocking or not.
pub trait Socket: Read + Write {}

impl<S: Read + Write> Socket for S {}

/// Begins TLS sessions.
pub trait Encryption: Debug + Send + Sync + RefUnwindSafe + UnwindSafe {
    /// Begins the session of a connection to `host`.
    fn begin(&self, host: &str, protocol: Protocol) -> io::Result<Box<dyn Session>>;
}

/// The TLS of one connection. One thread may read while another one writes. If the socket returns
/// [`io::ErrorKind::WouldBlock`], so does the call, and it may be repeated.
pub trait Session: Debug + Send + Sync + RefUnwindSafe + UnwindSafe {
    /// Completes the handshake.
    fn handshake(&self, socket: &mut dyn Socket) -> io::Result<()>;

    /// Like [`Read::read`]. Reads from the socket only if no earlier bytes are left.
    fn read(&self, socket: &mut dyn Socket, into: &mut [u8]) -> io::Result<usize>;

    /// Like [`Write::write`]. The socket may not have taken all that was encrypted.
    fn write(&self, socket: &mut dyn Socket, bytes: &[u8]) -> io::Result<usize>;

    /// Sends all that was encrypted.
    fn flush(&self, socket: &mut dyn Socket) -> io::Result<()>;

    /// Whether [`Session::flush`] has something to send.
    fn has_unsent(&self) -> bool;
}

/// Encrypts the connections to endpoints that ask for it. The default has no TLS, and refuses them.
#[derive(Debug, Clone, Default)]
pub struct Connector(Option<Arc<dyn Encryption>>);

impl Connector {
    /// Creates a connector with TLS.
    pub fn new(encryption: impl Encryption + 'static) -> Connector {
        Connector(Some(Arc::new(encryption)))
    }

    /// Whether it can encrypt.
    pub fn has_tls(&self) -> bool {
        self.0.is_some()
    }

    /// Begins the session of a connection to an endpoint; `None` if that has no TLS.
    pub fn begin(
        &self,
        endpoint: &Endpoint<'_>,
        protocol: Protocol,
    ) -> io::Result<Option<Box<dyn Session>>> {
        match (&self.0, endpoint.secure) {
            (_, false) => Ok(None),
            (Some(encryption), true) => encryption.begin(endpoint.host(), protocol).map(Some),
            (None, true) => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "this endpoint needs TLS: enable quoin's feature 'tls', and create the client with \
                 'with_security' and 'Security::with_tls'",
            )),
        }
    }
}

/// The cause of an [`io::Error`] if one end has refused the other. This lasts until somebody changes
/// the set-up; the text says how.
#[derive(Debug)]
pub struct TlsRefusal(pub String);

impl TlsRefusal {
    /// Whether this is the cause of the error.
    pub fn caused(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

impl From<TlsRefusal> for io::Error {
    fn from(refusal: TlsRefusal) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, refusal)
    }
}

impl fmt::Display for TlsRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TlsRefusal {}
