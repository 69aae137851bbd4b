//! The current credentials of one side, and the connections that they have admitted.

use super::closer::Closer;
use super::credentials::{Credentials, Expiry};
use super::protocol::Protocol;
use crate::config::{CertificateSettings, Side};
use quoin_transport::sync::lock;
use quoin_transport::tls::certificate::{common_name, parse, server_name};
use quoin_transport::tls::pem::{self, FileStamps};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CommonState, Error};
use std::sync::{Arc, Mutex, Weak};
use std::task::Context;

#[derive(Debug)]
pub struct TlsContext {
    pub(super) side: Side,
    settings: CertificateSettings,
    protocol: Protocol,
    /// The state of the files before they were first read.
    pub(super) first_stamps: FileStamps,
    /// Workers take this lock, so no certificate is checked under it.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    credentials: Arc<Credentials>,
    admitted: Vec<Weak<Admission>>,
}

/// The permission of a connection to stay open. It is withdrawn if new credentials refuse the
/// certificate that the other end has presented.
#[derive(Debug)]
pub struct Admission {
    chain: Vec<CertificateDer<'static>>,
    /// The common name of the certificate, if that names a user.
    user: Option<String>,
    /// The name that was dialled; `None` for an accepted connection.
    server: Option<ServerName<'static>>,
    /// The time of the handshake. A certificate that expires later does not end its connections.
    since: UnixTime,
    closer: Arc<Closer>,
}

impl Admission {
    /// Returns the certificate of the other end, if it has presented one.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.chain.first()
    }

    /// Returns the user for whom the certificate stands, if it does.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Fails if the connection has to end.
    pub fn check_open(&self) -> std::io::Result<()> {
        if self.closer.is_closed() {
            Err(std::io::Error::other(
                "its certificate was revoked, or its CA removed",
            ))
        } else {
            Ok(())
        }
    }

    /// Like [`Admission::check_open`], but also wakes the task when the connection has to end.
    pub fn watch(&self, cx: &Context<'_>) -> std::io::Result<()> {
        self.closer.wake_on_close(cx.waker());
        self.check_open()
    }

    fn check(&self, credentials: &Credentials) -> Result<(), Error> {
        // Whether a certificate is needed follows from the flags, which do not change.
        let Some((leaf, intermediates)) = self.chain.split_first() else {
            return Ok(());
        };
        credentials
            .trust
            .check(leaf, intermediates, self.server.as_ref(), self.since)
    }
}

impl TlsContext {
    /// Reads the files of a side that has a certificate.
    pub(super) fn open(
        side: Side,
        settings: CertificateSettings,
        protocol: Protocol,
    ) -> Result<TlsContext, String> {
        let first_stamps = stamps(&settings);
        let credentials = Arc::new(Credentials::read(side, &settings, &protocol)?);
        Ok(TlsContext {
            side,
            settings,
            protocol,
            first_stamps,
            state: Mutex::new(State {
                credentials,
                admitted: Vec::new(),
            }),
        })
    }

    /// Returns the credentials for a new handshake.
    pub fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&lock(&self.state).credentials)
    }

    /// Returns when the current certificates expire.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.credentials().expiries.clone()
    }

    /// Registers a connection whose handshake with the `used` credentials is complete. `host` is the
    /// host that was dialled, if this server has opened the connection. May check the certificate
    /// again, so a worker must not call this.
    pub fn admit(
        &self,
        session: &CommonState,
        host: Option<&str>,
        used: &Arc<Credentials>,
        closer: Arc<Closer>,
    ) -> Result<Arc<Admission>, Error> {
        assert!(
            !session.is_handshaking(),
            "the certificate is not verified yet"
        );
        let chain = session.peer_certificates().unwrap_or_default();
        // As in etcd, CAs alone make a certificate mandatory, but not the proof of a user.
        let names_user = self.side == Side::Clients && self.settings.client_cert_auth;
        let leaf = chain
            .first()
            .filter(|_| names_user)
            .and_then(|der| parse(der).ok());
        let admission = Arc::new(Admission {
            chain: chain.to_vec(),
            user: leaf.map(|leaf| common_name(&leaf)),
            server: host.map(server_name).transpose()?,
            since: UnixTime::now(),
            closer,
        });
        let current = {
            let mut state = lock(&self.state);
            if state.admitted.len() == state.admitted.capacity() {
                state.admitted.retain(|other| other.strong_count() > 0);
                // Otherwise a nearly full list would be searched for every connection.
                let open = state.admitted.len();
                state.admitted.reserve(open);
            }
            state.admitted.push(Arc::downgrade(&admission));
            Arc::clone(&state.credentials)
        };
        // Later rotations find this connection in the list; one during the handshake has missed it.
        if !Arc::ptr_eq(&current, used) {
            admission.check(&current)?;
        }
        Ok(admission)
    }

    /// Returns the current state of the files.
    pub(super) fn stamps(&self) -> FileStamps {
        stamps(&self.settings)
    }

    /// Reads the files again.
    pub(super) fn read(&self) -> Result<Credentials, String> {
        Credentials::read(self.side, &self.settings, &self.protocol)
    }

    /// Replaces the credentials, and ends the connections that the new ones refuse; returns their
    /// number.
    pub(super) fn replace(&self, credentials: Credentials) -> usize {
        let credentials = Arc::new(credentials);
        let admitted = {
            let mut state = lock(&self.state);
            state.credentials = Arc::clone(&credentials);
            state.admitted.clone()
        };
        let open = admitted.iter().filter_map(Weak::upgrade);
        let refused = open.filter(|admission| admission.check(&credentials).is_err());
        refused.filter(|admission| admission.closer.close()).count()
    }
}

fn stamps(settings: &CertificateSettings) -> FileStamps {
    let paths = [
        &settings.cert_file,
        &settings.key_file,
        &settings.client_cert_file,
        &settings.client_key_file,
        &settings.trusted_ca_file,
        &settings.crl_file,
    ];
    pem::stamps(paths.into_iter().flatten())
}
