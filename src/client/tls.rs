//! The options for TLS.

use std::io;
use std::path::PathBuf;

use super::Security;
use quoin_transport::Connector;
use quoin_transport::tls::pem::Source;
use quoin_transport::tls::{DialSettings, Dialler};

/// What a client trusts, and how it shows who it is. By default it trusts the CAs of the
/// system, and has no certificate.
///
/// Files are read again before a new connection if they have changed. If they are incomplete or do
/// not match, the client logs a warning and keeps the previous ones.
///
/// ```no_run
/// # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
/// # fn connects() -> Result<(), Box<dyn std::error::Error>> {
/// use quoin::client::{BlockingClient, ClientOptions, Security, TlsOptions};
/// let tls = TlsOptions::default()
///     .ca_file("pki/ca.crt")
///     .identity_files("pki/client.crt", "pki/client.key");
/// let security = Security::default().with_tls(tls)?;
/// let endpoints = ["https://localhost:2379"];
/// let client = BlockingClient::with_security(endpoints, ClientOptions::default(), &security);
/// client.put("greeting", "hello")?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct TlsOptions {
    settings: DialSettings,
}

impl TlsOptions {
    /// Trusts the CAs in this PEM file, instead of those of the system.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> TlsOptions {
        self.settings.authorities = Some(Source::File(path.into()));
        self
    }

    /// Like [`TlsOptions::ca_file`], with the content of the file.
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> TlsOptions {
        self.settings.authorities = Some(Source::Text(pem.into()));
        self
    }

    /// Presents the certificate in this PEM file, followed by its intermediates. The key may be in
    /// the same file.
    pub fn identity_files(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.settings.identity = Some((Source::File(cert.into()), Source::File(key.into())));
        self
    }

    /// Like [`TlsOptions::identity_files`], with the contents of the files.
    pub fn identity_pem(mut self, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.settings.identity = Some((Source::Text(cert.into()), Source::Text(key.into())));
        self
    }

    /// Expects this name in the certificates of servers, instead of the hosts of their endpoints.
    pub fn server_name(mut self, name: impl Into<String>) -> TlsOptions {
        self.settings.server_name = Some(name.into());
        self
    }

    /// Accepts every certificate of a server. Whoever can redirect a connection can then read and
    /// change all that it carries.
    pub fn insecure_skip_verify(mut self) -> TlsOptions {
        self.settings.skips_verification = true;
        self
    }
}

impl Security {
    /// Adds TLS, for endpoints with `https://` or `unixs://` and for those without a scheme. Reads
    /// the files; an error names the file and says what is wrong with it.
    pub fn with_tls(mut self, options: TlsOptions) -> io::Result<Security> {
        let dialler = Dialler::new(options.settings);
        let dialler = dialler.map_err(|why| io::Error::new(io::ErrorKind::InvalidInput, why))?;
        self.connector = Connector::new(dialler);
        Ok(self)
    }
}
