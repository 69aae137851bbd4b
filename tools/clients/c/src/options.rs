//! The settings of a client.

use std::path::PathBuf;
use std::sync::Mutex;

use quoin_client::{ClientOptions, Security, TlsOptions};
use quoin_transport::sync::lock;
use quoin_transport::{Endpoint, split_endpoints};

use crate::error::{Fallible, quoin_error};

/// The settings for `quoin_client_new`. A setter remembers a bad argument, and that function reports the first one.
#[derive(Default)]
pub struct quoin_options {
    settings: Mutex<Settings>,
}

#[derive(Clone, Default)]
pub struct Settings {
    pub client: ClientOptions,
    pub security: Security,
    tls: Option<Tls>,
    refusal: Option<quoin_error>,
}

/// Unlike in [`TlsOptions`], a setter can take a file back.
#[derive(Clone, Default)]
pub struct Tls {
    pub ca_file: Option<PathBuf>,
    /// The certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    pub server_name: Option<String>,
}

impl quoin_options {
    /// Makes the change of the setter with this name, or remembers why it has failed.
    pub fn change(&self, setter: &str, change: impl FnOnce(&mut Settings) -> Result<(), String>) {
        let mut settings = lock(&self.settings);
        if let Err(reason) = change(&mut settings)
            && settings.refusal.is_none()
        {
            settings.refusal = Some(quoin_error::invalid(format!("{setter}: {reason}")));
        }
    }

    pub fn settings(&self) -> Settings {
        lock(&self.settings).clone()
    }
}

impl Settings {
    /// Turns TLS on, and returns its settings.
    pub fn tls(&mut self) -> &mut Tls {
        self.tls.get_or_insert_default()
    }

    /// Checks the settings and the endpoints, and reads the files for TLS.
    pub fn resolve(mut self, endpoints: &str) -> Fallible<(ClientOptions, Security)> {
        if let Some(refusal) = self.refusal.take() {
            return Err(refusal);
        }
        if split_endpoints(endpoints).next().is_none() {
            return Err(quoin_error::invalid(
                "`endpoints` is empty; give at least one, such as localhost:2379",
            ));
        }
        for endpoint in split_endpoints(endpoints) {
            let invalid = |why| quoin_error::invalid(format!("endpoint {endpoint}: {why}"));
            if Endpoint::parse(endpoint).map_err(invalid)?.secure {
                self.tls();
            }
        }
        let security = match self.tls {
            Some(tls) => self
                .security
                .with_tls(tls.into_options())
                .map_err(quoin_error::invalid)?,
            None => self.security,
        };
        // The blocking and the asynchronous client then need only one login.
        Ok((self.client, security.sharing_token()))
    }
}

impl Tls {
    fn into_options(self) -> TlsOptions {
        let mut options = TlsOptions::default();
        if let Some(file) = self.ca_file {
            options = options.ca_file(file);
        }
        if let Some((certificate, key)) = self.identity {
            options = options.identity_files(certificate, key);
        }
        if let Some(name) = self.server_name {
            options = options.server_name(name);
        }
        options
    }
}
