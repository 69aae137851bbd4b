//! `/quoin/prefixes`. The page contains keys, so the front checks who asks for it.

use super::body::{Body, JSON, build_response};
use super::exchange::Exchange;
use super::token::read_token;
use super::user::refusal;
use http::Response;
use http::request::Parts;
use quoin_etcd::Method;
use std::rc::Rc;

/// Answers a request for the page.
pub async fn respond(exchange: &Rc<Exchange>, head: &Parts) -> Response<Body> {
    exchange.add_cost(quoin_state::limits::QUANTUM);
    let token = read_token(&head.headers);
    match refusal(exchange, token.credentials(), Method::PrefixesPage).await {
        None => build_response(200, JSON, exchange.handle.context.prefixes_text()),
        Some(response) => response,
    }
}
