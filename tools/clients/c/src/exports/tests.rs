//! Calls the exported functions as C does, with a server that never answers.

use std::mem::MaybeUninit;
use std::net::TcpListener;
use std::ptr;
use std::sync::Arc;

use super::bytes::{quoin_bytes, quoin_text};
use super::clients::quoin_client;
use super::holds::{quoin_hold_release, quoin_lock};
use super::options::{quoin_options_set_connections, quoin_options_set_user};
use super::request_options::{quoin_with_deadline_ms, quoin_with_lease, quoin_with_limit};
use super::requests::{quoin_compact, quoin_get, quoin_put};
use super::transactions::{quoin_txn, quoin_txn_if, quoin_txn_then};
use super::waiting::quoin_call;
use crate::client::Client;
use crate::error::quoin_code::{QUOIN_CANCELLED, QUOIN_DEADLINE_EXCEEDED, QUOIN_INVALID_ARGUMENT};
use crate::error::quoin_effect::QUOIN_NO_EFFECT;
use crate::error::quoin_error;
use crate::operation::ARGUMENT_BYTES_MAX;
use crate::options::{Settings, quoin_options};
use crate::request::quoin_request;
use crate::task::Task;

/// A client whose server accepts connections, but never completes a handshake.
struct Unanswered {
    client: quoin_client,
    _listener: TcpListener,
}

impl Unanswered {
    fn new() -> Unanswered {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let client = Client::new(&endpoint, Settings::default()).unwrap();
        Unanswered {
            client: quoin_client(Arc::new(client)),
            _listener: listener,
        }
    }

    fn error_of(&self, request: Box<quoin_request>) -> quoin_error {
        let mut result = MaybeUninit::uninit();
        let error = quoin_call(Some(&self.client), Some(request), Some(&mut result));
        // SAFETY: the call sets its output even if it fails.
        assert!(unsafe { result.assume_init() }.is_none());
        *error.unwrap()
    }
}

fn key() -> quoin_bytes<'static> {
    quoin_bytes::lend(b"k")
}

fn txn_of(operations: impl IntoIterator<Item = Box<quoin_request>>) -> Box<quoin_request> {
    let mut txn = quoin_txn();
    for operation in operations {
        // SAFETY: both are requests, and the second is given up.
        unsafe { quoin_txn_then(&raw mut *txn, Box::into_raw(operation)) };
    }
    txn
}

fn assert_invalid(error: &quoin_error, part: &str) {
    assert_eq!(
        (error.code, error.effect),
        (QUOIN_INVALID_ARGUMENT, QUOIN_NO_EFFECT)
    );
    assert!(
        error.message.to_string_lossy().contains(part),
        "{error:?} lacks {part}"
    );
}

#[test]
fn a_request_reports_its_first_bad_argument() {
    // SAFETY: NULL is allowed.
    let null = unsafe { quoin_text(ptr::null()) };
    let mut bad_field = quoin_txn();
    quoin_txn_if(Some(&mut *bad_field), key(), 4, 0, 0);
    let mut no_txn = quoin_get(key());
    quoin_txn_if(Some(&mut *no_txn), key(), 0, 0, 0);
    let hurried = |milliseconds| quoin_with_deadline_ms(Some(quoin_get(key())), milliseconds);
    let server = Unanswered::new();
    for (request, part) in [
        (
            quoin_with_limit(Some(quoin_put(key(), null)), -1),
            "quoin_put: `value` is NULL",
        ),
        (
            quoin_with_lease(Some(quoin_get(key())), 1),
            "quoin_with_lease: a request of quoin_get",
        ),
        (quoin_with_limit(Some(quoin_get(key())), -1), "`limit`"),
        (quoin_with_limit(None, 1), "`request` is NULL"),
        (hurried(0), "`milliseconds` must be at least 1"),
        (quoin_hold_release(None), "`hold` is NULL"),
        (bad_field, "`field` is 4"),
        (no_txn, "not of quoin_txn"),
        (
            txn_of([txn_of([quoin_get(null)])]),
            "quoin_get: `key` is NULL",
        ),
        (txn_of([quoin_compact(1)]), "quoin_compact cannot be part"),
        (txn_of([hurried(1)]), "has no deadline"),
    ] {
        assert_invalid(&server.error_of(request), part);
    }
}

#[test]
fn a_transaction_never_outgrows_a_frame() {
    let server = Unanswered::new();
    let deep = (0..100_000).fold(quoin_txn(), |inner, _| txn_of([inner]));
    assert_invalid(&server.error_of(deep), "nested too deeply");

    let long = txn_of((0..100_000).map(|_| quoin_get(key())));
    assert_invalid(&server.error_of(long), "too many operations");

    let value = vec![0; ARGUMENT_BYTES_MAX];
    let large = txn_of((0..2).map(|_| quoin_put(key(), quoin_bytes::lend(&value))));
    assert_invalid(&server.error_of(large), "too long");

    let mut cyclic = quoin_txn();
    let pointer = &raw mut *cyclic;
    // SAFETY: it is a request, which the function does not consume in this case.
    unsafe { quoin_txn_then(pointer, pointer) };
    assert_invalid(&server.error_of(cyclic), "cannot contain itself");
}

#[test]
fn a_client_is_refused_for_bad_endpoints_or_options() {
    let error_of = |endpoints, options: &quoin_options| {
        Client::new(endpoints, options.settings()).err().unwrap()
    };
    let (mut no_connections, mut bad_user) = (quoin_options::default(), quoin_options::default());
    assert_invalid(&error_of(" , ", &bad_user), "`endpoints` is empty");
    assert_invalid(&error_of("ftp://127.0.0.1:1", &bad_user), "ftp://");
    // SAFETY: these are options and strings.
    unsafe {
        quoin_options_set_connections(&raw mut no_connections, 0);
        quoin_options_set_user(&raw mut bad_user, c"user".as_ptr(), c"\xff".as_ptr());
    }
    assert_invalid(&error_of("127.0.0.1:1", &no_connections), "`connections`");
    assert_invalid(
        &error_of("127.0.0.1:1", &bad_user),
        "`password` is not valid UTF-8",
    );
}

#[test]
fn a_write_that_was_never_sent_has_no_effect() {
    let server = Unanswered::new();
    for request in [quoin_put(key(), key()), quoin_lock(key(), 10)] {
        let error = server.error_of(quoin_with_deadline_ms(Some(request), 20));
        assert_eq!(
            (error.code, error.effect),
            (QUOIN_DEADLINE_EXCEEDED, QUOIN_NO_EFFECT)
        );
    }

    let client = &server.client.0;
    let put = quoin_put(key(), key()).check(client).unwrap();
    let mut task = Task::new(client, put).unwrap();
    assert!(task.poll(std::task::Waker::noop()).is_pending());
    let error = task.cancellation();
    assert_eq!(
        (error.code, error.effect),
        (QUOIN_CANCELLED, QUOIN_NO_EFFECT)
    );
}
