//! Checks certificates against the authorities that one end trusts.

use super::certificate::parse;
use super::pem::Source;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use std::sync::Arc;
use x509_parser::x509::X509Version;

/// The certificates that one end trusts.
#[derive(Debug)]
pub struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    /// The verifiers of clients and of servers; `None` if none of the certificates may issue others.
    verifiers: Option<(Arc<dyn ClientCertVerifier>, Arc<WebPkiServerVerifier>)>,
}

/// Returns whether a certificate may sign others. webpki lets every listed certificate do that, so
/// the owner of one that is listed only to be accepted itself could issue any name.
fn may_issue(der: &CertificateDer<'_>) -> bool {
    parse(der).is_ok_and(|it| it.is_ca() || it.version() == X509Version::V1)
}

impl Authorities {
    /// Reads the authorities in a file.
    pub fn read(source: &Source, provider: &Arc<CryptoProvider>) -> Result<Authorities, String> {
        let certificates = source.certificates()?;
        let mut roots = RootCertStore::empty();
        for certificate in certificates.iter().filter(|der| may_issue(der)) {
            roots.add(certificate.clone()).map_err(|error| {
                format!("{source} contains a certificate that is no usable authority: {error}")
            })?;
        }
        Ok(Authorities::new(certificates, roots, provider))
    }

    /// Reads the authorities of the system, or those that `SSL_CERT_FILE` or `SSL_CERT_DIR` names.
    /// Unusable ones are left out, and there may be none.
    pub fn of_system(provider: &Arc<CryptoProvider>) -> Authorities {
        let mut certificates = rustls_native_certs::load_native_certs().certs;
        // The library skips blocks of a file that was joined from several.
        if let Some(path) = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()) {
            match Source::File(path.into()).certificates() {
                Ok(mut named) => {
                    named.retain(|der| !certificates.contains(der));
                    certificates.append(&mut named);
                }
                Err(error) => log::warn!("authorities of SSL_CERT_FILE may be missing: {error}"),
            }
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().filter(|der| may_issue(der)).cloned());
        Authorities::new(certificates, roots, provider)
    }

    fn new(
        certificates: Vec<CertificateDer<'static>>,
        roots: RootCertStore,
        provider: &Arc<CryptoProvider>,
    ) -> Authorities {
        let roots = Arc::new(roots);
        let of_clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider));
        let of_servers = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(provider));
        Authorities {
            certificates,
            // Without revocation lists, building fails only if there are no roots.
            verifiers: of_clients.build().ok().zip(of_servers.build().ok()),
        }
    }

    /// Returns the certificates.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Returns the names that a server sends when it asks for a certificate. Some clients present
    /// only a certificate whose issuer is among them, unless there are none.
    pub fn hints(&self) -> &[DistinguishedName] {
        let hints = self.verifiers.as_ref();
        let hints = hints.map(|(of_clients, _)| of_clients.root_hint_subjects());
        let complete = hints.filter(|hints| hints.len() == self.certificates.len());
        complete.unwrap_or_default()
    }

    /// Checks the certificate of a client or, with the name that was dialled, of a server.
    pub fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.certificates.iter().any(|own| own == leaf) {
            return check_trusted_directly(leaf, server, now);
        }
        let verifiers = self.verifiers.as_ref();
        let (of_clients, of_servers) = verifiers.ok_or(CertificateError::UnknownIssuer)?;
        if let Some(name) = server {
            of_servers.verify_server_cert(leaf, intermediates, name, &[], now)?;
        } else {
            of_clients.verify_client_cert(leaf, intermediates, now)?;
        }
        Ok(())
    }
}

/// Checks a certificate that is itself listed as an authority, which Go accepts and webpki does not.
fn check_trusted_directly(
    leaf: &CertificateDer<'_>,
    server: Option<&ServerName<'_>>,
    now: UnixTime,
) -> Result<(), Error> {
    let certificate = parse(leaf)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    let usage = certificate.extended_key_usage();
    if let Some(usage) = usage.map_err(|_| CertificateError::BadEncoding)? {
        let is_allowed = match server {
            Some(_) => usage.value.server_auth,
            None => usage.value.client_auth,
        };
        if !is_allowed && !usage.value.any {
            return Err(CertificateError::InvalidPurpose.into());
        }
    }
    server.map_or(Ok(()), |name| {
        verify_server_name(&ParsedCertificate::try_from(leaf)?, name)
    })
}

/// The methods that both kinds of verifiers have: they prove that the other end has the key.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}
pub(crate) use signature_checks;
