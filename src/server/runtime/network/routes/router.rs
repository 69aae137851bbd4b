//! Answers the requests that are not gRPC: checks the host and the origin, then chooses by the path.

use super::body::{
    Body, JSON, PLAIN, build_response, empty_response, error_response, method_not_allowed,
};
use super::exchange::Exchange;
use super::origin::Origin;
use super::request_body::RequestBody;
use super::{dashboard, gateway, health, keep_history, overview, prefixes, profiles};
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::hosts;
use crate::runtime::network::listen::ListenerKind;
use crate::runtime::observability::exposition;
use crate::version::VERSION;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    CONNECTION, HOST, HeaderValue, LOCATION, ORIGIN,
};
use http::request::Parts;
use http::{Response, StatusCode, Version};
use quoin_etcd::http::{self as pages, Route};
use quoin_etcd::{Code, Status};

use std::rc::Rc;
use std::sync::Arc;

/// Returns an error response unless the request names exactly one host.
fn check_host(head: &Parts) -> Option<Response<Body>> {
    let what = match head.headers.get_all(HOST).iter().count() {
        0 if head.version >= Version::HTTP_11 => "400 Bad Request: missing required Host header",
        0 | 1 => return None,
        _ => "400 Bad Request",
    };
    let mut response = build_response(400, PLAIN, what.to_owned());
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(CONNECTION, close);
    Some(response)
}

/// Returns a redirect if the path is not in its shortest form, or lacks its final slash.
fn redirect(head: &Parts, route: Route) -> Option<Response<Body>> {
    let mut location = match route {
        Route::GatewayRoot => "/v3/".to_owned(),
        Route::NotFound | Route::UnknownCall | Route::Dashboard => {
            pages::clean_path(head.uri.path())?
        }
        _ => return None,
    };
    if let Some(query) = head.uri.query() {
        location.push('?');
        location.push_str(query);
    }
    let mut response = empty_response(StatusCode::TEMPORARY_REDIRECT);
    let location = HeaderValue::from_str(&location).ok()?;
    response.headers_mut().insert(LOCATION, location);
    Some(response)
}

/// Answers a request if its host and its origin are allowed. Every request that is not gRPC passes
/// through here.
pub async fn respond_if_allowed(
    exchange: Rc<Exchange>,
    mut head: Parts,
    body: Box<dyn RequestBody>,
) -> Response<Body> {
    let exchange = &exchange;
    if let Some(response) = check_host(&head) {
        return response;
    }
    let access = Arc::clone(&exchange.handle.context.access);
    let route = pages::route(head.method.as_str(), head.uri.path());
    let route = restrict_route(&exchange.handle, route);
    let is_guarded = is_gateway(route) || matches!(route, Route::Profiles);
    if !exchange.is_encrypted
        && let Some(name) = access
            .hosts
            .refused(&head.method, &head.headers, is_guarded)
    {
        return refuse_host(&exchange.handle, name);
    }
    if exchange.handle.listener_kind == ListenerKind::Metrics {
        return respond(exchange, route, &head, body).await;
    }
    let origin = head.headers.get(ORIGIN).and_then(|it| it.to_str().ok());
    let origin = access.allowed_origin(origin);
    let origin = origin.and_then(|origin| HeaderValue::from_str(origin).ok());
    match Origin::of(&head.headers, exchange.is_encrypted) {
        Origin::Foreign(site) if is_guarded && access.allowed_origin(site).is_none() => {
            return refuse_origin(&exchange.handle, site);
        }
        // From here on, the header marks a request from another site, for which `CallToken` does not
        // let the client's certificate count.
        Origin::Own => drop(head.headers.remove(ORIGIN)),
        Origin::Absent | Origin::Foreign(_) => {}
    }
    let mut response = respond(exchange, route, &head, body).await;
    if let Some(origin) = origin {
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, methods);
        let allowed = HeaderValue::from_static("accept, content-type, authorization");
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
    response
}

fn refuse_host(handle: &ConnectionHandle, name: &str) -> Response<Body> {
    handle.log_refusal(format_args!(
        "a request without TLS may not use the host name '{name:.100}'; if this name is yours, add it \
         to --host-whitelist, with all names that JSON clients use"
    ));
    build_response(421, PLAIN, hosts::refusal_text(name))
}

