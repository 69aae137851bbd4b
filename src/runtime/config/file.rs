//! `--config-file`: YAML or JSON whose keys are the names of flags, as in etcd.

use super::error::FlagError;
use super::flags::{self, FLAGS, Flag, GivenFlag, ValueType};
use super::spelling::nearest;
use yaml_rust2::{Yaml, YamlLoader};

/// Keys of earlier etcd releases, which the current release ignores. They must not be treated as
/// spelling mistakes, and neither must keys that begin with [`EXPERIMENTAL_PREFIX`].
const OBSOLETE_KEYS: &[&str] = &[
    "debug",
    "enable-v2",
    "enable-v2v3",
    "log-package-levels",
    "proxy",
    "proxy-dial-timeout",
    "proxy-failure-wait",
    "proxy-read-timeout",
    "proxy-refresh-interval",
    "proxy-write-timeout",
];
/// Keys that begin with this prefix belong to earlier etcd releases, like [`OBSOLETE_KEYS`].
const EXPERIMENTAL_PREFIX: &str = "experimental-";

/// The content of a file: flags with their values, and unknown keys.
#[derive(Debug, Default)]
pub struct Contents {
    pub flags: Vec<GivenFlag>,
    pub unknown_keys: Vec<String>,
}

/// The sections in which etcd groups some flags, each with the prefix of those flags' names.
const SECTIONS: &[(&str, &str)] = &[
    ("client-transport-security", ""),
    ("peer-transport-security", "peer-"),
    ("socket-options", "socket-"),
    ("discovery-config", "discovery-"),
];

/// Parses the text of a file.
pub fn read(text: &str) -> Result<Contents, FlagError> {
    let refuse = |why: &str| FlagError(format!("--config-file: {why}"));
    let documents = YamlLoader::load_from_str(text)
        .map_err(|error| refuse(&format!("it is neither YAML nor JSON: {error}")))?;
    let mut contents = Contents::default();
    match documents.as_slice() {
        [] | [Yaml::Null] => Ok(contents),
        [Yaml::Hash(keys)] => {
            for (key, value) in keys {
                let key = key
                    .as_str()
                    .ok_or_else(|| refuse("a key is not a string"))?;
                // As in etcd, case does not matter.
                let name = key.to_ascii_lowercase();
                match SECTIONS.iter().find(|(section, _)| *section == name) {
                    Some((section, prefix)) => contents.read_section(section, prefix, value)?,
                    None => match flags::find(&name).filter(|flag| is_key(flag)) {
                        Some(flag) => contents.read_value(key, flag, value)?,
                        None => contents.handle_unknown_key(key, "", &name)?,
                    },
                }
            }
            Ok(contents)
        }
        [_] => Err(refuse("it must contain keys and values")),
        _ => Err(refuse("it contains more than one document")),
    }
}

impl Contents {
    fn read_section(&mut self, section: &str, prefix: &str, value: &Yaml) -> Result<(), FlagError> {
        let entries = match value {
            Yaml::Null => return Ok(()),
            Yaml::Hash(entries) => entries,
            _ => {
                return Err(FlagError(format!(
                    "--config-file: '{section}' must contain keys and values"
                )));
            }
        };
        for (key, value) in entries {
            let Some(key) = key.as_str() else {
                return Err(FlagError(format!(
                    "--config-file: a key in '{section}' is not a string"
                )));
            };
            let name = key.to_ascii_lowercase();
            let flag = match &*name {
                // etcd uses other names for these flags in the file than on the command line.
                "allowed-cn" if prefix.is_empty() => "client-cert-allowed-cn".to_owned(),
                "allowed-cn" => format!("{prefix}cert-allowed-cn"),
                "allowed-hostname" | "allowed-hostnames" if prefix.is_empty() => {
                    "client-cert-allowed-hostname".to_owned()
                }
                "allowed-hostname" | "allowed-hostnames" => "peer-cert-allowed-hostname".to_owned(),
                "crl-file" if prefix.is_empty() => "client-crl-file".to_owned(),
                // etcd groups the settings for TLS at the discovery service once more.
                "secure" if prefix == "discovery-" => {
                    self.read_section(&format!("{section}.{key}"), prefix, value)?;
                    continue;
                }
                // The addresses of clients are never compared with their certificates.
                "skip-client-san-verification" if prefix.is_empty() => continue,
                other => format!("{prefix}{other}"),
            };
            let displayed_name = format!("{section}.{key}");
            match flags::find(&flag).filter(|flag| is_key(flag)) {
                Some(flag) => self.read_value(&displayed_name, flag, value)?,
                None => self.handle_unknown_key(&displayed_name, prefix, &name)?,
            }
        }
        Ok(())
    }

