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
    // Certificates name IPv6 addresses without their zone.
    let host = host.split_once('%').map_or(host, |(address, _)| address);
    let name = ServerName::try_from(host.to_owned());
    name.map_err(|_| Error::General(format!("'{host}' is no host that a certificate can name")))
}

/// Returns the host names and IP addresses among the alternative names of a certificate.
pub fn hosts(der: &CertificateDer<'_>) -> Vec<String> {
    let Ok(certificate) = parse(der) else {
        return Vec::new();
    };
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension.iter().flat_map(|all| &all.value.general_names);
    let hosts = names.filter_map(|name| match *name {
        GeneralName::DNSName(host) => Some(host.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = short.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    });
    hosts.collect()
}
