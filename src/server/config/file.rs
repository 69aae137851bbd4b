//! `--config-file`: YAML or JSON whose keys are the names of flags, as in etcd.

use super::error::FlagError;
use super::flags::{FLAGS, Flag, GivenFlag, ValueType};
use super::lookup;
use super::spelling::nearest;
use super::value::ITEM_END;
use super::yaml::{Document, Entry, Node};

/// Keys with this prefix belong to other releases of etcd. They are no spelling mistakes.
const EXPERIMENTAL_PREFIX: &str = "experimental-";

/// The content of a file: flags with their values, and unknown keys.
#[derive(Debug, Default)]
pub struct Contents {
    pub flags: Vec<GivenFlag>,
    pub unknown_keys: Vec<String>,
    /// Warnings about values that the author may have meant differently.
    pub ambiguities: Vec<String>,
    /// The data directory without merge keys, if these may change it.
    pub unmerged_data_dir: Option<String>,
}

/// The sections in which etcd groups some flags, each with the prefix of those flags' names.
const SECTIONS: &[(&str, &str)] = &[
    ("client-transport-security", ""),
    ("peer-transport-security", "peer-"),
    ("socket-options", "socket-"),
    ("discovery-config", "discovery-"),
];

/// The lists whose items may contain commas.
const LISTS_OF_NAMES: &[&str] = &[
    "client-cert-allowed-cn",
    "peer-cert-allowed-cn",
    "log-outputs",
];

/// Parses the text of a file.
pub fn read(text: &str) -> Result<Contents, FlagError> {
    let contents = Document::parse(text).and_then(|document| {
        let mut reader = Reader {
            document: &document,
            contents: Contents::default(),
        };
        reader.read_root()?;
        Ok(reader.contents)
    });
    contents.map_err(|why| FlagError(format!("--config-file: {why}")))
}

/// Collects the contents of a document.
struct Reader<'d> {
    document: &'d Document,
    contents: Contents,
}

