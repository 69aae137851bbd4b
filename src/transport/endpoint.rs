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
    /// Reads `host:port`, a URL with `http`, `https`, `unix` or `unixs`, or `unix:path`. Like
    /// etcd's client, it uses only the host and the port of an HTTP URL.
    pub fn parse(text: &'a str) -> io::Result<Endpoint<'a>> {
        let (scheme, rest) = split_scheme(text);
        let scheme = scheme.unwrap_or("http").to_ascii_lowercase();
        let location = match &*scheme {
            "http" | "https" => {
                let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
                Location::Tcp(authority.rsplit('@').next().unwrap_or(authority))
            }
            "unix" | "unixs" => Location::Unix(rest),
            _ => {
                let why = "an endpoint is host:port, or begins with http://, https://, unix:// or \
                           unixs://";
                return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
            }
        };
        let secure = matches!(&*scheme, "https" | "unixs");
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

/// Returns the scheme of an endpoint, if it has one, and the text after it.
fn split_scheme(text: &str) -> (Option<&str>, &str) {
    let text = text.trim();
    let (scheme, rest) = match (text.split_once("://"), text.split_once(':')) {
        (Some((scheme, rest)), _) => (Some(scheme), rest),
        // `unix:2379` is a port of the host `unix`.
        (_, Some((scheme @ ("unix" | "unixs"), path))) if path.parse::<u16>().is_err() => {
            (Some(scheme), path)
        }
        _ => (None, text),
    };
    (scheme, rest.trim_end_matches('/'))
}

/// Returns the endpoints of a list with commas, without the white space around them.
pub fn split_endpoints(list: &str) -> impl Iterator<Item = &str> {
    // The path of a socket may contain commas. Each endpoint contains a colon.
    let is_socket = matches!(split_scheme(list).0, Some("unix" | "unixs"));
    let is_one = is_socket && list.matches(':').count() == 1 && !list.trim_end().ends_with(',');
    let parts = list.split(move |c| c == ',' && !is_one).map(str::trim);
    parts.filter(|part| !part.is_empty())
}

/// Returns the endpoint in its shortest form, which has a scheme unless that is `http`. If the user
/// has written no scheme, `secure` decides. Without a host, as in `:2379`, it is on this machine.
pub fn with_default_scheme(endpoint: &str, secure: bool) -> String {
    let Ok(parsed) = Endpoint::parse(endpoint) else {
        // The attempt to connect reports the error.
        return endpoint.to_owned();
    };
    let secure = parsed.secure || secure && split_scheme(endpoint).0.is_none();
    match parsed.location {
        Location::Unix(path) if secure => format!("unixs://{path}"),
        Location::Unix(path) => format!("unix://{path}"),
        Location::Tcp(address) => {
            let scheme = if secure { "https://" } else { "" };
            let host = if address.starts_with(':') {
                "localhost"
            } else {
                ""
            };
            format!("{scheme}{host}{address}")
        }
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
            ("unix:/run/a", true, "unix:///run/a"),
            ("unixs:a.sock", false, "unixs://a.sock"),
            ("unix:2379", true, "https://unix:2379"),
            (" host:1\r\n", false, "host:1"),
            (":1", false, "localhost:1"),
            ("https://:1", false, "https://localhost:1"),
            ("HTTP://user@host:1/v3?a", true, "host:1"),
        ] {
            assert_eq!(with_default_scheme(written, secure), expected);
        }
    }

    #[test]
    fn a_list_is_split_at_its_commas() {
        for (list, expected) in [
            ("a:1, b:2 ,,", &["a:1", "b:2"][..]),
            ("unix:a, unix:b", &["unix:a", "unix:b"]),
            ("unix:///run/a,b.sock", &["unix:///run/a,b.sock"]),
            ("unix:a,", &["unix:a"]),
            (" ", &[]),
        ] {
            assert_eq!(split_endpoints(list).collect::<Vec<_>>(), expected);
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
