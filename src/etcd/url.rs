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
    #[cfg(test)]
    pub fn port(&self) -> Option<u16> {
        match self.address {
            Address::Tcp { port, .. } => Some(port),
            Address::Unix(_) => None,
        }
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

/// The longest path of a Unix socket.
const UNIX_PATH_BYTES_MAX: usize = 107;

/// Parses a URL. An error is the end of a sentence that begins with the URL.
pub fn parse(value: &str) -> Result<Url, &'static str> {
    let Some((scheme, rest)) = value.split_once("://") else {
        return Err("is not a URL such as http://127.0.0.1:2379");
    };
    let secure = match scheme {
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
    let Some((host, port)) = rest.rsplit_once(':') else {
        return Err("does not contain a port");
    };
    if host.is_empty() || rest.contains('/') || (host.contains(':') && !host.starts_with('[')) {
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
