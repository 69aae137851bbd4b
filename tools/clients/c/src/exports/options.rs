//! The setters of a client's options.
//!
//! They take raw pointers, because the header has no `const` here, and `&mut` would forbid calls from several threads.

use std::ffi::c_char;

use super::boundary::{duration, present};
use super::bytes::Text;
use crate::options::{Settings, quoin_options};

/// Each connection has a thread and buffers, and a few of them saturate a server.
const CONNECTIONS_MAX: u32 = 1024;

/// # Safety
///
/// `options` is NULL, or comes from `quoin_options_new` and has not been freed.
unsafe fn set(
    options: *mut quoin_options,
    setter: &str,
    change: impl FnOnce(&mut Settings) -> Result<(), String>,
) {
    // SAFETY: the caller guarantees it.
    if let Some(options) = unsafe { options.as_ref() } {
        options.change(setter, change);
    }
}

/// Creates the default options, which the caller owns. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_options_new() -> Box<quoin_options> {
    Box::default()
}

/// Frees options; the clients that were created with them do not need them. Any thread may do so.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_options_free(options: Option<Box<quoin_options>>) {
    drop(options);
}

/// Sets the time limit of each request, including the wait for a connection. The default is 10 s, and 0 is refused.
/// Borrows the options. Thread-safe.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_options_set_deadline_ms(
    options: *mut quoin_options,
    milliseconds: u64,
) {
    let change = |settings: &mut Settings| {
        duration(milliseconds, "milliseconds").map(|deadline| settings.client.deadline = deadline)
    };
    // SAFETY: the header asks for options or NULL.
    unsafe { set(options, "quoin_options_set_deadline_ms", change) }
}

/// Sets the time limit for opening a connection. The default is 5 s, and 0 is refused. Borrows the options.
/// Thread-safe.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_options_set_connect_timeout_ms(
    options: *mut quoin_options,
    milliseconds: u64,
) {
    let change = |settings: &mut Settings| {
        duration(milliseconds, "milliseconds")
            .map(|timeout| settings.client.connect_timeout = timeout)
    };
    // SAFETY: the header asks for options or NULL.
    unsafe { set(options, "quoin_options_set_connect_timeout_ms", change) }
}

/// Spreads requests over 1 to 1024 connections; the default is 1. `quoin_call` and `quoin_submit` each have this many.
/// Borrows the options. Thread-safe.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_options_set_connections(
    options: *mut quoin_options,
    connections: u32,
) {
    let change = |settings: &mut Settings| {
        if !(1..=CONNECTIONS_MAX).contains(&connections) {
            return Err(format!(
                "`connections` must be from 1 to {CONNECTIONS_MAX}, not {connections}"
            ));
        }
        settings.client.connections = connections as usize;
        Ok(())
    };
    // SAFETY: the header asks for options or NULL.
    unsafe { set(options, "quoin_options_set_connections", change) }
}

/// Makes the client log in, and do so again when its token ends. Without TLS, others on the network can read the
/// password. Copies both strings, which must be UTF-8. Thread-safe.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_options_set_user(
    options: *mut quoin_options,
    user: *const c_char,
    password: *const c_char,
) {
    // SAFETY: the header asks for options and strings, or NULL.
    unsafe {
        let (user, password) = (Text::new(user), Text::new(password));
        set(options, "quoin_options_set_user", |settings| {
            let (user, password) = (user.utf8("user")?, password.utf8("password")?);
            settings.security = settings.security.clone().with_user(user, password);
            Ok(())
        });
    }
}

/// Turns on TLS for all endpoints but those with `http://` or `unix://`. The client trusts the CAs in the PEM file
/// `ca_file`, or with NULL those of the system. Copies the string. Thread-safe.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_options_set_tls(
    options: *mut quoin_options,
    ca_file: *const c_char,
) {
    // SAFETY: the header asks for options and a string, or NULL.
    unsafe {
        let ca_file = Text::new(ca_file).path();
        set(options, "quoin_options_set_tls", |settings| {
            settings.tls().ca_file = ca_file;
            Ok(())
        });
    }
}

/// Presents the certificate and the key in these PEM files, which may be one file, and turns on TLS. The client reads
/// them again when they have changed. Copies the strings. Thread-safe.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_options_set_certificate(
    options: *mut quoin_options,
    certificate_file: *const c_char,
    key_file: *const c_char,
) {
    // SAFETY: the header asks for options and strings, or NULL.
    unsafe {
        let (certificate, key) = (Text::new(certificate_file), Text::new(key_file));
        set(options, "quoin_options_set_certificate", |settings| {
            let certificate = present(certificate.path(), "certificate_file")?;
            settings.tls().identity = Some((certificate, present(key.path(), "key_file")?));
            Ok(())
        });
    }
}

/// Expects this name in the certificates of the servers, instead of the hosts of their endpoints, and turns on TLS.
/// Copies the string. Thread-safe.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_options_set_server_name(
    options: *mut quoin_options,
    name: *const c_char,
) {
    // SAFETY: the header asks for options and a string, or NULL.
    unsafe {
        let name = Text::new(name);
        set(options, "quoin_options_set_server_name", |settings| {
            settings.tls().server_name = Some(name.utf8("name")?.to_owned());
            Ok(())
        });
    }
}
