//! Tests of the command line, the environment and the configuration file.

use super::flags::{FLAGS, ValueType};
use super::{Command, Config, Discovery, DiscoveryService, FlagError, parse};
use crate::logger::{Format, Level, LogOutput};
use quoin_state::limits;
use std::time::Duration;

fn config(args: &[&str]) -> Config {
    match given(args, &[]) {
        Ok(Command::Serve(config)) => *config,
        other => panic!("{args:?}: {other:?}"),
    }
}

fn no_file(_: &str) -> std::io::Result<String> {
    Err(std::io::ErrorKind::NotFound.into())
}

fn given(args: &[&str], variables: &[(&str, &str)]) -> Result<Command, FlagError> {
    let args = args.iter().map(|a| (*a).to_owned());
    let variables: Vec<_> = variables
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect();
    parse(args, &variables, no_file)
}

fn refusal(args: &[&str]) -> String {
    match given(args, &[]) {
        Err(e) => e.0,
        Ok(Command::Serve(config)) if config.cluster_refusal.is_some() => {
            config.cluster_refusal.unwrap().0
        }
        other => panic!("{args:?} was taken: {other:?}"),
    }
}

#[test]
fn no_flags_give_the_defaults_of_etcd() {
    let config = config(&[]);
    assert_eq!(config.name, "default");
    assert_eq!(config.data_dir.to_str(), Some("default.etcd"));
    assert_eq!(config.listen_client[0].to_string(), "http://localhost:2379");
    assert_eq!(config.advertise_client, config.listen_client);
    assert_eq!(config.quota_bytes, Some(limits::QUOTA_BYTES_DEFAULT));
    assert_eq!(config.election_ticks(), 10);
}

#[test]
fn a_flag_or_a_variable_turns_pinning_off() {
    assert!(config(&[]).pins_threads);
    assert!(!config(&["--pin-threads=false"]).pins_threads);
    let command = given(&[], &[("ETCD_PIN_THREADS", "false")]);
    assert!(matches!(command, Ok(Command::Serve(config)) if !config.pins_threads));
}

#[test]
fn every_spelling_of_a_flag_is_read() {
    for args in [
        &["--name", "a"][..],
        &["--name=a"],
        &["-name", "a"],
        &["-name=a"],
    ] {
        assert_eq!(config(args).name, "a");
    }
    let interval = config(&["--watch-progress-notify-interval", "5s"]);
    assert_eq!(interval.watch_progress_ms, 5_000);
    assert_eq!(config(&["--name", "a"]).data_dir.to_str(), Some("a.etcd"));
    assert_eq!(
        config(&["--cores", "0-2,5,1"]).cores,
        Some(vec![0, 1, 2, 5])
    );
    assert_eq!(config(&["--quota-backend-bytes=-1"]).quota_bytes, None);
    assert_eq!(given(&["--version"], &[]), Ok(Command::Version));
    assert_eq!(given(&["-h"], &[]), Ok(Command::Help));
    let six = config(&["--listen-client-urls", "http://[::1]:0,http://127.0.0.1:1/"]);
    assert!(
        six.listen_client[0]
            .to_string()
            .starts_with("http://[::1]:")
    );
    assert_eq!(six.listen_client[1].port(), Some(1));
}

/// The messages for the log: level and text.
fn notices(config: &Config) -> Vec<(Level, &str)> {
    let notices = config.notices.iter();
    notices
        .map(|notice| (notice.level, &*notice.text))
        .collect()
}

#[test]
fn flags_without_effect_are_accepted_and_logged_once() {
    let config = config(&[
        "--pre-vote",
        "--max-wals",
        "5",
        "--logger=zap",
        "--max-wals=6",
        "--name",
        "a",
    ]);
    let told = notices(&config);
    assert_eq!(told.len(), 3, "{told:?}");
    for (name, (level, text)) in ["pre-vote", "max-wals", "logger"].iter().zip(told) {
        assert!(
            level == Level::Info && text.starts_with(&format!("--{name} ")),
            "{text}"
        );
    }
    assert_eq!(config.name, "a");
    assert!(refusal(&["--max-wals"]).contains("needs a value"));
    assert!(refusal(&["--pre-vote=perhaps"]).contains("true or false"));
    assert!(refusal(&["--raft-read-timeout", "5"]).contains("duration"));
}

