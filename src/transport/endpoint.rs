//! The addresses of servers, as users write them.

use std::io;
use std::time::Instant;

/// Where a server listens, and whether it expects TLS there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint<'a> {
    /// The socket.
    pub location: Location<'a>,
    /// Whether the connection has TLS.
    pub secure: bool,
}

/// A listening socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location<'a> {
    /// `host:port`.
    Tcp(&'a str),
    /// The path of a Unix socket.
    Unix(&'a str),
}

impl<'a> Endpoint<'a> {
    /// Reads `host:port`, or a URL with `http`, `https`, `unix` or `unixs`.
    pub fn parse(text: &'a str) -> io::Result<Endpoint<'a>> {
        let text = text.trim_end_matches('/');
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let location = match scheme {
            "http" | "https" => Location::Tcp(rest),
            "unix" | "unixs" => Location::Unix(rest),
            _ => {
                let why = "an endpoint is host:port, or begins with http://, https://, unix:// or \
                           unixs://";
                return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
            }
        };
        let secure = matches!(scheme, "https" | "unixs");
        Ok(Endpoint { location, secure })
    }

    /// Returns the host that the server's certificate must name. A Unix socket belongs to
    /// `localhost`, unless its file is called `host:port`, as is usual with etcd.
    pub fn host(&self) -> &'a str {
        let address = match self.location {
            Location::Tcp(address) => address,
            Location::Unix(path) => path.rsplit('/').next().unwrap_or(path),
        };
        let parts = address.rsplit_once(':');
        parts.map_or("localhost", |(host, _)| host)
    }
}

/// Returns the endpoint in its shortest form, which has a scheme unless that is `http`. If the user
/// has written no scheme, `secure` decides.
pub fn with_default_scheme(endpoint: &str, secure: bool) -> String {
    let endpoint = endpoint.trim_end_matches('/');
    match endpoint.strip_prefix("http://") {
        Some(address) => address.to_owned(),
        None if secure && !endpoint.contains("://") => format!("https://{endpoint}"),
        None => endpoint.to_owned(),
    }
}

/// Returns when the attempt at the first of `addresses` ends. Each address of a name gets an equal
/// part of the time, so that an unreachable one does not use up that of the others.
pub(super) fn first_part(now: Instant, limit: Instant, addresses: usize) -> Instant {
    let parts = u32::try_from(addresses).unwrap_or(u32::MAX).max(1);
    now + limit.saturating_duration_since(now) / parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scheme_overrides_the_default() {
        for (written, secure, expected) in [
            ("http://127.0.0.1:2379/", false, "127.0.0.1:2379"),
            ("http://host:1", true, "host:1"),
            ("host:1", false, "host:1"),
            ("host:1", true, "https://host:1"),
            ("unix:///run/a", true, "unix:///run/a"),
        ] {
            assert_eq!(with_default_scheme(written, secure), expected);
        }
    }

    #[test]
    fn every_endpoint_has_a_host() {
        for (text, host, secure) in [
            ("https://db.example:2379/", "db.example", true),
            ("[::1]:2379", "[::1]", false),
            ("unixs:///run/quoin.sock", "localhost", true),
            ("unixs:///run/db:2379", "db", true),
        ] {
            let endpoint = Endpoint::parse(text).unwrap();
            assert_eq!((endpoint.host(), endpoint.secure), (host, secure));
        }
        assert!(Endpoint::parse("ftp://host:1").is_err());
    }
}
