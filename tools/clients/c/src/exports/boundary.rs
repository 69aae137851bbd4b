//! What all exported functions share: checks of arguments, outputs, and the barrier for panics.
//!
//! Constructors and accessors only copy and read, so they need no barrier.

use std::mem::MaybeUninit;
use std::time::Duration;

use crate::error::{Fallible, catch_panic, quoin_error};

/// Runs the body of a function that can fail, and returns its error for C.
pub fn report(body: impl FnOnce() -> Fallible<()>) -> Option<Box<quoin_error>> {
    catch_panic(body).flatten().err().map(Box::new)
}

/// Drops a handle.
pub fn dispose<T>(handle: T) {
    // A function that frees has no result. The panic hook has printed the message.
    let _ = catch_panic(move || drop(handle));
}

/// Returns the argument with this name, or the reason to refuse NULL.
pub fn present<T>(argument: Option<T>, name: &str) -> Result<T, String> {
    argument.ok_or_else(|| format!("`{name}` is NULL"))
}

/// Like [`present`], for a function that returns its error.
pub fn required<T>(argument: Option<T>, name: &str) -> Fallible<T> {
    present(argument, name).map_err(quoin_error::invalid)
}

/// Sets an output to NULL or 0, which it keeps if the function fails.
pub fn cleared<T: Default>(output: Option<&mut MaybeUninit<T>>) -> Option<&mut T> {
    output.map(|output| output.write(T::default()))
}

/// Converts a time limit. 0 is refused, because it could mean both "at once" and "never".
pub fn duration(milliseconds: u64, name: &str) -> Result<Duration, String> {
    match milliseconds {
        0 => Err(format!("`{name}` must be at least 1")),
        _ => Ok(Duration::from_millis(milliseconds)),
    }
}