#[test]
fn unsupported_flags_cause_a_warning() {
    let config = config(&[
        "--enable-v2",
        "--experimental-enable-v2v3=",
        "--unsafe-no-fsync",
    ]);
    let told = notices(&config);
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told[0].0 == Level::Warn && told[0].1.contains("--enable-v2"));
    assert!(told[1].0 == Level::Info && told[1].1.contains("--unsafe-no-fsync"));
}

#[test]
fn flags_that_are_not_given_are_read_from_the_environment() {
    let variables = [
        ("ETCD_NAME", "of-the-environment"),
        ("ETCD_MAX_TXN_OPS", "77"),
        ("ETCD_DATA_DIR", ""),
        ("ETCD_PRE_VOTE", "false"),
        ("ETCD_SERVICE_HOST", "10.0.0.1"),
        ("ETCD_VERSION", "3.7"),
        ("HOME", "/root"),
    ];
    let Ok(Command::Serve(config)) = given(&["--name", "given"], &variables) else {
        panic!("it is refused");
    };
    assert_eq!((&*config.name, config.txn_ops_max), ("given", 77));
    assert_eq!(config.data_dir.to_str(), Some("given.etcd"));
    let told = notices(&config);
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told[1].1.contains("ETCD_SERVICE_HOST"), "{told:?}");
    let refused = given(&[], &[("ETCD_MAX_TXN_OPS", "x")]).unwrap_err();
    assert!(refused.0.starts_with("ETCD_MAX_TXN_OPS: "), "{refused}");
    let refused = given(&[], &[("ETCD_CERT_FILE", "x")]).unwrap_err();
    assert!(refused.0.contains("needs --key-file"), "{refused}");
}

#[test]
fn a_configuration_file_replaces_all_other_settings() {
    let file = |path: &str| match path {
        "of-etcd" => Ok("name: of-the-file\nheartbeat-interval: 50\nx-note: x\n".to_owned()),
        "open" => Ok("client-transport-security: {client-cert-auth: true}".to_owned()),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    };
    let variables = [("ETCD_CONFIG_FILE".to_owned(), "of-etcd".to_owned())];
    let args = |args: &[&str]| args.iter().map(|a| (*a).to_owned()).collect::<Vec<_>>();
    for (args, variables) in [
        (args(&["--name=a", "--config-file", "of-etcd"]), &[][..]),
        (args(&["--max-txn-ops", "7"]), &variables),
    ] {
        let Ok(Command::Serve(config)) = parse(args, variables, file) else {
            panic!("it is refused");
        };
        assert_eq!(config.name, "of-the-file");
        assert_eq!((config.heartbeat_ms, config.txn_ops_max), (50, 128));
        let told = notices(&config);
        assert!(
            told[1].0 == Level::Warn && told[1].1.contains("'x-note'"),
            "{told:?}"
        );
    }
    let refused = parse(args(&["--config-file=open"]), &[], file).unwrap_err();
    assert!(refused.0.contains("--client-cert-auth"), "{refused}");
    let refused = parse(args(&["--config-file=none"]), &[], file).unwrap_err();
    assert!(refused.0.contains("'none'"), "{refused}");
}

#[test]
fn a_static_pod_of_kubeadm_starts_with_and_without_tls() {
    let plain = [
        "--advertise-client-urls=http://10.0.0.5:2379",
        "--data-dir=/var/lib/etcd",
        "--feature-gates=InitialCorruptCheck=true",
        "--initial-advertise-peer-urls=http://10.0.0.5:2380",
        "--initial-cluster=node=http://10.0.0.5:2380",
        "--listen-client-urls=http://127.0.0.1:2379,http://10.0.0.5:2379",
        "--listen-metrics-urls=http://127.0.0.1:2381",
        "--listen-peer-urls=http://10.0.0.5:2380",
        "--name=node",
        "--snapshot-count=10000",
        "--watch-progress-notify-interval=5s",
        "--client-cert-auth=false",
        "--cert-file=",
    ];
    let config = config(&plain);
    assert_eq!(config.listen_metrics[0].port(), Some(2381));
    assert_eq!(config.snapshot_count, Some(10_000));
    let protected = [
        "--cert-file=/etc/kubernetes/pki/etcd/server.crt",
        "--client-cert-auth=true",
        "--key-file=/etc/kubernetes/pki/etcd/server.key",
        "--peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt",
        "--peer-client-cert-auth=true",
        "--peer-key-file=/etc/kubernetes/pki/etcd/peer.key",
        "--peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
        "--trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
    ];
    let secure = plain.map(|flag| {
        if flag.contains("metrics") {
            flag.to_owned()
        } else {
            flag.replace("http://", "https://")
        }
    });
    let secure: Vec<&str> = secure.iter().map(String::as_str).collect();
    let with_tls = self::config(&[&secure[..], &protected].concat());
    assert_eq!(with_tls.notices, config.notices);
    for side in [&with_tls.tls.clients, &with_tls.tls.peers] {
        assert!(side.is_enabled() && side.client_cert_auth && side.trusted_ca_file.is_some());
    }
    assert!(refusal(&secure).contains("needs a certificate"));
    assert!(refusal(&[&plain[..], &protected].concat()).contains("would check no certificate"));
}

