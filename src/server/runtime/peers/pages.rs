//! The two pages that etcd serves on its peer port. Clients that find members through SRV
//! records ask there for the client URLs.

use super::stream::PeerStream;
use crate::runtime::network::hosts::{AllowedHosts, refusal_text};
use crate::version::VERSION;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use quoin_etcd::{cluster, http as pages};
use quoin_node_base::roster::Roster;
use std::io::{self, BufRead, BufReader, Read};
use std::time::Instant;

/// The longest head of a request that is read.
const HEAD_BYTES_MAX: u64 = 16 << 10;

const JSON: &str = "application/json";
const PLAIN: &str = "text/plain";

/// Answers a request whose first four bytes have been read. For `GET ` its path follows; the rest of a
/// longer method is no path, and gets status 404.
pub fn answer(
    stream: &PeerStream,
    roster: &Roster,
    is_encrypted: bool,
    hosts: &AllowedHosts,
    deadline: Instant,
) -> io::Result<()> {
    let mut lines = BufReader::new(stream.reader(Some(deadline)).take(HEAD_BYTES_MAX)).lines();
    let first = lines.next().transpose()?.unwrap_or_default();
    let headers = read_headers(lines)?;
    let refused = hosts.refused(&Method::GET, &headers, false);
    let refused = refused.filter(|_| !is_encrypted);
    let (status, kind, body) = match (refused, first.split([' ', '?']).next()) {
        (Some(name), _) => ("421 Misdirected Request", PLAIN, refusal_text(name)),
        (None, Some("/members")) => ("200 OK", JSON, cluster::members_page(&roster.members)),
        (None, Some("/version")) => ("200 OK", JSON, pages::version(VERSION, roster.version)),
        (None, _) => ("404 Not Found", PLAIN, "404 page not found\n".to_owned()),
    };
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\nConnection: close"
    );
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())
}

/// Reads to the end of the head. Without that end, a page could hide the headers of its browser behind
/// a long URL.
fn read_headers(lines: impl Iterator<Item = io::Result<String>>) -> io::Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for line in lines {
        let line = line?;
        if line.is_empty() {
            return Ok(headers);
        }
        if let Some((name, value)) = line.split_once(':')
            && let Ok(name) = HeaderName::try_from(name)
            && let Ok(value) = HeaderValue::try_from(value.trim())
        {
            headers.try_insert(name, value).map_err(io::Error::other)?;
        }
    }
    Err(io::Error::other(
        "the head of its HTTP request is incomplete, or longer than 16 KiB",
    ))
}
