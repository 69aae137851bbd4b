//! The rules for HTTP clients, as configured by the operator: the allowed origins and host
//! names, for example. docs/internals/changes.md says where a permission check belongs.

use crate::config::Config;
use std::sync::Arc;

/// The access rules for HTTP clients.
#[derive(Debug, Clone, Default)]
pub struct HttpAccess {
    /// Whether the JSON gateway is enabled.
    pub gateway: bool,
    /// Whether the dashboard is served.
    pub ui: bool,
    /// Whether the dashboard shows the controls that change keys.
    pub ui_editing: bool,
    /// Whether profiles are served under `/debug/pprof/`.
    pub profiles: bool,
    /// The maximum number of gRPC streams per connection, if the operator has set one.
    pub streams_max: Option<u32>,
    /// The origins whose pages may call the gateway and read responses (CORS); `*` allows all.
    pub origins: Arc<[String]>,
    /// The host names under which the server may be addressed; `None` allows all.
    hosts: Option<Vec<String>>,
}

impl HttpAccess {
    /// Takes the rules from the configuration.
    pub fn new(config: &Config) -> HttpAccess {
        HttpAccess {
            gateway: config.gateway,
            ui: config.serves_dashboard(),
            ui_editing: config.ui_editing,
            profiles: config.profiles,
            streams_max: config.streams_max,
            origins: config.cors.as_slice().into(),
            hosts: config.host_whitelist.clone(),
        }
    }

    /// Returns the host name of a `Host` header if it is not allowed: another site may have made
    /// its own domain name resolve to this server (DNS rebinding, CVE-2018-5702).
    pub fn disallowed_host<'h>(&self, host: &'h str) -> Option<&'h str> {
        let hosts = self.hosts.as_ref()?;
        let name = host_name(host);
        (!hosts.iter().any(|known| known == name)).then_some(name)
    }

    /// Returns the origin whose pages may read the response to a request from `origin`.
    pub fn allowed_origin<'o>(&'o self, origin: Option<&'o str>) -> Option<&'o str> {
        if self.origins.iter().any(|known| known == "*") {
            return Some("*");
        }
        origin.filter(|origin| self.origins.iter().any(|known| known == origin))
    }
}

/// Returns a host without its port and, as in etcd, without the brackets of an IPv6 address.
fn host_name(host: &str) -> &str {
    if let Some(rest) = host.strip_prefix('[') {
        return match rest.split_once(']') {
            Some((name, port)) if port.starts_with(':') => name,
            _ => host,
        };
    }
    match host.split_once(':') {
        Some((name, port)) if !port.contains(':') => name,
        _ => host,
    }
}

/// The response to a request under a host name that is not allowed; the text is etcd's.
pub fn disallowed_host_text(host: &str) -> String {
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
    use super::{HttpAccess, host_name};

    #[test]
    fn hosts_are_compared_without_their_ports() {
        for (host, name) in [
            ("a:1", "a"),
            ("a", "a"),
            ("[::1]:1", "::1"),
            ("[::1]", "[::1]"),
            ("::1", "::1"),
            ("", ""),
        ] {
            assert_eq!(host_name(host), name);
        }
        let any = HttpAccess::default();
        assert_eq!(any.disallowed_host("evil:1"), None);
        let some = HttpAccess {
            hosts: Some(vec!["a".to_owned()]),
            ..HttpAccess::default()
        };
        assert_eq!(some.disallowed_host("a:2379"), None);
        assert_eq!(some.disallowed_host("evil:2379"), Some("evil"));
    }

    #[test]
    fn sites_are_told_apart() {
        let access = |origins: &[&str]| HttpAccess {
            origins: origins.iter().map(|o| (*o).to_owned()).collect(),
            ..HttpAccess::default()
        };
        assert_eq!(access(&[]).allowed_origin(Some("http://a")), None);
        assert_eq!(access(&["*"]).allowed_origin(None), Some("*"));
        let one = access(&["http://a"]);
        assert_eq!(one.allowed_origin(Some("http://a")), Some("http://a"));
        assert_eq!(one.allowed_origin(Some("http://b")), None);
        assert_eq!(one.allowed_origin(None), None);
    }
}
