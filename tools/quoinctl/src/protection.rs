//! The flags for TLS.

use crate::error::{CommandError, bad_arguments};
use crate::login::Login;
use clap::builder::BoolishValueParser;
use clap::{ArgAction, Args};
use quoin_client::{Security, TlsOptions};
use quoin_transport::{Endpoint, with_default_scheme};
use std::ffi::OsString;
use std::path::PathBuf;

/// How connections to servers are protected; the names are etcdctl's.
#[derive(Debug, Clone, Args)]
pub struct TlsFlags {
    /// The CA bundle that verifies server certificates [default: the system's CAs]
    #[arg(long, global = true, value_name = "FILE")]
    pub cacert: Option<OsString>,
    /// The client certificate, for mTLS
    #[arg(long, global = true, value_name = "FILE")]
    pub cert: Option<OsString>,
    /// The private key for --cert
    // The field is not called `key`, because arguments of some commands have that name.
    #[arg(long = "key", global = true, value_name = "FILE")]
    pub private_key: Option<OsString>,
    /// Do not verify server certificates
    #[arg(long, global = true)]
    pub insecure_skip_tls_verify: bool,
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "true")]
    #[arg(action = ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub insecure_transport: bool,
}

impl TlsFlags {
    /// Returns the endpoint with its scheme. A scheme overrides the flags, and without one
    /// each of them asks for TLS.
    pub fn address(&self, endpoint: &str) -> String {
        let has_files = [&self.cacert, &self.cert, &self.private_key];
        let has_files = has_files.into_iter().any(|flag| file(flag).is_some());
        match with_default_scheme(
            endpoint,
            has_files || self.insecure_skip_tls_verify || !self.insecure_transport,
        ) {
            address if address.contains("://") => address,
            address => format!("http://{address}"),
        }
    }

    /// Returns the protection of a user's connections to these endpoints. Reads the files only if
    /// one of them has TLS, because the variables may be meant for another server.
    pub fn security(
        &self,
        endpoints: &[impl AsRef<str>],
        login: Option<&Login>,
    ) -> Result<Security, CommandError> {
        let security = login
            .map(|login| login.security.clone())
            .unwrap_or_default();
        let mut addresses = endpoints.iter().map(|at| self.address(at.as_ref()));
        if !addresses.any(|at| Endpoint::parse(&at).is_ok_and(|endpoint| endpoint.secure)) {
            return Ok(security);
        }
        let mut options = TlsOptions::default();
        if let Some(path) = file(&self.cacert) {
            options = options.ca_file(path);
        }
        match (file(&self.cert), file(&self.private_key)) {
            (Some(cert), Some(key)) => options = options.identity_files(cert, key),
            (None, None) => {}
            _ => return Err(bad_arguments("--cert and --key must be given together")),
        }
        if self.insecure_skip_tls_verify {
            options = options.insecure_skip_verify();
        }
        security.with_tls(options).map_err(bad_arguments)
    }

    /// Returns the flags as the environment variables that commands read.
    pub fn variables(&self) -> Vec<(&'static str, OsString)> {
        let switch = |is_on: bool| Some(is_on.to_string().into());
        let all = [
            ("QUOINCTL_CACERT", self.cacert.clone()),
            ("QUOINCTL_CERT", self.cert.clone()),
            ("QUOINCTL_KEY", self.private_key.clone()),
            (
                "QUOINCTL_INSECURE_SKIP_TLS_VERIFY",
                switch(self.insecure_skip_tls_verify),
            ),
            (
                "QUOINCTL_INSECURE_TRANSPORT",
                switch(self.insecure_transport),
            ),
        ];
        let given = all.into_iter();
        given
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }
}

/// Scripts pass an empty value for a file that they do not have.
fn file(flag: &Option<OsString>) -> Option<PathBuf> {
    flag.as_ref()
        .filter(|path| !path.is_empty())
        .map(Into::into)
}
