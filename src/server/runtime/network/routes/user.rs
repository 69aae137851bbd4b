//! The check of the user for the pages under `/quoin/` and `/debug/pprof/`.

use super::body::{Body, refusal_response};
use super::exchange::Exchange;
use http::Response;
use quoin_etcd::Method;
use quoin_etcd::timeout::NO_DEADLINE_NS;
use quoin_front::Credentials;
use quoin_protocol::api::AuthError;
use std::rc::Rc;

/// Returns the refusal, unless the front permits the client to call `method`.
pub async fn refusal(
    exchange: &Rc<Exchange>,
    by: Credentials<'_>,
    method: Method,
) -> Option<Response<Body>> {
    // Such a certificate only admits a machine, and a person has yet to log in. The calls of etcd's
    // API take its name as that of a user without permissions.
    let handle = &exchange.handle;
    let now_ns = exchange.handle.now_ns();
    if matches!(by, Credentials::Certificate)
        && handle
            .at(now_ns)
            .with_http(|http| http.has_certificate_of_nobody())
    {
        return Some(refusal_response(&AuthError::UserEmpty.into()));
    }
    let check = exchange.call(by, method, &[], NO_DEADLINE_NS).await;
    check.err().map(|status| refusal_response(&status))
}