    /// Refuses an unknown key that resembles the name of a setting, because it is probably a
    /// spelling mistake, and the server would start without the intended setting. Records other
    /// unknown keys. `prefix` is that of the section.
    fn handle_unknown_key(
        &mut self,
        displayed_name: &str,
        prefix: &str,
        name: &str,
    ) -> Result<(), FlagError> {
        let sections = SECTIONS.iter().map(|(section, _)| *section);
        let flags = FLAGS.iter().filter(|flag| is_key(flag));
        let keys = flags.filter_map(|flag| flag.name.strip_prefix(prefix));
        match nearest(name, sections.chain(keys)) {
            Some(near)
                if !OBSOLETE_KEYS.contains(&name) && !name.starts_with(EXPERIMENTAL_PREFIX) =>
            {
                Err(FlagError(format!(
                    "--config-file: unknown key '{displayed_name}'; did you mean {near}?"
                )))
            }
            _ => {
                self.unknown_keys.push(displayed_name.to_owned());
                Ok(())
            }
        }
    }

    /// Processes one value; `displayed_name` is its name in the file.
    fn read_value(
        &mut self,
        displayed_name: &str,
        flag: &'static Flag,
        value: &Yaml,
    ) -> Result<(), FlagError> {
        if *value == Yaml::Null {
            return Ok(());
        }
        let text = match flag.value_type {
            ValueType::Text => text(value),
            ValueType::List => list(value),
            ValueType::Number => number(value).map(|number| number.to_string()),
            ValueType::Duration => duration(value),
            ValueType::Bool => boolean(value).map(|boolean| boolean.to_string()),
        };
        let text = text.ok_or_else(|| {
            FlagError(format!(
                "--config-file: the value of '{displayed_name}' must be {}",
                match flag.value_type {
                    ValueType::Text => "a string: put quotes around a number or a boolean",
                    ValueType::List => "a list of strings, such as [a, b]",
                    ValueType::Number => "a whole number, without quotes",
                    ValueType::Duration => "a whole number of nanoseconds, or a string such as 5s",
                    ValueType::Bool => "true or false, without quotes",
                }
            ))
        })?;
        // An empty list counts as unset.
        if flag.value_type != ValueType::List || !text.is_empty() {
            self.flags.push((flag, text));
        }
        Ok(())
    }
}

/// Whether a configuration file may contain the flag: it must be a setting, and not the flag that
/// names the file.
fn is_key(flag: &Flag) -> bool {
    flag.is_setting() && flag.name != "config-file"
}

fn text(value: &Yaml) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn list(value: &Yaml) -> Option<String> {
    let items: Option<Vec<&str>> = value.as_vec()?.iter().map(Yaml::as_str).collect();
    Some(items?.join(","))
}

/// As in etcd, an integer may be written with a decimal point or an exponent.
fn number(value: &Yaml) -> Option<i64> {
    match value {
        Yaml::Integer(number) => Some(*number),
        Yaml::Real(_) => {
            let number = value.as_f64()?;
            let fits = number.fract() == 0.0 && number.abs() < i64::MAX as f64;
            fits.then_some(number as i64)
        }
        _ => None,
    }
}

fn duration(value: &Yaml) -> Option<String> {
    match value {
        Yaml::String(text) if !text.is_empty() => Some(text.clone()),
        _ => number(value).map(|number| format!("{number}ns")),
    }
}

