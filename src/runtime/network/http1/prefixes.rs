//! `/quoin/prefixes`. The page contains keys, so the front checks who asks for it.

use super::body::{Body, JSON, build_response, error_response};
use super::connection::Http1Connection;
use crate::api::AuthError;
use crate::etcd::timeout::NO_DEADLINE_NS;
use crate::etcd::{Method, Status};
use crate::runtime::network::token::CallToken;
use http::header::WWW_AUTHENTICATE;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode};
use std::rc::Rc;

/// Answers a request for the page.
pub async fn respond(conn: &Rc<Http1Connection>, head: &Parts) -> Response<Body> {
    let token = CallToken::of_http1(&head.headers);
    let check = conn.call(
        token.credentials(),
        (Method::PrefixesPage, &[]),
        NO_DEADLINE_NS,
    );
    let Err(status) = check.await else {
        return build_response(200, JSON, conn.handle.context.prefixes_text());
    };
    let mut response = error_response(&status);
    let is_status = |error: &AuthError| Status::from(*error) == status;
    if AuthError::ALL
        .iter()
        .any(|error| error.needs_login() && is_status(error))
    {
        *response.status_mut() = StatusCode::UNAUTHORIZED;
        let challenge = HeaderValue::from_static("Bearer");
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}
