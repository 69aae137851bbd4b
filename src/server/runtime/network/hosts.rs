//! Protects the listeners without TLS from DNS rebinding (CVE-2018-5702): a web page makes its own
//! domain name resolve to this server, and the browser then lets it send any request and read the
//! response. Only the `Host` header shows that. With TLS, the browser has checked the name against the
//! certificate.
//!
//! Other clients may use any name, such as that of a Kubernetes Service, unless the operator has listed names.

use crate::config::{Address, Config};
use http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT};
use http::{HeaderMap, Method};
use std::net::IpAddr;

/// The host names under which a browser may address the server, besides IP addresses.
#[derive(Debug, Clone, Default)]
pub struct AllowedHosts {
    names: Vec<String>,
    /// Whether the operator has listed names. As in etcd, these then bind every HTTP client of the store's data.
    has_whitelist: bool,
}

impl AllowedHosts {
    /// Allows `localhost`, the hosts of the server's own URLs, and those of `--host-whitelist`.
    pub fn new(config: &Config) -> AllowedHosts {
        let urls = [
            &config.advertise_client,
            &config.advertise_peer,
            &config.listen_client,
            &config.listen_http,
            &config.listen_metrics,
        ];
        let own = urls
            .into_iter()
            .flatten()
            .filter_map(|url| match &url.address {
                Address::Tcp { host, .. } => Some(host.as_str()),
                Address::Unix(_) => None,
            });
        // An operator may paste a URL.
        let listed = config.host_whitelist.iter().map(|entry| {
            let rest = entry.split_once("://").map_or(&**entry, |(_, rest)| rest);
            rest.trim_end_matches('/')
        });
        let hosts = own.chain(listed).chain(["localhost"]);
        AllowedHosts {
            names: hosts.map(|host| host_name(host).to_owned()).collect(),
            has_whitelist: !config.host_whitelist.is_empty(),
        }
    }

    /// Returns the host name of a request without TLS, if the request must be refused for it.
    /// `is_guarded` says whether its path shows or changes the store's data.
    pub fn refused<'h>(
        &self,
        method: &Method,
        headers: &'h HeaderMap,
        is_guarded: bool,
    ) -> Option<&'h str> {
        let binds_all_clients = is_guarded && self.has_whitelist;
        if !binds_all_clients && !is_from_browser(method, headers, is_guarded) {
            return None;
        }
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        let name = host_name(host.unwrap_or_default());
        let is_listed = |known: &String| known == "*" || known.eq_ignore_ascii_case(name);
        let is_allowed = name.parse::<IpAddr>().is_ok() || self.names.iter().any(is_listed);
        (!is_allowed).then_some(name)
    }
}

/// Returns whether a request counts as a browser's. On a guarded path, no page can avoid that.
fn is_from_browser(method: &Method, headers: &HeaderMap, is_guarded: bool) -> bool {
    // A page can neither set nor remove these. `Origin` comes with every method but GET and HEAD, and
    // `Sec-Fetch-*` with every request to HTTPS and loopback addresses.
    if headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site") {
        return true;
    }
    // PowerShell is the one common client that poses as a browser.
    let agent = headers.get(USER_AGENT).and_then(|it| it.to_str().ok());
    if agent.is_some_and(|it| it.starts_with("Mozilla/") && !it.contains("PowerShell/")) {
        return true;
    }
    // Some browsers let a page replace `User-Agent` and `Accept-Language`, but none lets it remove the
    // latter. The `fetch` of Node and Deno sends `*`, so a page can pose as these.
    let language = headers.get(ACCEPT_LANGUAGE);
    [Method::GET, Method::HEAD].contains(method)
        && language.is_some_and(|it| is_guarded || it != "*")
}