#[test]
fn each_section_for_certificates_concerns_only_its_own_side() {
    let read = |section: &str| {
        let text = format!(
            "{section}-transport-security: {{cert-file: a, key-file: b, trusted-ca-file: c, \
             allowed-cn: [a, b], skip-client-san-verification: true}}\n\
             listen-{section}-urls: https://a:1"
        );
        match parse(["--config-file=f".to_owned()], &[], |_| Ok(text.clone())) {
            Ok(Command::Serve(config)) => config.tls,
            other => panic!("{other:?}"),
        }
    };
    let (clients, peers) = (read("client"), read("peer"));
    assert_eq!(clients.clients.allowed_names, ["a", "b"]);
    assert_eq!(clients.clients, peers.peers);
    assert!(!clients.peers.is_enabled() && !peers.clients.is_enabled());
    assert!(!clients.skips_peer_addresses && peers.skips_peer_addresses);
}

#[test]
fn an_item_of_a_list_in_a_file_may_contain_commas() {
    let text = "peer-transport-security: {cert-file: a, key-file: b, trusted-ca-file: c, \
                allowed-cn: ['Example, Inc.', b]}\nlog-outputs: ['a,b']\ncipher-suites: ['c,d']";
    let parsed = parse(["--config-file=f".to_owned()], &[], |_| Ok(text.to_owned()));
    let Ok(Command::Serve(config)) = parsed else {
        panic!("{parsed:?}");
    };
    assert_eq!(config.tls.peers.allowed_names, ["Example, Inc.", "b"]);
    assert_eq!(config.log_outputs, [LogOutput::File("a,b".into())]);
    assert_eq!(config.tls.cipher_suites, ["c", "d"]);
}

#[test]
fn the_variable_of_a_flag_must_be_text() {
    use std::os::unix::ffi::OsStringExt as _;
    let decode = |key: &str| {
        let value = std::ffi::OsString::from_vec(b"/srv/\xfc".to_vec());
        super::decode_variables([(key.into(), value)])
    };
    assert_eq!(decode("HOME"), Ok(Vec::new()));
    assert!(decode("ETCD_DATA_DIR").unwrap_err().0.contains("not UTF-8"));
}

#[test]
fn defaults_that_are_written_out_mean_what_they_mean_to_etcd() {
    let slow_calls = config(&["--warning-unary-request-duration=0"]).slow_call_ns;
    assert_eq!(slow_calls, 300_000_000);
    let text = "initial-cluster: default=http://localhost:2380\ndiscovery-srv: example.com";
    let parsed = parse(["--config-file=f".to_owned()], &[], |_| Ok(text.to_owned()));
    assert!(matches!(parsed, Ok(Command::Serve(config)) if config.discovery.is_some()));
}

#[test]
fn the_form_of_the_log_is_etcds_unless_asked_otherwise() {
    let config = |args: &[&str]| {
        let config = config(args);
        (config.log_level, config.log_format, config.log_outputs)
    };
    let plain = (Level::Info, Format::Json, vec![LogOutput::Stderr]);
    assert_eq!(config(&[]), plain);
    assert_eq!(
        config(&["--log-outputs", "default,stderr,systemd/journal"]),
        plain
    );
    let other = [
        "--log-level=panic",
        "--log-format=console",
        "--log-outputs=stdout,/x",
    ];
    let outputs = vec![LogOutput::Stdout, LogOutput::File("/x".into())];
    assert_eq!(config(&other), (Level::Fatal, Format::Console, outputs));
    assert!(refusal(&["--log-format", "xml"]).contains("json or console"));
}

