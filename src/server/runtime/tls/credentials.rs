//! One consistent set of certificate, key, CAs and CRL.

use super::protocol::Protocol;
use super::transcript;
use super::trust::Trust;
use crate::config::{CertificateSettings, Side};
use quoin_transport::tls::certificate::{common_name, parse, server_name};
use quoin_transport::tls::pem;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection, Error, ServerConfig, ServerConnection};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The application protocols that a listener offers in its handshakes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alpn {
    /// HTTP/2 is preferred: a proxy that offers both may carry gRPC.
    Both,
    /// Only HTTP/2.
    Http2,
    /// Only HTTP/1.1.
    Http1,
}

/// When a certificate expires.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// The file that contains the certificate.
    pub file: String,
    /// Its common name.
    pub name: String,
    /// Its serial number, in hexadecimal digits.
    pub serial: String,
    /// The end of its validity, in seconds since 1970.
    pub seconds: i64,
}

#[derive(Debug)]
pub struct Credentials {
    /// By [`Alpn`].
    servers: [Arc<ServerConfig>; 3],
    client: Arc<ClientConfig>,
    pub(super) trust: Arc<Trust>,
    pub(super) expiries: Vec<Expiry>,
}

impl Credentials {
    /// Reads the files of a side that has a certificate.
    pub(super) fn read(
        side: Side,
        settings: &CertificateSettings,
        protocol: &Protocol,
    ) -> Result<Credentials, String> {
        let mut expiries = Vec::new();
        let mut identity = |cert: Option<&PathBuf>, key: Option<&PathBuf>| {
            let Some((cert, key)) = cert.zip(key) else {
                return Ok::<_, String>(None);
            };
            let identity = pem::identity(&cert.into(), &key.into(), &protocol.provider)?;
            add_expiries(cert, &identity.cert, &mut expiries);
            Ok(Some(Arc::new(SingleCertAndKey::from(identity))))
        };
        let serving = identity(settings.cert_file.as_ref(), settings.key_file.as_ref())?;
        let serving = serving.expect("a side with TLS has a certificate");
        let dialling = identity(
            settings.client_cert_file.as_ref(),
            settings.client_key_file.as_ref(),
        )?;
        let dialling = dialling.unwrap_or_else(|| Arc::clone(&serving));
        let trust = Arc::new(Trust::read(side, settings, &protocol.provider)?);
        if let Some(path) = &settings.trusted_ca_file {
            add_expiries(path, trust.ca_bundle(), &mut expiries);
        }
        let no_suite = |_| "--cipher-suites names no suite of the allowed versions".to_owned();
        let mut server = ServerConfig::builder_with_provider(transcript::provider(protocol))
            .with_protocol_versions(&protocol.versions)
            .map_err(no_suite)?
            .with_client_cert_verifier(transcript::verifier(Arc::clone(&trust) as _))
            .with_cert_resolver(serving);
        // Sessions are never resumed, so every connection presents its certificate to the current
        // rules. The connections of etcd's clients and of members last long anyway.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let offering = |protocols: &[&str]| {
            let mut server = server.clone();
            server.alpn_protocols = protocols
                .iter()
                .map(|name| name.as_bytes().to_vec())
                .collect();
            Arc::new(server)
        };
        let client = ClientConfig::builder_with_provider(Arc::clone(&protocol.provider))
            .with_protocol_versions(&protocol.versions)
            .map_err(no_suite)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&trust) as _)
            .with_client_cert_resolver(dialling);
        Ok(Credentials {
            servers: [&["h2", "http/1.1"][..], &["h2"], &["http/1.1"]].map(offering),
            client: Arc::new(client),
            trust,
            expiries,
        })
    }

    /// Begins the session of an accepted connection.
    pub fn accept(&self, alpn: Alpn) -> Result<ServerConnection, Error> {
        ServerConnection::new(Arc::clone(&self.servers[alpn as usize]))
    }

    /// Begins the session of a connection to this host.
    pub fn connect(&self, host: &str) -> Result<ClientConnection, Error> {
        ClientConnection::new(Arc::clone(&self.client), server_name(host)?)
    }
}

/// Records when the certificates of a file expire, and warns about those that are not valid now. The
/// server starts all the same: a bundle may have other CAs, and some clients check nothing.
fn add_expiries(path: &Path, certificates: &[CertificateDer<'_>], expiries: &mut Vec<Expiry>) {
    let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
    for certificate in certificates.iter().filter_map(|der| parse(der).ok()) {
        let name = common_name(&certificate);
        let validity = certificate.validity();
        let seconds = validity.not_after.timestamp();
        if !(validity.not_before.timestamp()..=seconds).contains(&now) {
            crate::log_warn!(
                "the certificate {name:?} in {} is valid only from {} to {}: replace it, or correct \
                 the clock (quoin explain 'A certificate is refused')",
                path.display(),
                validity.not_before,
                validity.not_after
            );
        }
        expiries.push(Expiry {
            file: path.display().to_string(),
            name,
            serial: certificate.serial.to_str_radix(16),
            seconds,
        });
    }
}
