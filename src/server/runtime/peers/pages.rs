//! The two pages that etcd serves on its peer port. Clients that find members through SRV
//! records ask there for the client URLs.

use super::stream::PeerStream;
use crate::version::VERSION;
use quoin_etcd::{cluster, http};
use quoin_node_base::roster::Roster;
use std::io::{self, BufRead, BufReader, Read};
use std::time::Instant;

/// The longest head of a request that is read.
const HEAD_BYTES_MAX: u64 = 16 << 10;

/// Answers a request whose first four bytes have been read. For `GET ` its path follows; the rest of a
/// longer method is no path, and gets status 404.
pub fn answer(stream: &PeerStream, roster: &Roster, deadline: Instant) -> io::Result<()> {
    let mut lines = BufReader::new(stream.reader(Some(deadline)).take(HEAD_BYTES_MAX)).lines();
    let first = lines.next().transpose()?.unwrap_or_default();
    // Closing a socket with unread input would reset it, and the response could be lost.
    while lines
        .next()
        .transpose()?
        .is_some_and(|line| !line.is_empty())
    {}
    let (status, kind, body) = match first.split([' ', '?']).next() {
        Some("/members") => (
            "200 OK",
            "application/json",
            cluster::members_page(&roster.members),
        ),
        Some("/version") => (
            "200 OK",
            "application/json",
            http::version(VERSION, roster.version),
        ),
        _ => (
            "404 Not Found",
            "text/plain",
            "404 page not found\n".to_owned(),
        ),
    };
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\nConnection: close"
    );
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())
}