/// Each line shows what etcd 3.7.3 does with the value.
#[test]
fn values_from_a_list_are_told_apart_as_etcd_does() {
    for (value, level) in [
        ("DEBUG", Level::Debug),
        ("INFO", Level::Info),
        ("Info", Level::Info),
        ("WARN", Level::Warn),
        ("warning", Level::Warn),
        ("Warning", Level::Warn),
        ("ERROR", Level::Error),
        ("DPanic", Level::Fatal),
        ("Fatal", Level::Fatal),
    ] {
        assert_eq!(config(&["--log-level", value]).log_level, level, "{value}");
    }
    for flag in [
        "--log-level=trace",
        "--log-level= info",
        "--log-format=JSON",
        "--auto-compaction-mode=Periodic",
        "--initial-cluster-state=New",
    ] {
        refusal(&[flag]);
    }
    for (value, is_extensive) in [("extensive", true), ("Extensive", false), ("all", false)] {
        let config = config(&["--metrics", value]);
        assert_eq!(config.extensive_metrics, is_extensive, "{value}");
        assert_eq!(config.notices.is_empty(), is_extensive, "{value}");
    }
    for flag in [
        "--tls-min-version=TLS1.3",
        "--backend-bbolt-freelist-type=MAP",
        "--v2-deprecation=write-only-drop-data",
    ] {
        config(&[flag]);
    }
}

#[test]
fn invalid_values_are_refused_with_an_explanation() {
    for (args, why) in [
        (&["--data-dri", "x"][..], "did you mean --data-dir?"),
        (&["--zzzzzzzz"], "--help"),
        (&["--cert-file", "x"], "needs --key-file"),
        (&["--auth-token=jwt,pub-key=x"], "sign-method"),
        (&["--discovery-token", "x"], "must be set together"),
        (&["--discovery", "http://x"], "old discovery service"),
        (&["--discovery-endpoints", "ftp://a:1"], "must begin with"),
        (
            &[
                "--discovery-srv",
                "a.b",
                "--initial-cluster",
                "default=http://localhost:2380",
            ],
            "only one of",
        ),
        (&["--feature-gates", "Wrong=true"], "unrecognized"),
        (&["--listen-client-urls", "https://a:1"], "TLS"),
        (&["--listen-metrics-urls", "https://a:1"], "TLS"),
        (&["--listen-client-urls", "http://a"], "port"),
        (&["--listen-client-urls", "unixs:///x"], "TLS"),
        (
            &["--listen-client-urls", "unix://"],
            "does not name a Unix socket",
        ),
        (
            &["--listen-client-urls", "unix:///run/"],
            "does not name a Unix socket",
        ),
        (
            &["--max-txn-ops", "many"],
            "--max-txn-ops must be a whole number",
        ),
        (
            &["--max-concurrent-streams", "-1"],
            "--max-concurrent-streams: '-1' is out of range",
        ),
        (&["--max-request-bytes", "0"], "at least 1"),
        (&["--auto-compaction-retention=1.5"], "30m"),
        (&["--auto-compaction-retention=-1h"], "below 0"),
        (&["--watch-progress-notify-interval="], "1h30m"),
        (&["gateway", "start"], "not part of quoin"),
        (&["grpc-proxy", "start"], "not part of quoin"),
        (&["--name"], "needs a value"),
        (&["serve"], "not a flag"),
        (&["--pre-vote", "false"], "write --pre-vote=false"),
        (&["--pre-vote", "serve"], "only flags"),
        (&["--election-timeout", "200"], "five times"),
        (&["--initial-cluster-state", "old"], "'existing'"),
        (&["--initial-cluster", "b=http://b:1"], "does not list"),
        (
            &[
                "--initial-cluster",
                "default=http://localhost:2380,b=https://b:1",
            ],
            "needs --peer-cert-file",
        ),
        (
            &["--initial-cluster", "default=http://b:1"],
            "different URLs",
        ),
        (
            &[
                "--initial-cluster",
                "default=http://localhost:2380,b=http://b:1,c=http://b:1",
            ],
            "'c' has the same URLs",
        ),
        (&["--cores", "3-1"], "0-3,5"),
        (&["--cors", "example.org"], "--cors must be a list"),
    ] {
        let refused = refusal(args);
        assert!(refused.contains(why), "{args:?}: {refused}");
    }
    let two = [
        "--initial-advertise-peer-urls=http://a:1,http://b:1",
        "--initial-cluster=default=http://b:1,default=http://a:1",
    ];
    let two = config(&two);
    assert!(two.notices.is_empty());
    assert_eq!(two.cluster.len(), 1);
    let three = "c=http://c:1,default=http://localhost:2380,a=http://a:1";
    let names = config(&["--initial-cluster", three]).cluster;
    let names: Vec<_> = names.iter().map(|member| member.name.as_str()).collect();
    assert_eq!(names, ["c", "default", "a"]);
}

