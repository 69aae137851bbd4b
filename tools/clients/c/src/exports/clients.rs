//! Creates and frees clients.

use std::ffi::c_char;
use std::mem::MaybeUninit;
use std::sync::Arc;

use super::boundary::{cleared, dispose, report, required};
use super::bytes::Text;
use crate::client::Client;
use crate::error::quoin_error;
use crate::options::quoin_options;

/// The client of a cluster. It reconnects and fails over by itself, and each write takes effect at most once.
pub struct quoin_client(pub Arc<Client>);

/// Creates a client, which the caller owns. It connects only when a request needs that.
///
/// `endpoints` is a list with commas, of `host:port` or of URLs with `http`, `https`, `unix` or `unixs`. An endpoint
/// with `https` or `unixs` turns on TLS, as `quoin_options_set_tls` does. `options` may be NULL. Borrows both.
/// Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_client_new(
    endpoints: *const c_char,
    options: Option<&quoin_options>,
    client: Option<&mut MaybeUninit<Option<Box<quoin_client>>>>,
) -> Option<Box<quoin_error>> {
    // SAFETY: the header asks for a string or NULL.
    let endpoints = unsafe { Text::new(endpoints) };
    report(move || {
        let output = required(cleared(client), "client")?;
        let endpoints = endpoints.utf8("endpoints").map_err(quoin_error::invalid)?;
        let settings = options.map(quoin_options::settings).unwrap_or_default();
        let client = Arc::new(Client::new(endpoints, settings)?);
        *output = Some(Box::new(quoin_client(client)));
        Ok(())
    })
}

/// Frees the caller's share of a client; its watches, holds, caches and submitted requests go on. The last owner waits
/// until the freed holds are released, at most for the deadline, and ends the client's threads. Any thread may do so.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_client_free(client: Option<Box<quoin_client>>) {
    dispose(client);
}
