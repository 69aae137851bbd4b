//! Decides whether the certificate of the other end is accepted.

use super::certificate::{common_name, is_valid_for, parse};
use super::files;
use crate::runtime::config::{CertificateSettings, Side};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use x509_parser::x509::X509Version;

/// The rules for the certificates of the other end.
#[derive(Debug)]
pub struct Trust {
    /// Without authorities, clients need no certificate, and every server is accepted.
    authorities: Option<Authorities>,
    revoked: BTreeSet<Vec<u8>>,
    side: Side,
    allowed_names: Vec<String>,
    allowed_hosts: Vec<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
struct Authorities {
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
    fn read(path: &Path, provider: &Arc<CryptoProvider>) -> Result<Authorities, String> {
        let unusable = |error: &dyn std::error::Error| {
            format!(
                "{} contains a certificate that is no usable authority: {error}",
                path.display()
            )
        };
        let certificates = files::certificates(path)?;
        let mut roots = RootCertStore::empty();
        for certificate in certificates.iter().filter(|der| may_issue(der)) {
            roots
                .add(certificate.clone())
                .map_err(|error| unusable(&error))?;
        }
        if roots.is_empty() {
            return Ok(Authorities {
                certificates,
                verifiers: None,
            });
        }
        let roots = Arc::new(roots);
        let of_clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider));
        let of_servers = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(provider));
        Ok(Authorities {
            certificates,
            verifiers: Some((
                of_clients.build().map_err(|error| unusable(&error))?,
                of_servers.build().map_err(|error| unusable(&error))?,
            )),
        })
    }
}

impl Trust {
    /// Reads the authorities and the revocation list.
    pub fn read(
        side: Side,
        settings: &CertificateSettings,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Trust, String> {
        let authorities = settings.trusted_ca_file.as_deref();
        let revoked = settings.crl_file.as_deref().map(files::revoked_serials);
        Ok(Trust {
            authorities: authorities
                .map(|path| Authorities::read(path, provider))
                .transpose()?,
            revoked: revoked.transpose()?.unwrap_or_default(),
            side,
            allowed_names: settings.allowed_names.clone(),
            allowed_hosts: settings.allowed_hosts.clone(),
            algorithms: provider.signature_verification_algorithms,
        })
    }

    /// Returns the certificates of the authorities.
    pub fn authorities(&self) -> &[CertificateDer<'static>] {
        self.authorities
            .as_ref()
            .map_or(&[], |all| &all.certificates)
    }

    /// Checks the certificate of a client or, with the name that was dialled, of a server.
    pub fn check(
        &self,
        (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        server: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let Some(authorities) = &self.authorities else {
            return Ok(());
        };
        if authorities.certificates.iter().any(|own| own == leaf) {
            check_trusted_directly(leaf, server, now)?;
        } else {
            let verifiers = authorities.verifiers.as_ref();
            let (of_clients, of_servers) = verifiers.ok_or(CertificateError::UnknownIssuer)?;
            if let Some(name) = server {
                of_servers.verify_server_cert(leaf, intermediates, name, &[], now)?;
            } else {
                of_clients.verify_client_cert(leaf, intermediates, now)?;
            }
        }
        // Like etcd, this compares only serial numbers, so the list need not be signed or current.
        for der in std::iter::once(leaf).chain(intermediates) {
            if !self.revoked.is_empty() && self.revoked.contains(&parse(der)?.serial.to_bytes_be())
            {
                return Err(CertificateError::Revoked.into());
            }
        }
        self.check_allowed(leaf)
    }

    fn check_allowed(&self, leaf: &CertificateDer<'_>) -> Result<(), Error> {
        let refuse = |why: String| {
            let error = Arc::new(std::io::Error::other(why));
            Err(CertificateError::Other(OtherError(error)).into())
        };
        if !self.allowed_names.is_empty() {
            let certificate = parse(leaf)?;
            let name = common_name(&certificate);
            if !self.allowed_names.iter().any(|allowed| allowed == name) {
                let flag = self.side.flag("cert-allowed-cn");
                return refuse(format!("{flag} does not list its common name {name:?}"));
            }
        }
        let mut hosts = self.allowed_hosts.iter();
        if !self.allowed_hosts.is_empty() && !hosts.any(|host| is_valid_for(leaf, host)) {
            let flag = self.side.flag("cert-allowed-hostname");
            return refuse(format!("it names none of the hosts of {flag}"));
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

impl ClientCertVerifier for Trust {
    /// A certificate that is asked for is also mandatory.
    fn offer_client_auth(&self) -> bool {
        self.authorities.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Some clients present only a certificate whose issuer is in this list, unless it is empty.
        match &self.authorities {
            Some(Authorities {
                certificates,
                verifiers: Some((of_clients, _)),
            }) if of_clients.root_hint_subjects().len() == certificates.len() => {
                of_clients.root_hint_subjects()
            }
            _ => &[],
        }
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check((leaf, intermediates), None, now)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check((leaf, intermediates), Some(name), now)?;
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}
