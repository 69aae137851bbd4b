//! The settings for TLS. The files that they name are read when the server starts.

use super::error::{FlagError, FlagNotice};
use super::url::Url;
use std::path::PathBuf;

/// Whose connections a set of certificates protects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// Clients, including those that read the metrics.
    Clients,
    /// The other members.
    Peers,
}

impl Side {
    /// Returns the flag of this side whose name for clients is `name`, with its dashes.
    pub fn flag(self, name: &str) -> String {
        match (self, name) {
            (Side::Clients, "crl-file" | "cert-allowed-cn" | "cert-allowed-hostname") => {
                format!("--client-{name}")
            }
            (Side::Clients, _) => format!("--{name}"),
            (Side::Peers, _) => format!("--peer-{name}"),
        }
    }
}

/// The certificates of one side, and the rules for those of the other end.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CertificateSettings {
    /// The certificate that this server presents, followed by its intermediates.
    pub cert_file: Option<PathBuf>,
    /// Its key.
    pub key_file: Option<PathBuf>,
    /// The certificate that this server presents when it dials, if that is another one.
    pub client_cert_file: Option<PathBuf>,
    /// Its key.
    pub client_key_file: Option<PathBuf>,
    /// The CAs. As in etcd, naming them makes a certificate of the other end mandatory.
    pub trusted_ca_file: Option<PathBuf>,
    /// Whether the operator has asked for certificates of the other end explicitly.
    pub client_cert_auth: bool,
    /// Whether the other end may nevertheless connect without a certificate. Never set for peers.
    pub client_cert_optional: bool,
    /// The CRL.
    pub crl_file: Option<PathBuf>,
    /// If not empty, the common names that the other end may have.
    pub allowed_names: Vec<String>,
    /// If not empty, the other end's certificate must be valid for one of these hosts.
    pub allowed_hosts: Vec<String>,
    /// Whether the server creates a certificate if it has none.
    pub is_automatic: bool,
}

/// All settings for TLS.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsSettings {
    /// The certificates for clients.
    pub clients: CertificateSettings,
    /// The certificates for the other members.
    pub peers: CertificateSettings,
    /// Whether a member may connect from an address that its certificate does not name.
    pub skips_peer_addresses: bool,
    /// How many years a certificate that the server creates is valid.
    pub automatic_years: u64,
    /// The names of the cipher suites for TLS 1.2; all if empty.
    pub cipher_suites: Vec<String>,
    /// The oldest version, such as `TLS1.2`; empty for the default.
    pub version_min: String,
    /// The newest version; empty for the default.
    pub version_max: String,
}

impl CertificateSettings {
    /// Whether this side has a certificate, or will get one.
    pub fn is_enabled(&self) -> bool {
        self.cert_file.is_some() || self.is_automatic
    }

    /// Refuses settings that contradict each other or these URLs. Returns a warning for each URL
    /// that is not protected although there is a certificate.
    pub fn check<'u>(
        &self,
        side: Side,
        mut urls: impl Iterator<Item = &'u Url>,
    ) -> Result<Vec<FlagNotice>, FlagError> {
        self.check_flags(side)?;
        let cert = side.flag("cert-file");
        let key = side.flag("key-file");
        if !self.is_enabled() {
            return match urls.find(|url| url.secure) {
                Some(url) => Err(FlagError(format!(
                    "'{url}' asks for TLS, which needs a certificate: give {cert} and {key}, or {}",
                    side.flag("auto-tls")
                ))),
                None => Ok(Vec::new()),
            };
        }
        Ok(urls.filter(|url| !url.secure).map(|url| {
            FlagNotice::warn(format!(
                "{url} is used without TLS, and without checking certificates; {cert} applies only \
                 to https:// and unixs://"
            ))
        }).collect())
    }

    /// Refuses a CA if none of these listeners has TLS, because the server would then admit everybody.
    pub fn check_ca_is_used<'u>(
        &self,
        side: Side,
        mut listeners: impl Iterator<Item = &'u Url>,
    ) -> Result<(), FlagError> {
        if self.trusted_ca_file.is_none() || listeners.any(|url| url.secure) {
            return Ok(());
        }
        let urls = match side {
            Side::Clients => "--listen-client-urls",
            Side::Peers => "--listen-peer-urls",
        };
        Err(FlagError(format!(
            "{} would check no certificate, because {urls} has no address with TLS; write https:// \
             there, or remove the settings for certificates",
            side.flag("trusted-ca-file")
        )))
    }

    fn check_flags(&self, side: Side) -> Result<(), FlagError> {
        let is_given = |name| match name {
            "cert-file" => self.cert_file.is_some(),
            "key-file" => self.key_file.is_some(),
            "client-cert-file" => self.client_cert_file.is_some(),
            "client-key-file" => self.client_key_file.is_some(),
            "trusted-ca-file" => self.trusted_ca_file.is_some(),
            "client-cert-auth" => self.client_cert_auth,
            "client-cert-optional" => self.client_cert_optional,
            "crl-file" => self.crl_file.is_some(),
            "cert-allowed-cn" => !self.allowed_names.is_empty(),
            "cert-allowed-hostname" => !self.allowed_hosts.is_empty(),
            other => unreachable!("{other} is not a certificate flag"),
        };
        // Without a CA no certificate is checked, so the last four would protect nothing.
        for (given, needed) in [
            ("cert-file", "key-file"),
            ("key-file", "cert-file"),
            ("client-cert-file", "client-key-file"),
            ("client-key-file", "client-cert-file"),
            ("client-cert-optional", "trusted-ca-file"),
            ("client-cert-optional", "client-cert-auth"),
            ("client-cert-auth", "trusted-ca-file"),
            ("crl-file", "trusted-ca-file"),
            ("cert-allowed-cn", "trusted-ca-file"),
            ("cert-allowed-hostname", "trusted-ca-file"),
        ] {
            if is_given(given) && !is_given(needed) {
                let given = side.flag(given);
                let needed = side.flag(needed);
                return Err(FlagError(format!("{given} needs {needed}")));
            }
        }
        if is_given("trusted-ca-file") && !self.is_enabled() {
            let given = side.flag("trusted-ca-file");
            let needed = side.flag("cert-file");
            return Err(FlagError(format!("{given} needs {needed}")));
        }
        for restriction in ["cert-allowed-cn", "cert-allowed-hostname"] {
            if self.client_cert_optional && is_given(restriction) {
                return Err(FlagError(format!(
                    "--client-cert-optional contradicts {}, which a client could bypass by presenting no \
                     certificate; give only one of them",
                    side.flag(restriction)
                )));
            }
        }
        if is_given("cert-allowed-cn") && is_given("cert-allowed-hostname") {
            return Err(FlagError(format!(
                "give only one of {} and {}",
                side.flag("cert-allowed-cn"),
                side.flag("cert-allowed-hostname")
            )));
        }
        Ok(())
    }
}
