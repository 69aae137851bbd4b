//! The rules for HTTP clients, as configured by the operator: the allowed origins and host
//! names, for example. docs/internals/changes.md says where a permission check belongs.

use super::hosts::AllowedHosts;
use crate::config::Config;
use quoin_http2::Keepalive;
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
    /// The pings to silent HTTP/2 clients, unless the operator has turned them off.
    pub keepalive: Option<Keepalive>,
    /// The origins whose pages may call the gateway and read responses (CORS); `*` allows all.
    pub origins: Arc<[String]>,
    /// The host names under which the server may be addressed by a browser.
    pub hosts: AllowedHosts,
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
            keepalive: Keepalive::new(config.keepalive_interval_ns, config.keepalive_timeout_ns),
            origins: config.cors.as_slice().into(),
            hosts: AllowedHosts::new(config),
        }
    }

    /// Returns the origin whose pages may read the response to a request from `origin`.
    pub fn allowed_origin<'o>(&'o self, origin: Option<&'o str>) -> Option<&'o str> {
        if self.origins.iter().any(|known| known == "*") {
            return Some("*");
        }
        origin.filter(|origin| self.origins.iter().any(|known| known == origin))
    }
}

#[cfg(test)]
mod tests {
    use super::HttpAccess;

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