/// Returns a host without its port, the brackets of an IPv6 address, and the final dot of a domain.
fn host_name(host: &str) -> &str {
    let bracketed = host.strip_prefix('[').and_then(|it| it.split_once(']'));
    let name = match bracketed.or_else(|| host.split_once(':')) {
        Some((name, rest)) if bracketed.is_some() || !rest.contains(':') => name,
        _ => host,
    };
    name.strip_suffix('.').unwrap_or(name)
}

/// The response to a request under a host name that is not allowed; the text is etcd's.
pub fn refusal_text(host: &str) -> String {
    format!(
        "\netcd received your request, but the Host header was unrecognized.\n\n\
         To fix this, choose one of the following options:\n\
         - Enable TLS, then any HTTPS request will be allowed.\n\
         - Add the hostname you want to use to the whitelist in settings.\n  \
         - e.g. etcd --host-whitelist {host:?}\n\n\
         This requirement has been added to help prevent \"DNS Rebinding\" attacks \
         (CVE-2018-5702).\n\n"
    )
}

#[cfg(test)]
mod tests {
    use super::{AllowedHosts, is_from_browser};
    use crate::config::{Command, parse};
    use http::{HeaderMap, HeaderName, HeaderValue, Method};

    fn headers(text: &str) -> HeaderMap {
        let header = |line: &str| {
            let (name, value) = line.split_once(':').unwrap();
            let value = HeaderValue::from_str(value.trim()).unwrap();
            (name.parse::<HeaderName>().unwrap(), value)
        };
        text.split('|').map(header).collect()
    }

    fn allows(flags: &str, host: &str) -> bool {
        let args = flags.split_whitespace().map(str::to_owned);
        let Ok(Command::Serve(config)) = parse(args, &[], |_| unreachable!()) else {
            panic!("{flags}");
        };
        let headers = headers(&format!("origin: null|host: {host}"));
        let hosts = AllowedHosts::new(&config);
        hosts.refused(&Method::POST, &headers, true).is_none()
    }

    #[test]
    fn a_browser_may_name_an_address_or_a_known_host() {
        let flags = "--advertise-client-urls=http://Own.example:1 \
                     --host-whitelist=a.example,b.example:80,http://c.example/";
        for host in [
            "10.0.0.1",
            "127.0.0.1:2379",
            "[::1]",
            "[fd00::1]:2379",
            "LOCALHOST:2379",
            "own.example:2379",
            "a.example.:2379",
            "b.example",
            "c.example",
        ] {
            assert!(allows(flags, host), "{host}");
        }
        for host in [
            "",
            "evil.example:2379",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "sub.a.example",
            "*",
        ] {
            assert!(!allows(flags, host), "{host}");
            assert!(!allows("--host-whitelist=", host), "{host}");
            assert!(allows("--host-whitelist=a,*", host), "{host}");
        }
    }

    #[test]
    fn browsers_are_told_from_other_clients() {
        let (browser, other) = ([true, true], [false, false]);
        // Whether it counts as a browser on other paths, and on guarded ones.
        for (method, text, expected) in [
            ("POST", "origin: null|user-agent: curl/8", browser),
            ("GET", "user-agent: Mozilla/5.0|accept-language: *", browser),
            ("GET", "user-agent: a|sec-fetch-site: same-origin", browser),
            ("HEAD", "user-agent: a|accept-language:", browser),
            ("GET", "user-agent: node|accept-language: *", [false, true]),
            ("POST", "user-agent: node|accept-language: *", other),
            ("POST", "user-agent: curl/8|accept: */*", other),
            ("GET", "user-agent: Prometheus/3|accept: */*", other),
            ("GET", "user-agent: kube-probe/1.36|accept: */*", other),
            ("GET", "user-agent: Mozilla/5.0 PowerShell/7.5", other),
        ] {
            let (method, headers) = (method.parse().unwrap(), headers(text));
            let found = [false, true].map(|guarded| is_from_browser(&method, &headers, guarded));
            assert_eq!(found, expected, "{text}");
        }
    }
}
