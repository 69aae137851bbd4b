//! How a client protects its connections.

use crate::transport::Connector;

/// How a client protects its connections; see [`super::Client::with_security`]. The default is no
/// protection. With the feature `tls`, `Security::with_tls` adds TLS.
#[derive(Debug, Clone, Default)]
pub struct Security {
    pub(super) connector: Connector,
}

/// For quoin's own programs, which also open connections without a client.
#[doc(hidden)]
impl From<&Security> for Connector {
    fn from(security: &Security) -> Connector {
        security.connector.clone()
    }
}
