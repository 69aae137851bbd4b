//! Reads the fields of a certificate.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use std::net::IpAddr;
use x509_parser::prelude::{GeneralName, X509Certificate};

/// Parses a certificate, without checking its signature.
pub fn parse<'c>(der: &'c CertificateDer<'_>) -> Result<X509Certificate<'c>, Error> {
    let parsed = x509_parser::parse_x509_certificate(der);
    Ok(parsed.map_err(|_| CertificateError::BadEncoding)?.1)
}

/// Returns the common name; empty if there is none. As in Go, the last of several counts.
pub fn common_name<'c>(certificate: &'c X509Certificate<'_>) -> &'c str {
    let last = certificate.subject().iter_common_name().last();
    last.and_then(|name| name.as_str().ok()).unwrap_or_default()
}

/// Returns whether a certificate names this host or IP address, also by a wildcard.
pub fn is_valid_for(der: &CertificateDer<'_>, host: &str) -> bool {
    let (Ok(parsed), Ok(name)) = (ParsedCertificate::try_from(der), server_name(host)) else {
        return false;
    };
    verify_server_name(&parsed, &name).is_ok()
}

/// Converts the host of a URL.
pub fn server_name(host: &str) -> Result<ServerName<'static>, Error> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_owned());
    name.map_err(|_| Error::General(format!("'{host}' is no host that a certificate can name")))
}

/// Returns the alternative names of a certificate: its host names, and its IP addresses.
pub fn names(der: &CertificateDer<'_>) -> (Vec<String>, Vec<IpAddr>) {
    let (mut hosts, mut addresses) = (Vec::new(), Vec::new());
    let Ok(certificate) = parse(der) else {
        return (hosts, addresses);
    };
    let extension = certificate.subject_alternative_name().ok().flatten();
    for name in extension.iter().flat_map(|all| &all.value.general_names) {
        match *name {
            GeneralName::DNSName(host) => hosts.push(host.to_owned()),
            GeneralName::IPAddress(bytes) => {
                addresses.extend(<[u8; 4]>::try_from(bytes).map(IpAddr::from));
                addresses.extend(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
            }
            _ => {}
        }
    }
    (hosts, addresses)
}