/// Refuses a request from a page of another site. Withholding the CORS headers is not enough: a browser
/// sends a simple POST without asking first, and only hides the response from the page.
fn refuse_origin(handle: &ConnectionHandle, site: Option<&str>) -> Response<Body> {
    let why = match site {
        Some(site) => format!(
            "requests from pages of '{site:.100}' are not allowed; if you trust this site, add it to \
             the server's --cors"
        ),
        None => "the Origin header must name one site, which the server's --cors lists".to_owned(),
    };
    handle.log_refusal(&why);
    error_response(&Status::new(
        Code::PermissionDenied,
        format!("quoin: {why}"),
    ))
}

async fn respond(
    exchange: &Rc<Exchange>,
    route: Route,
    head: &Parts,
    body: Box<dyn RequestBody>,
) -> Response<Body> {
    let query = head.uri.query();
    if let Some(response) = redirect(head, route) {
        return response;
    }
    match route {
        Route::Call(path) => gateway::respond(exchange, path, head, body).await,
        Route::Health => health::respond(exchange, query).await,
        Route::Checks(checks, is_liveness) => {
            health::respond_to_checks(exchange, checks, is_liveness, query).await
        }
        Route::Version => {
            let cluster_version = health::member_status(exchange).cluster_version;
            build_response(200, JSON, pages::version(VERSION, cluster_version))
        }
        Route::Metrics => build_response(
            200,
            exposition::CONTENT_TYPE,
            exchange.handle.context.metrics_text(),
        ),
        Route::Overview => overview::respond(exchange, head).await,
        Route::KeepHistory => keep_history::respond(exchange, head).await,
        Route::Prefixes => prefixes::respond(exchange, head).await,
        Route::Profiles => profiles::respond(exchange, head).await,
        Route::Preflight(_) => empty_response(StatusCode::OK),
        Route::UnknownCall | Route::GatewayRoot => {
            error_response(&Status::new(Code::NotFound, "Not Found"))
        }
        Route::CallMethodNotAllowed => {
            error_response(&Status::new(Code::Unimplemented, "Method Not Allowed"))
        }
        Route::Dashboard => dashboard::respond(&exchange.handle.context.access, head)
            .unwrap_or_else(|| not_found(&exchange.handle, head)),
        Route::NotFound => not_found(&exchange.handle, head),
        Route::MethodNotAllowed => method_not_allowed("GET"),
    }
}

/// Answers and logs that the path does not exist: the client may be configured for another server.
fn not_found(handle: &ConnectionHandle, head: &Parts) -> Response<Body> {
    let method = &head.method;
    let path = head.uri.path();
    let route = pages::route(method.as_str(), path);
    let help = match path.starts_with("/v2/") || path == "/v2" {
        true => "etcd's v2 API is not served: use a v3 client (for etcdctl, ETCDCTL_API=3)",
        false if handle.listener_kind == ListenerKind::Metrics => {
            "this address serves only metrics and health"
        }
        false if matches!(route, Route::Profiles) => "profiles need --enable-pprof",
        false if matches!(route, Route::Dashboard) && !handle.context.access.ui => {
            "the dashboard is off: it needs --enable-ui=true and --enable-grpc-gateway=true"
        }
        false => "check the path, and which service the client is meant to reach",
    };
    handle.log_refusal(format_args!("{method} {path:.100} does not exist; {help}"));
    build_response(404, PLAIN, "404 page not found\n".to_owned())
}

/// Whether a route belongs to the JSON gateway. The pages under `/quoin/` do, because they show keys
/// and names, too.
fn is_gateway(route: Route) -> bool {
    match route {
        Route::Call(_)
        | Route::UnknownCall
        | Route::GatewayRoot
        | Route::CallMethodNotAllowed
        | Route::Overview
        | Route::KeepHistory
        | Route::Prefixes => true,
        Route::Health
        | Route::Checks(..)
        | Route::Metrics
        | Route::Version
        | Route::Dashboard
        | Route::Profiles
        | Route::Preflight(_)
        | Route::NotFound
        | Route::MethodNotAllowed => false,
    }
}

/// Restricts a route to what the client's listener serves.
fn restrict_route(handle: &ConnectionHandle, route: Route) -> Route {
    let is_for_metrics = handle.listener_kind == ListenerKind::Metrics;
    let access = &handle.context.access;
    match route {
        Route::Health | Route::Checks(..) | Route::Metrics => route,
        // Metrics listeners treat a preflight request as any other unsupported method.
        Route::Preflight(true) if is_for_metrics => Route::MethodNotAllowed,
        _ if is_for_metrics || (is_gateway(route) && !access.gateway) => Route::NotFound,
        Route::Dashboard if !access.ui => Route::NotFound,
        Route::Profiles if !access.profiles => Route::NotFound,
        _ => route,
    }
}
