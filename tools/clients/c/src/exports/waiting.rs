//! The two ways to wait for a request: a blocking call, and a loop.

use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd as _;
use std::ptr::NonNull;
use std::slice;

use super::boundary::{cleared, dispose, report, required};
use super::clients::quoin_client;
use crate::error::quoin_error;
use crate::event_loop::{EventLoop, quoin_completion};
use crate::fork::ProcessBound;
use crate::request::quoin_request;
use crate::result::quoin_result;
use crate::task::{self, Task};

/// No array is longer than this.
const CAPACITY_MAX: usize = isize::MAX as usize / size_of::<quoin_completion>();

/// The submitted requests of any clients. They advance only in `quoin_submit` and `quoin_loop_poll`.
pub struct quoin_loop(ProcessBound<EventLoop>);

/// Runs a request, and waits for its end. Consumes the request, also if the call fails. The caller owns `*result`; if
/// `result` is NULL, the result is freed, together with its watch, hold or cache. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_call(
    client: Option<&quoin_client>,
    request: Option<Box<quoin_request>>,
    result: Option<&mut MaybeUninit<Option<Box<quoin_result>>>>,
) -> Option<Box<quoin_error>> {
    report(move || {
        let output = cleared(result);
        let client = &required(client, "client")?.0;
        let request = required(request, "request")?.check(client)?;
        let result = task::call(client, request)?;
        if let Some(output) = output {
            *output = Some(Box::new(result));
        }
        Ok(())
    })
}

/// Creates a loop, which the caller owns. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_loop_new(
    event_loop: Option<&mut MaybeUninit<Option<Box<quoin_loop>>>>,
) -> Option<Box<quoin_error>> {
    report(move || {
        let output = required(cleared(event_loop), "event_loop")?;
        *output = Some(Box::new(quoin_loop(ProcessBound::new(EventLoop::new()?))));
        Ok(())
    })
}

/// Frees a loop and its descriptor. Its requests are cancelled without completions, so their writes may still take
/// effect. It waits for each client whose last owner was such a request. Any thread may do so.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_loop_free(event_loop: Option<Box<quoin_loop>>) {
    dispose(event_loop);
}

/// Returns a descriptor that is readable while `quoin_loop_poll` has work, which need not give a completion; -1 for
/// NULL, and for the loop of a parent process. Wait for it level-triggered. The loop owns it: never read or close it.
/// Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_loop_fd(event_loop: Option<&quoin_loop>) -> c_int {
    let event_loop = event_loop.and_then(|it| it.0.get().ok());
    event_loop.map_or(-1, |it| it.descriptor().as_raw_fd())
}

/// Starts a request, and does not wait for the server. If it returns NULL, exactly one completion with `tag` follows;
/// otherwise none does. Tags need not be unique. Consumes the request, also if it fails. Thread-safe.
///
/// Requests that are in flight together may take effect and complete in any order, even writes of one key from one
/// thread. To order two writes, submit the second after the first has succeeded, or put both in a transaction.
///
/// The number of requests has no limit. Those that a connection cannot take yet wait within their deadlines.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_submit(
    event_loop: Option<&quoin_loop>,
    client: Option<&quoin_client>,
    request: Option<Box<quoin_request>>,
    tag: u64,
) -> Option<Box<quoin_error>> {
    report(move || {
        let event_loop = required(event_loop, "event_loop")?.0.get()?;
        let client = &required(client, "client")?.0;
        let request = required(request, "request")?.check(client)?;
        event_loop.submit(Task::new(client, request)?, tag);
        Ok(())
    })
}

/// Advances the requests that are ready, and never waits for the server. Writes up to `capacity` completions, and
/// their number to `*count`; `capacity` must not be 0. The caller owns their results and errors. If more are left, the
/// descriptor stays readable. Thread-safe, but the calls of one loop run one after the other.
#[must_use]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_loop_poll(
    event_loop: Option<&quoin_loop>,
    completions: *mut MaybeUninit<quoin_completion>,
    capacity: usize,
    count: Option<&mut MaybeUninit<usize>>,
) -> Option<Box<quoin_error>> {
    report(move || {
        let count = required(cleared(count), "count")?;
        let event_loop = required(event_loop, "event_loop")?.0.get()?;
        let completions = required(NonNull::new(completions), "completions")?;
        if !(1..=CAPACITY_MAX).contains(&capacity) {
            let message =
                format!("`capacity` is {capacity}; give the length of `completions`, at least 1");
            return Err(quoin_error::invalid(message));
        }
        // SAFETY: the header asks for an array of this length, which only this call uses.
        let completions = unsafe { slice::from_raw_parts_mut(completions.as_ptr(), capacity) };
        *count = event_loop.poll(completions);
        Ok(())
    })
}

/// Cancels the requests with this tag: they complete with `QUOIN_CANCELLED`. One that has already ended keeps its
/// completion, and an unknown tag is no error. The outcome of a write is unknown once a connection has taken it. The
/// time of this call grows with the number of requests in the loop. Borrows the loop. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_loop_cancel(
    event_loop: Option<&quoin_loop>,
    tag: u64,
) -> Option<Box<quoin_error>> {
    report(move || {
        required(event_loop, "event_loop")?.0.get()?.cancel(tag);
        Ok(())
    })
}
