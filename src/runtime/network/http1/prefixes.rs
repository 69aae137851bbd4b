//! `/quoin/prefixes`. The page contains keys, so the front checks who asks for it.

use super::body::{Body, JSON, build_response, refusal_response};
use super::connection::Http1Connection;
use crate::etcd::Method;
use crate::etcd::timeout::NO_DEADLINE_NS;
use crate::runtime::network::token::CallToken;
use http::Response;
use http::request::Parts;
use std::rc::Rc;

/// Answers a request for the page.
pub async fn respond(conn: &Rc<Http1Connection>, head: &Parts) -> Response<Body> {
    let token = CallToken::of_http1(&head.headers);
    let check = conn.call(
        token.credentials(),
        Method::PrefixesPage,
        &[],
        NO_DEADLINE_NS,
    );
    match check.await {
        Ok(_) => build_response(200, JSON, conn.handle.context.prefixes_text()),
        Err(status) => refusal_response(&status),
    }
}