impl Reader<'_> {
    fn read_root(&mut self) -> Result<(), String> {
        let entries = match self.document.root() {
            None => return Ok(()),
            Some(Node::Mapping(children)) => self.document.entries(children)?,
            Some(_) => return Err("it must contain keys and values, such as 'name: a'".to_owned()),
        };
        self.contents.unmerged_data_dir = unmerged_data_dir(&entries);
        for entry in &entries {
            // As in etcd, case does not matter.
            let name = entry.key.to_ascii_lowercase();
            match SECTIONS.iter().find(|(section, _)| *section == name) {
                Some((section, prefix)) => self.read_section(section, prefix, entry)?,
                None => match lookup::find(&name).filter(|flag| is_key(flag)) {
                    Some(flag) => match self.read_value(entry.key, flag, entry) {
                        // etcd 3.7 starts whatever such a key holds.
                        Err(why) if lookup::is_former(flag) => {
                            let warning = format!("{why}; the setting is ignored");
                            self.contents.ambiguities.push(warning);
                        }
                        read => read?,
                    },
                    None => self.handle_unknown_key(entry.key, "", entry)?,
                },
            }
        }
        Ok(())
    }

    fn read_section(&mut self, section: &str, prefix: &str, of: &Entry<'_>) -> Result<(), String> {
        if let Some(replaced) = of.replaced_line
            && section.ends_with("-security")
        {
            return Err(format!(
                "'{section}' in line {} would replace all settings of the one in line {replaced}; \
                 merge the two",
                of.line
            ));
        }
        self.warn_if_replaced(section, of);
        let entries = match of.value {
            Node::Mapping(children) => self.document.entries(children)?,
            value if value.is_null() => return Ok(()),
            _ => return Err(format!("'{section}' must contain keys and values")),
        };
        for entry in &entries {
            let displayed_name = format!("{section}.{}", entry.key);
            let flag = match &*entry.key.to_ascii_lowercase() {
                // etcd uses other names for these flags in the file than on the command line.
                "allowed-cn" if prefix.is_empty() => "client-cert-allowed-cn".to_owned(),
                "allowed-cn" => format!("{prefix}cert-allowed-cn"),
                "allowed-hostname" | "allowed-hostnames" if prefix.is_empty() => {
                    "client-cert-allowed-hostname".to_owned()
                }
                "allowed-hostname" | "allowed-hostnames" => "peer-cert-allowed-hostname".to_owned(),
                "crl-file" if prefix.is_empty() => "client-crl-file".to_owned(),
                // etcd groups the settings for TLS at the discovery service once more.
                "secure" if section == "discovery-config" => {
                    self.read_section(&displayed_name, prefix, entry)?;
                    continue;
                }
                // The addresses of clients are never compared with their certificates.
                "skip-client-san-verification" if prefix.is_empty() => continue,
                other => format!("{prefix}{other}"),
            };
            match lookup::find(&flag).filter(|flag| is_key(flag) && !lookup::is_former(flag)) {
                Some(flag) => self.read_value(&displayed_name, flag, entry)?,
                None => self.handle_unknown_key(&displayed_name, prefix, entry)?,
            }
        }
        Ok(())
    }

    fn warn_if_replaced(&mut self, displayed_name: &str, entry: &Entry<'_>) {
        if let Some(replaced) = entry.replaced_line {
            self.contents.ambiguities.push(format!(
                "'{displayed_name}' has several values in the configuration file; as in etcd, the \
                 one in line {} replaces the one in line {replaced}",
                entry.line
            ));
        }
    }

    /// Refuses an unknown key that resembles the name of a setting, because it is probably a
    /// spelling mistake, and the server would start without the intended setting. Records other
    /// unknown keys, unless they only define an anchor. `prefix` is that of the section.
    fn handle_unknown_key(
        &mut self,
        displayed_name: &str,
        prefix: &str,
        entry: &Entry<'_>,
    ) -> Result<(), String> {
        let name = entry.key.to_ascii_lowercase();
        // Invisible characters must be visible in the message.
        let displayed_name = displayed_name.escape_default();
        let sections = SECTIONS.iter().map(|(section, _)| *section);
        let is_template = entry.is_aliased && matches!(entry.value, Node::Mapping(_));
        let flags = FLAGS.iter().filter(|flag| is_key(flag) && !is_template);
        let keys = flags.filter_map(|flag| flag.name.strip_prefix(prefix));
        match nearest(&name, sections.chain(keys)) {
            Some(near) if !name.starts_with(EXPERIMENTAL_PREFIX) => {
                return Err(format!(
                    "unknown key '{displayed_name}'; did you mean {near}?"
                ));
            }
            _ if entry.is_aliased => {}
            _ => self.contents.unknown_keys.push(displayed_name.to_string()),
        }
        Ok(())
    }

    /// Processes one value; `displayed_name` is its name in the file.
    fn read_value(
        &mut self,
        displayed_name: &str,
        flag: &'static Flag,
        entry: &Entry<'_>,
    ) -> Result<(), String> {
        self.warn_if_replaced(displayed_name, entry);
        if entry.value.is_null() {
            return Ok(());
        }
        let scalar = entry.value.scalar();
        let string = || scalar?.string();
        let integer = || Some(scalar?.integer()?.to_string());
        let (text, expected) = match flag.value_type {
            ValueType::Text => (
                string(),
                "a string: put quotes around a number or a boolean",
            ),
            ValueType::List => (
                self.list(flag, entry.value)?,
                "a list of strings, such as [a, b]",
            ),
            ValueType::Number => (integer(), "a whole number, without quotes"),
            ValueType::Duration => (
                integer()
                    .map(|nanos| nanos + "ns")
                    .or(string().filter(|text| !text.is_empty())),
                "a whole number of nanoseconds, or a string such as 5s",
            ),
            ValueType::Bool => (
                scalar.and_then(|scalar| Some(scalar.boolean()?.to_string())),
                "true or false, without quotes",
            ),
        };
        let line = entry.line;
        let text = text.ok_or_else(|| {
            format!("the value of '{displayed_name}' must be {expected} (line {line})")
        })?;
        let octal = scalar.filter(|_| flag.value_type != ValueType::Text);
        if let Some(number) = octal.and_then(|scalar| scalar.octal()) {
            self.contents.ambiguities.push(format!(
                "'{displayed_name}' in line {line} of the configuration file is {number}: as in \
                 etcd, a number with a leading 0 is octal"
            ));
        }
        // An empty list counts as unset.
        if flag.value_type != ValueType::List || !text.is_empty() {
            self.contents.flags.push((flag, text));
        }
        Ok(())
    }

    /// Returns a list as the value of a flag; `None` if it is not a list of strings.
    fn list(&self, flag: &Flag, value: &Node) -> Result<Option<String>, String> {
        let Node::List(children) = value else {
            return Ok(None);
        };
        let mut items = Vec::new();
        for child in children {
            let scalar = self.document.visit(*child)?.scalar();
            match scalar.and_then(|scalar| scalar.string()) {
                Some(item) => items.push(item),
                None => return Ok(None),
            }
        }
        let has_commas = items.iter().any(|item| item.contains(','));
        Ok(Some(if has_commas && LISTS_OF_NAMES.contains(&flag.name) {
            items.join(ITEM_END) + ITEM_END
        } else {
            items.join(",")
        }))
    }
}