#[test]
fn values_that_etcd_takes_start_the_server_and_those_beyond_its_range_are_told() {
    for (flag, told) in [
        ("--snapshot-count=0", None),
        ("--max-txn-ops=0", None),
        ("--max-txn-ops=0x10", None),
        ("--max-concurrent-streams=0", None),
        ("--max-concurrent-streams=4294967295", None),
        ("--max-concurrent-streams=100000", None),
        ("--watch-progress-notify-interval=0", None),
        ("--watch-progress-notify-interval=-1s", None),
        ("--watch-progress-notify-interval=1ms", Some("to 100ms")),
        ("--auto-compaction-retention=1.5h", None),
        ("--auto-compaction-retention=100ms", Some("to a second")),
        ("--max-request-bytes=134217728", Some("to 16777216")),
        (
            "--quota-backend-bytes=9000000000000",
            Some("to 549755813888"),
        ),
        ("--warning-apply-duration=-1s", None),
    ] {
        let of_flag = config(&[flag]);
        // Give the same value in a file, where numbers have no quotes and a duration may be a
        // string.
        let (name, value) = flag.trim_start_matches('-').split_once('=').unwrap();
        let text = format!("{name}: {value}");
        let args = ["--config-file=c".to_owned()];
        let Ok(Command::Serve(of_file)) = parse(args, &[], |_| Ok(text.clone())) else {
            panic!("{text}");
        };
        let told_file = &of_file.notices[1..];
        assert_eq!(of_flag.notices, told_file, "{flag}");
        match told {
            None => assert_eq!(notices(&of_flag), [], "{flag}"),
            Some(text) => {
                let [(level, said)] = notices(&of_flag)[..] else {
                    panic!("{flag}: {:?}", of_flag.notices);
                };
                assert!(level == Level::Warn && said.contains(text), "{said}");
                assert!(said.contains(name), "{said}");
            }
        }
        let (mut of_flag, mut of_file) = (of_flag, *of_file);
        of_flag.notices.clear();
        of_file.notices.clear();
        assert_eq!(of_flag, of_file, "{flag}");
    }
    assert_eq!(config(&["--snapshot-count=0"]).snapshot_count, None);
    assert_eq!(config(&["--max-txn-ops=0"]).txn_ops_max, 0);
    let streams = |given: &str| config(&["--max-concurrent-streams", given]).streams_max;
    assert_eq!(
        (streams("0"), streams("7"), streams("9999")),
        (None, Some(7), Some(9999))
    );
    let progress = |given: &str| config(&["--watch-progress-notify-interval", given]);
    let progress = |given: &str| progress(given).watch_progress_ms;
    let found = ["0", "-1s", "1ms"].map(progress);
    assert_eq!(found, [600_000, 600_000, 100]);
    let huge = config(&["--quota-backend-bytes=9000000000000"]);
    assert_eq!(huge.quota_bytes, Some(limits::QUOTA_BYTES_CEILING));
    let long = config(&["--max-request-bytes=134217728"]);
    assert_eq!(long.request_bytes_max, limits::REQUEST_BYTES_CEILING);
}

/// The flags whose value must not be the empty text, in etcd and in quoin.
const NEVER_EMPTY: &[&str] = &["name", "auto-compaction-mode", "log-outputs"];

