//! The URLs of servers: `http://host:port`, `unix:///path`.

use std::fmt;

/// `http://host:port` or `unix:///path`; with TLS, `https://` or `unixs://`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    /// Whether the URL asks for TLS.
    pub secure: bool,
    /// The address.
    pub address: Address,
}

/// The address in a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// A TCP address.
    Tcp {
        /// The host as given; an IPv6 address keeps its brackets.
        host: String,
        /// The port; 0 chooses a free one.
        port: u16,
    },
    /// The path of a Unix socket.
    Unix(String),
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.address, self.secure) {
            (Address::Tcp { host, port }, false) => write!(f, "http://{host}:{port}"),
            (Address::Tcp { host, port }, true) => write!(f, "https://{host}:{port}"),
            (Address::Unix(path), false) => write!(f, "unix://{path}"),
            (Address::Unix(path), true) => write!(f, "unixs://{path}"),
        }
    }
}

impl Url {
    /// Returns the port of a TCP address.
    pub fn port(&self) -> Option<u16> {
        match self.address {
            Address::Tcp { port, .. } => Some(port),
            Address::Unix(_) => None,
        }
    }

    /// Returns whether both URLs name the same socket, provided that their hosts have the same
    /// address. As in etcd, `localhost` equals no other host: it is the default, and the other
    /// members cannot reach it.
    pub fn may_equal(&self, other: &Url) -> bool {
        let is_local = |host: &str| host.eq_ignore_ascii_case("localhost");
        let have_same_place = match (&self.address, &other.address) {
            (Address::Tcp { host: a, .. }, Address::Tcp { host: b, .. }) => {
                self.port() == other.port() && is_local(a) == is_local(b)
            }
            (a, b) => a == b,
        };
        have_same_place && self.secure == other.secure
    }

    /// Returns the URL of a port on this machine.
    pub fn local(port: u16) -> Url {
        Url {
            secure: false,
            address: Address::Tcp {
                host: "localhost".to_owned(),
                port,
            },
        }
    }
}

/// Returns whether two URLs are equal, apart from the case of their schemes and hosts.
pub fn is_same(one: &str, other: &str) -> bool {
    // Only the path of a Unix socket depends on case.
    let is_tcp = |url: &str| {
        url.get(..4)
            .is_some_and(|it| it.eq_ignore_ascii_case("http"))
    };
    one == other || is_tcp(one) && one.eq_ignore_ascii_case(other)
}

/// The longest path of a Unix socket.
const UNIX_PATH_BYTES_MAX: usize = 107;

/// Parses a URL. An error is the end of a sentence that begins with the URL.
pub fn parse(value: &str) -> Result<Url, &'static str> {
    let (scheme, rest) = value.split_once(':').unwrap_or(("", ""));
    let scheme = scheme.to_ascii_lowercase();
    let rest = match rest.strip_prefix("//") {
        Some(rest) => rest,
        None if scheme.starts_with("unix") && rest.starts_with('/') => rest,
        None => return Err("is not a URL such as http://127.0.0.1:2379"),
    };
    let secure = match &*scheme {
        "http" => false,
        "https" => true,
        "unix" | "unixs" => {
            if rest.is_empty() || rest.ends_with('/') || rest.len() > UNIX_PATH_BYTES_MAX {
                return Err("does not name a Unix socket such as unix:///run/quoin.sock");
            }
            return Ok(Url {
                secure: scheme == "unixs",
                address: Address::Unix(rest.to_owned()),
            });
        }
        _ => return Err("must begin with http://, https://, unix:// or unixs://"),
    };
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let Some((host, port)) = rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) else {
        return Err("does not contain a port");
    };
    // As in etcd, this is no wildcard: it is what an unset variable leaves of http://$HOST:2379.
    if host.is_empty() {
        return Err("has no host; to listen on all addresses, write 0.0.0.0");
    }
    if rest.contains('/') || (host.contains(':') && !host.starts_with('[')) {
        return Err("does not have the form scheme://host:port");
    }
    match port.parse() {
        Ok(port) => Ok(Url {
            secure,
            address: Address::Tcp {
                host: host.to_owned(),
                port,
            },
        }),
        Err(_) => Err("has a port that is not a number up to 65535"),
    }
}
