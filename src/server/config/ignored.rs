//! The flags and variables that a configuration file overrides. As in etcd they have no effect, so the
//! server must not start if their author relies on one for protection, or for finding the data.

use super::error::FlagError;
use super::settings::{Config, Discovery, DiscoveryService, IgnoredDirectory};
use super::tls::CertificateSettings;
use super::url::Url;
use super::value::FlagValue;
use std::path::Path;

/// A flag or a variable that is ignored.
pub struct IgnoredSetting<'v> {
    /// The name under which the operator has given it: `--data-dir` or `ETCD_DATA_DIR`.
    pub spelling: String,
    pub value: FlagValue<'v>,
}

/// Refuses settings that ask for TLS or authentication that `config`, which comes from the file at
/// `path`, lacks. Records the ignored directories, whose contents the start has to check.
pub fn check(
    settings: &[IgnoredSetting<'_>],
    path: &str,
    config: &mut Config,
) -> Result<(), FlagError> {
    let find = |name| settings.iter().find(|it| it.value.name == name);
    let is_optional = find("client-cert-optional").is_some_and(|it| it.value.is_true());
    let unmet = settings
        .iter()
        .filter(|it| is_unmet(it.value, config, is_optional));
    // The values may be secrets.
    let unmet = Vec::from_iter(unmet.map(|it| it.spelling.as_str()));
    if !unmet.is_empty() {
        return Err(FlagError(format!(
            "the configuration file '{path}' overrides all flags and variables, and lacks the TLS, \
             authentication or audit log that these ask for: {}; move them into the file, or remove them",
            unmet.join(", ")
        )));
    }
    let directory = |name, suffix| {
        find(name).map(|it| IgnoredDirectory {
            setting: it.spelling.clone(),
            path: format!("{}{suffix}", it.value.text).into(),
        })
    };
    config.ignored_data_dir = directory("data-dir", "").or_else(|| directory("name", ".etcd"));
    let has_default_dir = config.data_dir == Path::new(&format!("{}.etcd", config.name));
    let unplaced =
        directory("data-dir", "").filter(|it| has_default_dir && it.path != config.data_dir);
    config.unplaced_data_dir = unplaced.map(|it| it.setting);
    config.ignored_wal_dir = directory("wal-dir", "");
    Ok(())
}

/// Returns whether a value, which is not the default, asks for protection that `config` lacks.
/// `is_optional` says whether the ignored settings allow clients without a certificate.
fn is_unmet(value: FlagValue<'_>, config: &Config, is_optional: bool) -> bool {
    let tls = &config.tls;
    let requires_tls13 = tls.version_min == "TLS1.3";
    // Without addresses of their own, these paths are served at the addresses for clients.
    let or_clients = |urls: &[Url]| match urls {
        [] => lacks_tls(value, &config.listen_client),
        _ => lacks_tls(value, urls),
    };
    match value.name {
        "listen-client-urls" => lacks_tls(value, &config.listen_client),
        "listen-client-http-urls" => or_clients(&config.listen_http),
        "listen-metrics-urls" => or_clients(&config.listen_metrics),
        "advertise-client-urls" => lacks_tls(value, &config.advertise_client),
        "listen-peer-urls" => lacks_tls(value, &config.listen_peer),
        "initial-advertise-peer-urls" => lacks_tls(value, &config.advertise_peer),
        "initial-cluster" => names_tls(value) && !tls.peers.is_enabled(),
        "tls-min-version" => !requires_tls13,
        "cipher-suites" => !requires_tls13 && allows_more(&tls.cipher_suites, value),
        "require-auth-setup" => !config.auth.requires_setup,
        "audit-log" => config.audit.path.is_none(),
        "auth-token" => value.text.starts_with("jwt") && config.auth.jwt.is_none(),
        "client-cert-auth" if !tls.clients.client_cert_auth => true,
        "client-cert-auth" | "trusted-ca-file" if tls.clients.client_cert_optional => !is_optional,
        name if name.starts_with("discovery-") => match &config.discovery {
            Some(Discovery::Registry(service)) => discovery_lacks(value, service),
            _ => false,
        },
        name => match name.strip_prefix("peer-") {
            Some(name) => side_lacks(name, value, &tls.peers),
            None => side_lacks(name, value, &tls.clients),
        },
    }
}

/// Like [`is_unmet`], for a flag that clients and peers both have; `name` lacks the prefix `peer-`.
fn side_lacks(name: &str, value: FlagValue<'_>, side: &CertificateSettings) -> bool {
    match name.strip_prefix("client-").unwrap_or(name) {
        "cert-file" | "key-file" | "auto-tls" => !side.is_enabled(),
        "trusted-ca-file" | "cert-auth" => side.trusted_ca_file.is_none(),
        "crl-file" => side.crl_file.is_none(),
        "cert-allowed-cn" => allows_more(&side.allowed_names, value),
        "cert-allowed-hostname" => allows_more(&side.allowed_hosts, value),
        _ => false,
    }
}

fn discovery_lacks(value: FlagValue<'_>, service: &DiscoveryService) -> bool {
    let has_tls = service.requires_tls || service.ca_file.is_some() || service.cert_file.is_some();
    let is_plain = |at: &String| !is_tls_url(at) && (at.contains("://") || !has_tls);
    match value.name {
        "discovery-cacert" => service.ca_file.is_none() || service.skips_verification,
        "discovery-cert" | "discovery-key" => service.cert_file.is_none(),
        "discovery-user" | "discovery-password" => service.user.is_empty(),
        "discovery-endpoints" if !names_tls(value) => false,
        "discovery-endpoints" | "discovery-insecure-transport" => {
            service.endpoints.iter().any(is_plain)
        }
        _ => false,
    }
}

/// Returns whether a list in use, in which nothing means all, allows what the value does not.
fn allows_more(used: &[String], value: FlagValue<'_>) -> bool {
    let asked = value.words();
    !asked.is_empty() && (used.is_empty() || used.iter().any(|it| !asked.contains(it)))
}

/// Returns whether a list of URLs asks for TLS, but those in use have none, or add an address without it.
fn lacks_tls(value: FlagValue<'_>, used: &[Url]) -> bool {
    let asked = value.urls().unwrap_or_default();
    let is_added = |url: &Url| !url.secure && !asked.contains(url);
    names_tls(value) && (!used.iter().any(|url| url.secure) || used.iter().any(is_added))
}

fn names_tls(value: FlagValue<'_>) -> bool {
    // The items of `--initial-cluster` are NAME=URL.
    value
        .items()
        .flat_map(|item| item.split('='))
        .any(is_tls_url)
}

fn is_tls_url(text: &str) -> bool {
    let scheme = text.split_once(':').map_or("", |(scheme, _)| scheme);
    scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("unixs")
}

#[cfg(test)]
mod tests {
    use crate::config::flags::FLAGS;
    use crate::config::parse::variable_name;
    use crate::config::{Command, FlagError, parse};

    const CERT: &str = "cert-file: c\nkey-file: k\n";
    const CA: &str =
        "cert-file: c\nkey-file: k\ntrusted-ca-file: a\nlisten-client-urls: https://a:1\n";
    const PEER_CA: &str = "peer-cert-file: c\npeer-key-file: k\npeer-trusted-ca-file: a\n";
    const SERVICE: &str = "discovery-token: t\ndiscovery-endpoints: ['a:1']\n";

    fn given(
        file: &str,
        flags: &str,
        variables: &[(String, String)],
    ) -> Result<Command, FlagError> {
        let args = flags.split_whitespace().chain(["--config-file=f"]);
        parse(args.map(str::to_owned), variables, |_| Ok(file.to_owned()))
    }

    /// Asserts that `setting` is refused beside the file `lacking`, and accepted once that has `more`.
    #[track_caller]
    fn needs(setting: &str, lacking: &str, more: &str) {
        let (name, value) = setting.split_once('=').unwrap();
        let variable = [(variable_name(name), value.to_owned())];
        for (flag, variables, spelling) in [
            (format!("--{setting}"), &[][..], format!("--{name}")),
            (String::new(), &variable[..], variable_name(name)),
        ] {
            let refused = given(lacking, &flag, variables).expect_err(setting).0;
            assert!(refused.contains(&format!("for: {spelling};")), "{refused}");
            given(&format!("{lacking}\n{more}"), &flag, variables).expect(setting);
        }
    }

    #[test]
    fn certificates_and_their_rules_are_not_dropped() {
        for name in [
            "cert-file",
            "key-file",
            "client-cert-file",
            "client-key-file",
        ] {
            needs(&format!("{name}=x"), PEER_CA, CERT);
            needs(&format!("peer-{name}=x"), CA, PEER_CA);
        }
        needs("auto-tls=true", "", CERT);
        needs("peer-auto-tls=true", CA, "peer-auto-tls: true");
        needs("trusted-ca-file=x", CERT, CA);
        needs("client-cert-auth=true", CA, "client-cert-auth: true");
        needs("client-cert-auth=misspelt", CA, "client-cert-auth: true");
        needs("peer-trusted-ca-file=x", "peer-auto-tls: true", PEER_CA);
        needs("peer-client-cert-auth=true", CA, PEER_CA);
        for (side, file) in [("client", CA), ("peer", PEER_CA)] {
            let crl = format!("{side}-crl-file");
            needs(&format!("{crl}=x"), file, &format!("{crl}: x"));
            for what in ["cn", "hostname"] {
                let name = format!("{side}-cert-allowed-{what}");
                let (asked, narrow) = (format!("{name}=a,b"), format!("{name}: [a]"));
                needs(&asked, file, &narrow);
                needs(&asked, &format!("{file}{name}: [a, c]"), &narrow);
            }
        }
        let optional = format!("{CA}client-cert-auth: true\nclient-cert-optional: true");
        for setting in ["client-cert-auth=true", "trusted-ca-file=a"] {
            needs(setting, &optional, "client-cert-optional: false");
            given(
                &optional,
                &format!("--{setting} --client-cert-optional"),
                &[],
            )
            .unwrap();
        }
    }

    #[test]
    fn urls_with_tls_are_not_dropped() {
        let file = format!("{CERT}{PEER_CA}");
        for flag in FLAGS.iter().filter(|flag| flag.name.ends_with("-urls")) {
            let name = flag.name;
            let (asked, secure) = (
                format!("{name}=HTTPS://a:1"),
                format!("{name}: https://b:1"),
            );
            needs(&asked, &file, &secure);
            needs(&asked, &format!("{file}{secure},http://b:2"), &secure);
            let both = format!("--{asked},http://b:2");
            given(&format!("{file}{secure},http://b:2"), &both, &[]).unwrap();
        }
        needs("initial-cluster=a=https://a:1", "", PEER_CA);
    }

    #[test]
    fn other_protections_are_not_dropped() {
        needs("tls-min-version=TLS1.3", CERT, "tls-min-version: TLS1.3");
        needs("cipher-suites=a", CERT, "cipher-suites: [a]");
        needs("cipher-suites=a", CERT, "tls-min-version: TLS1.3");
        needs("audit-log=x", "", "audit-log: a");
        needs("require-auth-setup=true", "", "require-auth-setup: true");
        needs(
            "auth-token=jwt",
            "",
            "auth-token: jwt,sign-method=HS256,priv-key=k",
        );
        needs("discovery-cacert=a", SERVICE, "discovery-cacert: a");
        needs(
            "discovery-cert=a",
            SERVICE,
            "discovery-cert: a\ndiscovery-key: k",
        );
        needs("discovery-user=a:b", SERVICE, "discovery-user: 'a:b'");
        let secure = "discovery-insecure-transport: false";
        needs("discovery-insecure-transport=false", SERVICE, secure);
        needs("discovery-endpoints=https://a:1", SERVICE, secure);
    }

    #[test]
    fn settings_that_ask_for_no_protection_stay_ignored() {
        let harmless = "--client-cert-auth=false --cert-file= --tls-min-version=TLS1.2 --max-txn-ops=x \
                        --listen-client-urls=http://a:1 --discovery-cacert=a --auth-token=simple \
                        --auto-tls --auto-tls=false";
        let overridden = [("ETCD_CLIENT_CERT_AUTH".to_owned(), "true".to_owned())];
        given("", harmless, &overridden).unwrap();
    }
}