/// YAML 1.1, which etcd reads, has more words for booleans than YAML 1.2.
fn boolean(value: &Yaml) -> Option<bool> {
    match value {
        Yaml::Boolean(boolean) => Some(*boolean),
        Yaml::String(word) => match &*word.to_ascii_lowercase() {
            "y" | "yes" | "on" => Some(true),
            "n" | "no" | "off" => Some(false),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::read;
    use crate::runtime::config::Command;

    #[test]
    fn a_file_of_etcds_is_read() {
        let text = "
# This is the configuration file for the etcd server.
name: 'default'
data-dir:
snapshot-count: 10000
quota-backend-bytes: 0
listen-client-urls: http://localhost:2379
max-txn-ops: 77
watch-progress-notify-interval: 600000000000
client-transport-security:
  cert-file:
  client-cert-auth: false
peer-transport-security:
  key-file: /x
log-outputs: [stderr, /var/log/quoin]
no-such-key: 1
";
        let contents = read(text).unwrap();
        let flags: Vec<(&str, &str)> = contents
            .flags
            .iter()
            .map(|(flag, value)| (flag.name, &**value))
            .collect();
        assert_eq!(
            flags,
            [
                ("name", "default"),
                ("snapshot-count", "10000"),
                ("quota-backend-bytes", "0"),
                ("listen-client-urls", "http://localhost:2379"),
                ("max-txn-ops", "77"),
                ("watch-progress-notify-interval", "600000000000ns"),
                ("client-cert-auth", "false"),
                ("peer-key-file", "/x"),
                ("log-outputs", "stderr,/var/log/quoin"),
            ]
        );
        assert_eq!(contents.unknown_keys, ["no-such-key"]);
    }

    #[test]
    fn json_is_read_and_what_is_neither_is_refused() {
        let contents = read(r#"{"name": "a", "pre-vote": true}"#).unwrap();
        assert_eq!(contents.flags.len(), 2);
        assert_eq!(read("").unwrap().flags.len(), 0);
        for (text, why) in [
            ("- a\n- b", "keys and values"),
            ("name: {a: b}", "'name' must be a string"),
            ("name: 5", "'name' must be a string"),
            ("Name: 5", "'Name' must be a string"),
            ("cors: ['*']", "'cors' must be a string"),
            ("initial-cluster-token: true", "must be a string"),
            ("auto-compaction-retention: 1", "must be a string"),
            ("log-outputs: stderr", "'log-outputs' must be a list"),
            ("log-outputs: [5]", "must be a list"),
            ("heartbeat-interval: '100'", "must be a whole number"),
            ("max-txn-ops: ''", "must be a whole number"),
            ("max-txn-ops: true", "must be a whole number"),
            ("max-request-bytes: 1500000.5", "must be a whole number"),
            ("warning-apply-duration: ''", "nanoseconds"),
            ("warning-apply-duration: 1.5", "nanoseconds"),
            ("pre-vote: 'true'", "true or false"),
            ("pre-vote: 1", "true or false"),
            (
                "socket-options: {reuse-port: x}",
                "'socket-options.reuse-port' must be true",
            ),
            ("socket-options: 5", "must contain keys"),
            ("discovery-config: {token: 5}", "must be a string"),
            (
                "client-transport-security: {cert-file: 5}",
                "must be a string",
            ),
            (
                "client-transport-security: {client-cert-auth: 'x'}",
                "true or false",
            ),
            ("name: [", "neither YAML nor JSON"),
            ("a: 1\n---\nb: 1", "more than one document"),
            ("client-transport-security: 3", "must contain keys"),
            ("3: 3", "not a string"),
        ] {
            let refused = read(text).unwrap_err();
            assert!(refused.0.contains(why), "{text}: {refused}");
        }
    }

    #[test]
    fn values_are_read_in_every_way_that_etcd_reads_them() {
        for (text, flag, value) in [
            ("max-request-bytes: 1.5e6", "max-request-bytes", "1500000"),
            ("election-timeout: 1000.0", "election-timeout", "1000"),
            ("max-txn-ops: 0x10", "max-txn-ops", "16"),
            ("max-txn-ops: -1", "max-txn-ops", "-1"),
            ("NAME: a", "name", "a"),
            (
                "initial-cluster-token: 2020-01-01",
                "initial-cluster-token",
                "2020-01-01",
            ),
            (
                "warning-apply-duration: 1e9",
                "warning-apply-duration",
                "1000000000ns",
            ),
            ("warning-apply-duration: 5s", "warning-apply-duration", "5s"),
            (
                "auto-compaction-retention: 1.5h",
                "auto-compaction-retention",
                "1.5h",
            ),
            ("pre-vote: yes", "pre-vote", "true"),
            ("pre-vote: TRUE", "pre-vote", "true"),
            ("pre-vote: off", "pre-vote", "false"),
            ("metrics: ''", "metrics", ""),
            (
                "socket-options: {reuse-port: true}",
                "socket-reuse-port",
                "true",
            ),
            (
                "Socket-Options: {Reuse-Address: true}",
                "socket-reuse-address",
                "true",
            ),
            ("discovery-config: {token: x}", "discovery-token", "x"),
            (
                "discovery-config: {endpoints: [a, b]}",
                "discovery-endpoints",
                "a,b",
            ),
            (
                "discovery-config: {dial-timeout: 5}",
                "discovery-dial-timeout",
                "5ns",
            ),
        ] {
            let contents = read(text).unwrap();
            let [(found, given)] = &contents.flags[..] else {
                panic!("{text}: {contents:?}");
            };
            assert_eq!((found.name, &**given), (flag, value), "{text}");
            assert!(contents.unknown_keys.is_empty(), "{text}");
        }
        for text in [
            "max-txn-ops:",
            "name: ~",
            "log-outputs: []",
            "socket-options:",
        ] {
            assert!(read(text).unwrap().flags.is_empty(), "{text}");
        }
        let contents = read("discovery-config: {secure: {cert: x}, auth: {username: x}}").unwrap();
        assert_eq!(contents.flags[0].0.name, "discovery-cert");
        let unknown_keys = ["discovery-config.auth"];
        assert_eq!(contents.unknown_keys, unknown_keys);
    }

    #[test]
    fn a_key_that_is_nearly_a_setting_is_refused_and_others_are_passed_over() {
        for (text, near) in [
            ("data_dir: /x", "'data_dir'; did you mean data-dir?"),
            ("dataDir: /x", "'dataDir'; did you mean data-dir?"),
            ("nmae: x", "did you mean name?"),
            ("listen-client-url: http://a:1", "mean listen-client-urls?"),
            (
                "client_transport_security: {client-cert-auth: true}",
                "did you mean client-transport-security?",
            ),
            (
                "client-transport-security: {cert_file: /x}",
                "'client-transport-security.cert_file'; did you mean cert-file?",
            ),
            (
                "peer-transport-security: {client-cert-aut: true}",
                "did you mean client-cert-auth?",
            ),
        ] {
            let refused = read(text).unwrap_err();
            assert!(refused.0.contains(near), "{text}: {refused}");
        }
        let mut keys: Vec<&str> = super::OBSOLETE_KEYS.to_vec();
        keys.extend([
            "x-comment",
            "grpc-additional-server-options",
            "disable-log-sampling",
            "experimental-watch-progress-notify-interval",
            "experimental-initial-corrupt-check",
            "config-file",
            "version",
        ]);
        for key in keys {
            let contents = read(&format!("{key}: 1")).unwrap();
            assert_eq!(contents.unknown_keys, [key]);
        }
    }

    /// The settings of the sample file in etcd's releases, plus those of earlier releases.
    #[test]
    fn a_file_with_every_setting_of_etcds_sample_starts_a_server() {
        let urls = [
            "listen-peer-urls: http://localhost:2380",
            "listen-client-urls: http://localhost:2379",
            "initial-advertise-peer-urls: http://localhost:2380",
            "advertise-client-urls: http://localhost:2379",
        ];
        let sections = ["client", "peer"].map(|side| {
            format!(
                "{side}-transport-security: {{cert-file: , key-file: , client-cert-auth: false, \
                 trusted-ca-file: , auto-tls: false}}"
            )
        });
        let rest = [
            "name: 'default'",
            "data-dir:",
            "wal-dir:",
            "snapshot-count: 10000",
            "heartbeat-interval: 100",
            "election-timeout: 1000",
            "quota-backend-bytes: 0",
            "max-snapshots: 5",
            "max-wals: 5",
            "cors:",
            "discovery:",
            "discovery-fallback: 'proxy'",
            "discovery-proxy:",
            "discovery-srv:",
            "initial-cluster:",
            "initial-cluster-token: 'etcd-cluster'",
            "initial-cluster-state: 'new'",
            "strict-reconfig-check: false",
            "enable-pprof: true",
            "enable-v2: true",
            "proxy: 'off'",
            "proxy-failure-wait: 5000",
            "proxy-refresh-interval: 30000",
            "proxy-dial-timeout: 1000",
            "proxy-write-timeout: 5000",
            "proxy-read-timeout: 0",
            "self-signed-cert-validity: 1",
            "log-level: debug",
            "logger: zap",
            "log-outputs: [stderr]",
            "force-new-cluster: false",
            "auto-compaction-mode: periodic",
            "auto-compaction-retention: \"1\"",
            "cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]",
            "tls-min-version: 'TLS1.2'",
            "tls-max-version: 'TLS1.3'",
        ];
        let text = [urls.join("\n"), sections.join("\n"), rest.join("\n")].join("\n");
        let args = ["--config-file=c".to_owned()];
        let parsed = crate::runtime::config::parse(args, &[], |_| Ok(text.clone()));
        let Ok(Command::Serve(config)) = parsed else {
            panic!("it is refused: {parsed:?}");
        };
        assert_eq!(
            config.tls.cipher_suites,
            ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]
        );
        assert_eq!(config.tls.version_max, "TLS1.3");
    }
}
