//! Reads the certificates when the server starts.

use super::automatic;
use super::context::TlsContext;
use super::protocol::Protocol;
use super::rotation::watch_files;
use crate::config::{Config, Side};
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::spawn::start_thread;
use quoin_data::start_error::StartError;
use std::sync::Arc;

/// The contexts of the sides that have a certificate.
#[derive(Debug, Clone, Default)]
pub struct TlsContexts {
    /// For clients and metrics.
    pub clients: Option<Arc<TlsContext>>,
    /// For the other members.
    pub peers: Option<Arc<TlsContext>>,
}

impl TlsContexts {
    /// Reads or creates the certificates. The data directory must be locked.
    pub fn open(config: &Config) -> Result<TlsContexts, StartError> {
        if !config.tls.clients.is_enabled() && !config.tls.peers.is_enabled() {
            return Ok(TlsContexts::default());
        }
        let protocol = Protocol::new(&config.tls).map_err(StartError::Tls)?;
        let open = |side| open_side(config, side, &protocol).map_err(StartError::Tls);
        Ok(TlsContexts {
            clients: open(Side::Clients)?,
            peers: open(Side::Peers)?,
        })
    }

    /// Starts the threads that replace the certificates when their files change.
    pub fn watch_files(&self) -> Result<(), StartError> {
        for context in self.iter().map(Arc::clone) {
            start_thread("quoin-certs", ThreadRole::Background, move || {
                watch_files(&context)
            })?;
        }
        Ok(())
    }

    /// Returns the contexts that exist.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TlsContext>> {
        self.clients.iter().chain(&self.peers)
    }
}

fn open_side(
    config: &Config,
    side: Side,
    protocol: &Protocol,
) -> Result<Option<Arc<TlsContext>>, String> {
    let (settings, directory, urls) = match side {
        Side::Clients => (
            &config.tls.clients,
            "client",
            [&config.listen_client, &config.advertise_client],
        ),
        Side::Peers => (
            &config.tls.peers,
            "peer",
            [&config.listen_peer, &config.advertise_peer],
        ),
    };
    if !settings.is_enabled() {
        return Ok(None);
    }
    let mut settings = settings.clone();
    if settings.cert_file.is_none() {
        let dir = config.data_dir.join("fixtures").join(directory);
        let urls = urls.map(Vec::as_slice).concat();
        let (cert, key) = automatic::find_or_create(&dir, &urls, config.tls.automatic_years)?;
        (settings.cert_file, settings.key_file) = (Some(cert), Some(key));
    }
    Ok(Some(Arc::new(TlsContext::open(
        side,
        settings,
        protocol.clone(),
    )?)))
}
