//! `/debug/pprof/`, for `go tool pprof`. With users, the front permits it only to root.

use super::body::{Body, PLAIN, build_response};
use super::exchange::Exchange;
use super::json_text::UnsentText;
use super::token::read_token;
use super::user::refusal;
use crate::runtime::profiler::{self, Subject};
use http::request::Parts;
use http::{HeaderValue, Response};
use quoin_etcd::Method;
use quoin_etcd::http::{PROFILES, query};
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

/// The duration of a CPU profile: the default, which is Go's, and the limit.
const SECONDS_DEFAULT: u64 = 30;
const SECONDS_MAX: u64 = 300;

const INDEX: &str = "Profiles for 'go tool pprof':
/debug/pprof/profile?seconds=30  where the threads spend CPU time
/debug/pprof/heap                where the memory that is in use was allocated
";

/// Answers a request for a profile, or for their list.
pub async fn respond(exchange: &Rc<Exchange>, head: &Parts) -> Response<Body> {
    let token = read_token(&head.headers);
    if let Some(response) = refusal(exchange, token.credentials(), Method::ProfileAccess).await {
        return response;
    }
    let seconds = query(head.uri.query(), "seconds").next();
    let subject = match head.uri.path().strip_prefix(PROFILES).unwrap_or_default() {
        "" | "/" => return build_response(200, PLAIN, INDEX.to_owned()),
        "/profile" => match seconds.map_or(Ok(SECONDS_DEFAULT), str::parse) {
            Ok(seconds @ 1..=SECONDS_MAX) => Subject::Cpu(Duration::from_secs(seconds)),
            _ => return failure(400, &format!("seconds must be from 1 to {SECONDS_MAX}")),
        },
        "/heap" if seconds.is_none() => Subject::Heap,
        "/heap" => return failure(400, "heap takes no seconds; compare two with -diff_base"),
        _ => {
            return failure(
                404,
                "quoin is not written in Go, and offers only 'profile' and 'heap'",
            );
        }
    };
    match profiler::take(subject).await {
        Ok(profile) => {
            let body = Body::Text(UnsentText::new(profile, None));
            build_response(200, "application/octet-stream", body)
        }
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            failure(409, "another profile is being taken; try again later")
        }
        Err(error) => failure(500, &format!("the profile cannot be taken: {error}")),
    }
}

/// Returns an error with the header that makes pprof print its text.
fn failure(code: u16, why: &str) -> Response<Body> {
    let mut response = build_response(code, PLAIN, format!("quoin: {why}\n"));
    let headers = response.headers_mut();
    headers.insert("x-go-pprof", HeaderValue::from_static("1"));
    response
}
