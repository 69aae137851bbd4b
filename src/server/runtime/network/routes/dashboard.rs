//! `/ui`: the files of the dashboard. They contain no data of the store, so they need no user.

use super::body::{Body, JSON, build_response, empty_response, method_not_allowed};
use super::json_text::UnsentText;
use crate::dashboard;
use crate::runtime::network::access::HttpAccess;
use http::header::{HeaderValue, LOCATION};
use http::request::Parts;
use http::{Method, Response, StatusCode};

/// The page displays keys and values that any client may have written. Should it ever treat one as
/// markup, the browser still runs no script from it, and sends nothing to another site.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// The headers of every file.
const HEADERS: [(&str, &str); 7] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    // After an upgrade, the browser must not mix the modules of two versions.
    ("cache-control", "no-cache"),
];

/// Answers a request for `/ui` or a path below it; `None` if there is no such file.
pub fn respond(access: &HttpAccess, head: &Parts) -> Option<Response<Body>> {
    let mut response = match head.uri.path().strip_prefix("/ui/") {
        None => redirect_to_page(head)?,
        Some("settings.json") => build_response(200, JSON, dashboard::settings(access.ui_editing)),
        Some(name) => {
            let (content_type, text) = dashboard::file(name)?;
            let content = Body::Text(UnsentText::from_static(text));
            build_response(200, content_type, content)
        }
    };
    if ![Method::GET, Method::HEAD].contains(&head.method) {
        return Some(method_not_allowed("GET, HEAD"));
    }
    let headers = response.headers_mut();
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    Some(response)
}

/// The location is relative, because a proxy may serve the member below a path of its own.
fn redirect_to_page(head: &Parts) -> Option<Response<Body>> {
    let location = match head.uri.query() {
        Some(query) => format!("ui/?{query}"),
        None => "ui/".to_owned(),
    };
    let mut response = empty_response(StatusCode::TEMPORARY_REDIRECT);
    let location = HeaderValue::try_from(location).ok()?;
    response.headers_mut().insert(LOCATION, location);
    Some(response)
}