/// Returns the default data directory that results if merge keys are ignored; `None` if they supply
/// neither the directory nor the name from which its default derives.
fn unmerged_data_dir(entries: &[Entry<'_>]) -> Option<String> {
    let find = |key| {
        entries
            .iter()
            .find(|entry| entry.key.eq_ignore_ascii_case(key))
    };
    if !find("data-dir").or(find("name"))?.is_merged {
        return None;
    }
    let name = find("name").filter(|name| !name.is_merged);
    let name = name.and_then(|name| name.value.scalar()?.string());
    Some(format!("{}.etcd", name.as_deref().unwrap_or("default")))
}

/// Whether a configuration file may contain the flag: it must be a setting, and not the flag that
/// names the file.
fn is_key(flag: &Flag) -> bool {
    flag.is_setting() && flag.name != "config-file"
}

#[cfg(test)]
mod tests {
    use super::read;
    use crate::config::Command;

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
            ("[a]: 3", "not a string"),
            ("a: 1\nname:\u{a0}a\nb: 2", "line 2 has U+00A0"),
            ("<<: 5", "'<<' in line 1 must be followed by a mapping"),
            ("a: &a [1]\n<<: *a", "'<<' in line 2 must be followed"),
            ("<<: *missing", "unknown anchor"),
            ("&a {<<: *a}", "merges its own mapping"),
            ("name: a\n\u{feff}data-dir: b", "'\\u{feff}data-dir'"),
            ("data-dir\u{a0}: b", "'data-dir\\u{a0}'"),
            ("name: a\n\tdata-dir: b", "tab"),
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
        for key in [
            "x-comment",
            "grpc-additional-server-options",
            "disable-log-sampling",
            "enable-v2v3",
            "experimental-snapshot-catch-up-entries",
            "config-file",
            "version",
        ] {
            let contents = read(&format!("{key}: 1")).unwrap();
            assert_eq!(contents.unknown_keys, [key]);
        }
    }

    #[test]
    fn aliases_are_expanded_only_where_they_are_used_and_within_a_budget() {
        let mut text = "m0: &m0 {name: a}\n".to_owned();
        for level in 1..40 {
            let sources = vec![format!("*m{}", level - 1); 9].join(", ");
            text += &format!("m{level}: &m{level} {{<<: [{sources}]}}\n");
        }
        assert!(read(&text).unwrap().flags.is_empty());
        assert_eq!(read(&format!("{text}<<: *m3")).unwrap().flags[0].1, "a");
        let long = format!("x: &x {}\n", "x".repeat(100_000));
        let long = format!("{long}cipher-suites: [{}]", vec!["*x"; 100_000].join(", "));
        for bomb in [format!("{text}<<: *m39"), long] {
            let refused = read(&bomb).unwrap_err();
            assert!(refused.0.contains("expand to more than"), "{refused}");
        }
        let deep = read(&format!("x:\n  {}a", "- ".repeat(200_000)));
        assert_eq!(deep.unwrap().unknown_keys, ["x"]);
        assert!(read("discovery-config: &a {secure: *a}").is_ok());
    }

    #[test]
    fn ambiguous_values_cause_a_warning_and_templates_none() {
        for (text, warning) in [
            ("max-txn-ops: 010", Some("is 8: as in etcd")),
            (
                "name: a\nname: b",
                Some("line 2 replaces the one in line 1"),
            ),
            ("name: a\n<<: {name: b}", Some("line 2 replaces")),
            ("max-txn-ops: 007", None),
            ("names: &a {name: a}\n<<: [*a, {name: b}]\nname: c", None),
        ] {
            let contents = read(text).unwrap();
            assert!(contents.unknown_keys.is_empty(), "{text}");
            match (&contents.ambiguities[..], warning) {
                ([], None) => {}
                ([found], Some(warning)) if found.contains(warning) => {}
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
        let misspelled = "client_transport_security: &a {}\npeer-transport-security: *a";
        assert!(read(misspelled).unwrap_err().0.contains("did you mean"));
    }

    /// etcd refuses these, but releases of quoin accept them.
    #[test]
    fn what_is_a_string_only_in_yaml_1_2_is_a_string() {
        for name in ["yes", "N", "off", "1_000", "0b1", "0X1F", "-0x1"] {
            assert_eq!(read(&format!("name: {name}")).unwrap().flags[0].1, name);
        }
    }

    proptest::proptest! {
        #[test]
        fn no_text_causes_a_panic(
            text in r#"(name: |<<: |[-:?,#|>'"\[\]{}\\\n\r\t é]|&a |\*a |!!int |---|1){0,40}"#
        ) {
            let _ = read(&text);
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
        let parsed = crate::config::parse(args, &[], |_| Ok(text.clone()));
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
