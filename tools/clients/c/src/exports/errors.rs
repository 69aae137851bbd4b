//! The accessors of errors.

use std::ffi::c_char;

use crate::error::{quoin_code, quoin_effect, quoin_error};

/// Returns the cause of an error, or `QUOIN_OK` for NULL. Borrows the error. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_error_code(error: Option<&quoin_error>) -> quoin_code {
    error.map_or(quoin_code::QUOIN_OK, |error| error.code)
}

/// Returns whether the request has had an effect. Check this before you repeat a write. Borrows the error. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_error_effect(error: Option<&quoin_error>) -> quoin_effect {
    error.map_or(quoin_effect::QUOIN_NO_EFFECT, |error| error.effect)
}

/// Returns the message, which ends with 0; "" for NULL. The error lends it until it is freed. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_error_message(error: Option<&quoin_error>) -> *const c_char {
    error.map_or(c"".as_ptr(), |error| error.message.as_ptr())
}

/// Returns the number of the server's error in the native protocol, or 0. Borrows the error. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_error_server_code(error: Option<&quoin_error>) -> u16 {
    error.map_or(0, |error| error.server_code)
}

/// Frees an error. Any thread may do so.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_error_free(error: Option<Box<quoin_error>>) {
    drop(error);
}
