//! How a client protects its connections, and who it is.

use std::sync::Arc;

use super::shared::{Account, Credentials};
use quoin_transport::Connector;

/// How a client protects its connections, and as which user it acts; see
/// [`super::Client::with_security`]. The default is no protection and no user. With the feature `tls`,
/// `Security::with_tls` adds TLS.
#[derive(Debug, Clone, Default)]
pub struct Security {
    pub(super) connector: Connector,
    credentials: Credentials,
    /// The account of all clients, if they share one.
    shared: Option<Arc<Account>>,
}

impl Security {
    /// Makes the client act as this user. Without TLS, others on the network can read the password.
    ///
    /// The client logs in with its first request. Its other connections, including those of watch streams,
    /// use the token from this login. If a request or a watch is refused because the token is no longer
    /// valid, the client logs in again and repeats it; only
    /// [submitted](super::BlockingClient::submit) requests are never repeated. The client also works with
    /// servers that have authentication disabled or do not support it, and while it is being enabled.
    ///
    /// With a wrong password, requests fail and watches end with
    /// [`AuthError::LoginFailed`](quoin_protocol::api::AuthError::LoginFailed). Later calls try the password again, but
    /// only after a pause that grows from 1 to 32 seconds.
    ///
    /// ```no_run
    /// # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
    /// use quoin::api::AuthError;
    /// use quoin::client::{BlockingClient, ClientError, ClientOptions, Security};
    /// let security = Security::default().with_user("shop", "password of the shop");
    /// let client = BlockingClient::with_security(["localhost:2379"], ClientOptions::default(), &security);
    /// if let Err(ClientError::Denied(AuthError::PermissionDenied)) = client.put("shop/open", "yes") {
    ///     eprintln!("no role of the user shop may write this key");
    /// }
    /// ```
    #[must_use]
    pub fn with_user(mut self, user: &str, password: &str) -> Security {
        self.credentials.user = Some((user.to_owned(), password.to_owned()));
        self.shared = None;
        self
    }

    /// Makes the client act as the user of this token, such as a JWT from another issuer. When the token is
    /// no longer valid, requests fail, unless [`Security::with_user`] has given a password, too.
    #[must_use]
    pub fn with_token(mut self, token: &str) -> Security {
        self.credentials.token = Some(token.to_owned());
        self.shared = None;
        self
    }

    /// Makes all clients of this value and its clones share their token. By default they do not, because
    /// they may use different clusters.
    #[doc(hidden)]
    #[must_use]
    pub fn sharing_token(mut self) -> Security {
        self.shared = self.account();
        self
    }

    /// Returns the shared token, if there is one.
    #[doc(hidden)]
    pub fn token(&self) -> Option<Vec<u8>> {
        self.shared.as_ref()?.token()
    }

    /// Replaces the shared token by one from a login over another protocol.
    #[doc(hidden)]
    pub fn set_token(&self, token: &[u8]) {
        if let Some(account) = &self.shared {
            account.set_token(token.to_vec());
        }
    }

    /// Returns the account for a new client.
    #[doc(hidden)]
    pub fn account(&self) -> Option<Arc<Account>> {
        self.shared
            .clone()
            .or_else(|| Account::new(&self.credentials))
    }
}

/// For quoin's own binaries, which also open connections without a client.
#[doc(hidden)]
impl From<&Security> for Connector {
    fn from(security: &Security) -> Connector {
        security.connector.clone()
    }
}
