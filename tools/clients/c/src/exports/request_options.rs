//! The options of requests.

use quoin_protocol::api::{AddRequest, RangeRequest, SortOrder};

use super::boundary::duration;
use crate::operation::{Operation, Plain};
use crate::recipe::Recipe;
use crate::request::{Action, Request, quoin_request};

/// Sets an option to `value`, unless that is the reason to refuse the argument. `set` returns `None` if the request
/// does not have the option.
fn with<T>(
    function: &'static str,
    request: Option<Box<quoin_request>>,
    value: Result<T, String>,
    set: impl FnOnce(&mut Request, T) -> Option<()>,
) -> Box<quoin_request> {
    let mut request = request.unwrap_or_else(|| quoin_request::null(function));
    match value {
        Ok(value) => request.set(function, |request| set(request, value)),
        Err(reason) => request.refuse(function, &reason),
    }
    request
}

fn get_options(request: &mut Request) -> Option<&mut RangeRequest<'static>> {
    match request.operation()? {
        Operation::Get { options, .. } => Some(options),
        _ => None,
    }
}

fn add_options(request: &mut Request) -> Option<&mut AddRequest<'static>> {
    match request.operation()? {
        Operation::Add { options, .. } => Some(options),
        _ => None,
    }
}

fn not_negative(number: i64, name: &str) -> Result<i64, String> {
    match number {
        0.. => Ok(number),
        _ => Err(format!("`{name}` must not be negative, but is {number}")),
    }
}

/// Sets the time limit of any request but an operation of a transaction; 0 is refused.
///
/// A get, a write, or a request about a lease id has this limit instead of the client's deadline. All other requests
/// may need several steps: each step keeps the client's deadline, and this limits the whole. By default, the waits for
/// locks, leaders, events, claims and losses have no such limit, and the others have twice the client's deadline plus
/// its connect timeout.
///
/// Returns `request`, which the caller still owns. Not thread-safe for one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_deadline_ms(
    request: Option<Box<quoin_request>>,
    milliseconds: u64,
) -> Box<quoin_request> {
    with(
        "quoin_with_deadline_ms",
        request,
        duration(milliseconds, "milliseconds"),
        |request, deadline| {
            request.deadline = Some(deadline);
            Some(())
        },
    )
}

/// Attaches the key of a put or an append to a lease. An add does so only if it creates its key. Returns `request`,
/// which the caller still owns. Not thread-safe for one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_lease(
    request: Option<Box<quoin_request>>,
    lease: i64,
) -> Box<quoin_request> {
    with("quoin_with_lease", request, Ok(lease), |request, id| {
        match request.operation()? {
            Operation::Put { options, .. } => options.lease = id,
            Operation::Add { options, .. } => options.lease = id,
            Operation::Append { lease, .. } => *lease = id,
            _ => return None,
        }
        Some(())
    })
}

/// Makes a put, a delete or a watch return the pairs as they were before the change. Returns `request`, which the
/// caller still owns. Not thread-safe for one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_previous(request: Option<Box<quoin_request>>) -> Box<quoin_request> {
    with("quoin_with_previous", request, Ok(true), |request, on| {
        match &mut request.action {
            Action::Plain(Plain::Operation(Operation::Put { options, .. })) => options.prev_kv = on,
            Action::Plain(Plain::Operation(Operation::Delete { prev_kv, .. })) => *prev_kv = on,
            Action::Recipe(Recipe::Watch { options, .. }) => options.prev_kv = on,
            _ => return None,
        }
        Some(())
    })
}

/// Makes a get read at this revision, or a watch begin with it. With 0, a get reads the newest revision, and a watch
/// begins with the next. Returns `request`, which the caller still owns. Not thread-safe for one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_revision(
    request: Option<Box<quoin_request>>,
    revision: i64,
) -> Box<quoin_request> {
    let revision = not_negative(revision, "revision");
    with(
        "quoin_with_revision",
        request,
        revision,
        |request, revision| {
            match &mut request.action {
                Action::Recipe(Recipe::Watch { options, .. }) => options.start_revision = revision,
                _ => get_options(request)?.revision = revision,
            }
            Some(())
        },
    )
}

/// Makes a get return at most this many pairs; 0 means all. See `quoin_result_has_more`. Returns `request`, which the
/// caller still owns. Not thread-safe for one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_limit(
    request: Option<Box<quoin_request>>,
    limit: i64,
) -> Box<quoin_request> {
    let limit = not_negative(limit, "limit");
    with("quoin_with_limit", request, limit, |request, limit| {
        get_options(request).map(|get| get.limit = limit)
    })
}

/// Lets one member answer a get from its own state, which may be stale. Returns `request`, which the caller still owns.
/// Not thread-safe for one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_serializable(
    request: Option<Box<quoin_request>>,
) -> Box<quoin_request> {
    with(
        "quoin_with_serializable",
        request,
        Ok(true),
        |request, on| get_options(request).map(|get| get.serializable = on),
    )
}

/// Makes a get return its pairs without their values. Returns `request`, which the caller still owns. Not thread-safe
/// for one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_keys_only(request: Option<Box<quoin_request>>) -> Box<quoin_request> {
    with("quoin_with_keys_only", request, Ok(true), |request, on| {
        get_options(request).map(|get| get.keys_only = on)
    })
}

/// Makes a get return only `quoin_result_count`. Returns `request`, which the caller still owns. Not thread-safe for
/// one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_count_only(request: Option<Box<quoin_request>>) -> Box<quoin_request> {
    with("quoin_with_count_only", request, Ok(true), |request, on| {
        get_options(request).map(|get| get.count_only = on)
    })
}

/// Makes a get return the largest key first. Returns `request`, which the caller still owns. Not thread-safe for one
/// request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_descending(request: Option<Box<quoin_request>>) -> Box<quoin_request> {
    let order = Ok(SortOrder::Descend);
    with("quoin_with_descending", request, order, |request, order| {
        get_options(request).map(|get| get.sort_order = order)
    })
}

/// Makes an add fail with `QUOIN_OUT_OF_BOUNDS` if its sum would be below `floor`. Returns `request`, which the caller
/// still owns. Not thread-safe for one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_floor(
    request: Option<Box<quoin_request>>,
    floor: i64,
) -> Box<quoin_request> {
    with("quoin_with_floor", request, Ok(floor), |request, floor| {
        add_options(request).map(|add| add.floor = Some(floor))
    })
}

/// Makes an add fail with `QUOIN_OUT_OF_BOUNDS` if its sum would be above `ceiling`. Returns `request`, which the
/// caller still owns. Not thread-safe for one request.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_with_ceiling(
    request: Option<Box<quoin_request>>,
    ceiling: i64,
) -> Box<quoin_request> {
    with(
        "quoin_with_ceiling",
        request,
        Ok(ceiling),
        |request, ceiling| add_options(request).map(|add| add.ceiling = Some(ceiling)),
    )
}