#[test]
fn an_empty_value_says_as_much_as_leaving_the_flag_out_where_etcd_takes_it() {
    let mut without = config(&[]);
    without.notices.clear();
    for flag in FLAGS.iter().filter(|flag| flag.is_setting()) {
        let typed = !matches!(flag.value_type, ValueType::Text | ValueType::List);
        let own = ["cores", "fronts"].contains(&flag.name);
        let refuses = typed || own || NEVER_EMPTY.contains(&flag.name);
        match given(&[&format!("--{}=", flag.name)], &[]) {
            Err(error) => assert!(refuses && !error.0.is_empty(), "--{}: {error}", flag.name),
            Ok(Command::Serve(mut config)) => {
                assert!(!refuses, "--{} is taken", flag.name);
                config.notices.clear();
                // The empty token is a valid token, in etcd as well.
                if flag.name == "initial-cluster-token" {
                    assert_eq!(config.cluster_token, "");
                    config.cluster_token.clone_from(&without.cluster_token);
                }
                assert_eq!(*config, without, "--{}", flag.name);
            }
            other => panic!("--{}: {other:?}", flag.name),
        }
        // An empty variable counts as unset, whatever the flag.
        let variable = super::parse::variable_name(flag.name);
        let Ok(Command::Serve(config)) = given(&[], &[(&variable, "")]) else {
            panic!("{variable} is refused");
        };
        assert_eq!(*config, without, "{variable}");
    }
}

#[test]
fn sections_of_a_configuration_file_are_the_flags_that_they_stand_for() {
    let of_file = |text: &str| {
        let args = ["--config-file=c".to_owned()];
        parse(args, &[], |_| Ok(text.to_owned()))
    };
    let Ok(Command::Serve(shared)) = of_file("socket-options: {reuse-port: true}") else {
        panic!("it is refused");
    };
    assert!(shared.reuse_port);
    let refused = of_file("discovery-config: {token: x}").unwrap_err();
    assert!(refused.0.contains("must be set together"), "{refused}");
    let text = "discovery-config: {endpoints: ['http://127.0.0.1:1', 'b:2'], token: x}";
    let Ok(Command::Serve(found)) = of_file(text) else {
        panic!("it is refused");
    };
    let service = DiscoveryService {
        token: "x".to_owned(),
        endpoints: vec!["http://127.0.0.1:1".to_owned(), "b:2".to_owned()],
        timeout: Duration::from_secs(5),
        ..DiscoveryService::default()
    };
    assert_eq!(found.discovery, Some(Discovery::Registry(service)));
    assert_eq!(found.cluster_token, "x");
    let Ok(Command::Serve(none)) = of_file("discovery-config: {token: '', auth: {}}") else {
        panic!("it is refused");
    };
    assert!(notices(&none)[1].1.contains("'discovery-config.auth'"));
}

#[test]
fn flags_that_contradict_the_state_auto_or_need_it_are_refused() {
    let (auto, list) = (
        "--initial-cluster-state=auto",
        "--initial-cluster=default=http://localhost:2380",
    );
    let file = "--initial-cluster-file=members";
    for (args, why) in [
        (&[auto][..], "needs the list"),
        (&[auto, list, file], "needs the list"),
        (
            &[auto, file, "--discovery-srv=example.com"],
            "without discovery",
        ),
        (&[auto, list, "--bootstrap-with-majority"], "contradicts"),
        (
            &[auto, list, "--bootstrap-restore"],
            "needs --bootstrap-archive",
        ),
        (&["--keep-history"], "needs --force-new-cluster"),
        (&[file], "need --initial-cluster-state=auto"),
        (
            &["--bootstrap-archive=backup"],
            "need --initial-cluster-state=auto",
        ),
    ] {
        assert!(refusal(args).contains(why), "{args:?}");
    }
    assert!(config(&[auto, list]).self_managing.is_enabled);
    let forces = |name| config(&["--force-new-cluster-on=a", name]).forces_new_cluster;
    assert_eq!((forces("--name=a"), forces("--name=b")), (true, false));
    let once = "--force-new-cluster-on=a@00000000000000ab";
    let survivor = config(&[once, "--name=a"]);
    assert!(survivor.forces_new_cluster && !survivor.forces_any_history());
    assert_eq!(survivor.forced_history.map(|id| id.get()), Some(0xab));
    assert!(!config(&[once, "--name=b"]).forces_new_cluster);
    let cut = refusal(&["--force-new-cluster-on=a@ab", "--name=a"]);
    assert!(cut.contains("16 hexadecimal digits"), "{cut}");
}
