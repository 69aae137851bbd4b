//! The output of `--help`.

use super::flags::{FLAGS, Flag};

/// The headings and their flags, the commonest first. This order is separate from that of [`FLAGS`],
/// which decides in which order defaults and variables are applied.
#[rustfmt::skip]
const GROUPS: &[(&str, &[&str])] = &[
    ("Member", &[
        "name", "data-dir", "wal-dir", "config-file", "listen-client-urls", "advertise-client-urls",
        "temporary", "version", "help",
    ]),
    ("Cluster", &[
        "listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster",
        "initial-cluster-state", "initial-cluster-token", "initial-cluster-file", "max-learners",
        "strict-reconfig-check",
    ]),
    ("Storage and limits", &[
        "auto-compaction-mode", "auto-compaction-retention", "quota-backend-bytes",
        "max-request-bytes", "max-txn-ops", "max-concurrent-streams", "compress-values",
        "snapshot-count", "snapshot-format", "corrupt-check-time", "feature-gates",
        "grpc-keepalive-interval", "grpc-keepalive-timeout",
    ]),
    ("TLS for clients", &[
        "cert-file", "key-file", "trusted-ca-file", "client-cert-auth", "client-cert-optional",
        "client-cert-allowed-cn", "client-cert-allowed-hostname", "client-crl-file", "auto-tls",
        "client-cert-file", "client-key-file",
    ]),
    ("TLS for peers", &[
        "peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-client-cert-auth",
        "peer-cert-allowed-cn", "peer-cert-allowed-hostname", "peer-crl-file", "peer-auto-tls",
        "peer-client-cert-file", "peer-client-key-file", "peer-skip-client-san-verification",
    ]),
    ("TLS for clients and peers", &[
        "tls-min-version", "tls-max-version", "cipher-suites", "self-signed-cert-validity",
    ]),
    ("Authentication", &[
        "auth-token", "auth-token-ttl", "bcrypt-cost", "require-auth-setup", "allow-empty-passwords",
    ]),
    ("Logging", &[
        "log-level", "log-format", "log-outputs", "enable-log-rotation", "log-rotation-config-json",
        "warning-apply-duration", "warning-unary-request-duration",
    ]),
    ("Metrics and profiles", &[
        "listen-metrics-urls", "metrics", "enable-pprof",
    ]),
    ("Elections and replication", &[
        "heartbeat-interval", "election-timeout", "leader-priority",
        "initial-election-tick-advance", "raft-read-timeout", "raft-write-timeout",
        "catch-up-log-bytes", "catch-up-slows-writers",
    ]),
    ("Watches", &[
        "watch-progress-notify-interval", "watches-slow-writers",
    ]),
    ("JSON gateway and dashboard", &[
        "enable-grpc-gateway", "enable-ui", "enable-ui-editing", "listen-client-http-urls", "cors",
        "host-whitelist",
    ]),
    ("Bootstrap and recovery", &[
        "force-new-cluster", "force-new-cluster-on", "bootstrap-archive", "bootstrap-restore",
        "keep-history", "bootstrap-with-majority", "without-v2-keys",
    ]),
    ("CPU, memory and I/O", &[
        "cores", "fronts", "pin-threads", "poll", "memory-mlock", "io-backend", "socket-reuse-port",
    ]),
    ("Audit log", &[
        "audit-log", "audit-prefix", "audit-log-max-bytes", "audit-log-max-files",
        "audit-buffer-bytes",
    ]),
    ("Tracing", &[
        "enable-distributed-tracing", "distributed-tracing-address",
        "distributed-tracing-service-name", "distributed-tracing-instance-id",
        "distributed-tracing-sampling-rate",
    ]),
    ("Discovery", &[
        "discovery-srv", "discovery-srv-name", "discovery-endpoints", "discovery-token",
        "discovery-request-timeout", "discovery-cacert", "discovery-cert", "discovery-key",
        "discovery-insecure-transport", "discovery-insecure-skip-tls-verify", "discovery-user",
        "discovery-password",
    ]),
];

/// Returns the help text.
pub fn help() -> String {
    let mut text = String::from(
        "quoin: a strongly consistent, replicated key-value store\n\n\
         Usage: quoin [flags]\n\n\
         Without flags, it stores its data in default.etcd and listens on \
         http://localhost:2379.\n",
    );
    for (heading, names) in GROUPS {
        text.push_str(&format!("\n{heading}:\n"));
        let find = |name: &&str| FLAGS.iter().find(|flag| flag.name == *name);
        text.extend(names.iter().filter_map(find).map(entry));
    }
    text.push_str(
        "\nFlags that are not given are read from the environment: --data-dir from ETCD_DATA_DIR.\n\
         'quoin explain' lists problems and what to do about them. docs/reference/flags.md has \
         etcd's other flags.\n",
    );
    text
}

/// Returns the two lines of a flag.
fn entry(flag: &Flag) -> String {
    let name = flag.name;
    let help = flag.help;
    let default = match flag.default {
        "" => String::new(),
        default => format!(" '{default}'"),
    };
    format!("  --{name}{default}\n      {help}\n")
}

#[cfg(test)]
mod tests {
    use super::{FLAGS, GROUPS, help};

    #[test]
    fn each_flag_with_a_help_text_is_under_exactly_one_heading() {
        let grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.iter().copied()));
        let described = FLAGS.iter().filter(|flag| !flag.help.is_empty());
        let described = Vec::from_iter(described.map(|flag| flag.name));
        for name in &described {
            let count = grouped.iter().filter(|other| *other == name).count();
            assert_eq!(count, 1, "--{name} needs one place in GROUPS");
        }
        for name in grouped {
            assert!(described.contains(&name), "--{name} has no help text");
        }
    }

    #[test]
    fn the_flags_follow_their_headings() {
        let text = help();
        for (heading, names) in GROUPS {
            let start = format!("\n\n{heading}:\n  --{}", names[0]);
            assert!(text.contains(&start), "{start}");
        }
    }
}
