//! Tests the documented set-ups of Prometheus. promtool computes the labels of their targets, and
//! evaluates the alerts on the metrics of a real server with these labels.

use crate::http1::ask;
use crate::programs::program;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

const RULES: &str = include_str!("../../docs/examples/monitoring/rules.yml");
const STATIC: &str = include_str!("../../docs/examples/monitoring/prometheus.yml");
const PODS: &str = include_str!("../../docs/examples/monitoring/prometheus-kubernetes.yml");
const MEMBERS: &str = include_str!("../../tools/chart/templates/_statefulset.tpl");

/// The selector of etcd's alerts and dashboard.
const ETCD: &str = r#"{job=~".*etcd.*"}"#;

/// Returns the entries of a map of YAML that is written on one line.
fn entries(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let (_, map) = line.split_once('{').expect("a map");
    let entries = map.trim_end_matches('}').split(", ");
    entries.map(|entry| entry.split_once(": ").expect("an entry"))
}

/// Replaces the discovery of pods by what it finds for the chart: each port of each pod.
/// `tests/chart/run` checks that the pods have this label and this container.
fn with_pods(config: &str) -> String {
    let mut groups = Vec::new();
    for pod in 0..3 {
        for port in MEMBERS
            .lines()
            .filter(|line| line.contains("containerPort"))
        {
            let port: Vec<&str> = entries(port).map(|(_, value)| value).collect();
            let labels = json!({
                "__meta_kubernetes_namespace": "default",
                "__meta_kubernetes_pod_name": format!("quoin-{pod}"),
                "__meta_kubernetes_pod_label_quoin_cluster": "quoin",
                "__meta_kubernetes_pod_container_name": "quoin",
                "__meta_kubernetes_pod_container_port_name": port[0],
            });
            let address = format!("pod-{pod}:{}", port[1]);
            groups.push(json!({"targets": [address], "labels": labels}));
        }
    }
    let found = format!("static_configs: {}", Value::from(groups));
    config.replace("kubernetes_sd_configs: [{role: pod}]", &found)
}

fn promtool_in(promtool: &Path, dir: &Path, args: &[&str]) -> Vec<u8> {
    let output = Command::new(promtool).args(args).current_dir(dir).output();
    let output = output.expect("promtool runs");
    let text = [&output.stdout[..], &output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&text)
    );
    output.stdout
}

/// Returns the labels that Prometheus gives each of the three members in a configuration.
fn targets(promtool: &Path, dir: &Path, config: &str) -> Vec<String> {
    fs::write(dir.join("prometheus.yml"), config).expect("a file");
    let (_, job) = config.split_once("job_name: ").expect("a job");
    let job = job.lines().next().expect("its name");
    // promtool always waits for the whole time, and then prints what it has found.
    let found = ["300ms", "3s", "30s"].into_iter().find_map(|time| {
        let args = [
            "check",
            "service-discovery",
            "--timeout",
            time,
            "prometheus.yml",
            job,
        ];
        let found: Value = serde_json::from_slice(&promtool_in(promtool, dir, &args)).ok()?;
        found.as_array().filter(|it| !it.is_empty()).cloned()
    });
    let text_of = |target: &Value| {
        let labels = target["labels"].as_object()?.iter();
        let labels = labels.filter(|(name, _)| !name.starts_with("__"));
        let labels: Vec<String> = labels
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        Some(labels.join(",")).filter(|text| !text.is_empty())
    };
    let targets: Vec<String> = found.expect("targets").iter().filter_map(text_of).collect();
    assert_eq!(targets.len(), 3, "{targets:?}");
    targets
}

/// Returns the series of a cluster in which the first member has the metrics of `page` but no
/// leader, and the other two are down.
fn without_majority(page: &str, targets: &[String]) -> Vec<Value> {
    let constant =
        |series: String, value: &str| json!({"series": series, "values": format!("{value}x9")});
    let samples = page.lines().filter(|line| !line.starts_with('#'));
    let mut all: Vec<Value> = samples
        .map(|line| {
            let (series, value) = line.rsplit_once(' ').expect("a value");
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let value = if name == "etcd_server_has_leader" {
                "0"
            } else {
                value
            };
            constant(format!("{name}{{{},{labels}", targets[0]), value)
        })
        .collect();
    let up = targets.iter().zip(["1", "0", "0"]);
    all.extend(up.map(|(target, value)| constant(format!("up{{{target}}}"), value)));
    all
}

#[test]
fn the_alerts_of_etcd_and_of_quoin_select_the_documented_targets() {
    let Some(promtool) = program("promtool") else {
        return;
    };
    let (_, page) = ask(crate::start().address, "GET", "/metrics", "");
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("rules.yml"), RULES).expect("a file");
    let members = STATIC.replace(r#""localhost:2379""#, "a:2379, b:2379, c:2379");
    let expected = [
        (r#"count(ALERTS{alertstate="firing"})"#.to_owned(), 3),
        (r#"count(ALERTS{alertname="QuoinNoLeader"})"#.to_owned(), 1),
        (r#"count(ALERTS{alertname="QuoinDown"})"#.to_owned(), 2),
        (format!("count(etcd_server_has_leader{ETCD} == 0)"), 1),
        // etcd's alerts take the targets that differ only in `instance` for one cluster.
        (format!("max(count without (instance) (up{ETCD}))"), 3),
    ];
    let checks = expected.map(|(expr, value)| {
        json!({"expr": expr, "eval_time": "5m", "exp_samples": [{"labels": "{}", "value": value}]})
    });
    for config in [members, with_pods(PODS)] {
        let series = without_majority(&page, &targets(&promtool, dir.path(), &config));
        let test = json!({"interval": "1m", "input_series": series, "promql_expr_test": checks});
        let tests = json!({"rule_files": ["rules.yml"], "tests": [test]});
        fs::write(dir.path().join("tests.yml"), tests.to_string()).expect("a file");
        promtool_in(&promtool, dir.path(), &["test", "rules", "tests.yml"]);
    }
}

#[test]
fn a_fault_between_members_raises_one_alert_however_many_report_it() {
    let Some(promtool) = program("promtool") else {
        return;
    };
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("rules.yml"), RULES).expect("a file");
    let faults = [
        r#"quoin_member_link_failed{member="b",peer="c""#,
        r#"quoin_member_url_mismatch{member="b",advertised="new",listed="old""#,
    ];
    let series = ["a", "b"].map(|at| {
        faults.map(|fault| json!({"series": format!(r#"{fault},instance="{at}",pod="{at}"}}"#), "values": "1x9"}))
    });
    let checks = ["QuoinLinkFailed", "QuoinPeerUrlMismatch"].map(|alert| {
        let expr =
            format!(r#"count(ALERTS{{alertname="{alert}",alertstate="firing",member="b"}})"#);
        json!({"expr": expr, "eval_time": "6m", "exp_samples": [{"labels": "{}", "value": 1}]})
    });
    let test =
        json!({"interval": "1m", "input_series": series.concat(), "promql_expr_test": checks});
    let tests = json!({"rule_files": ["rules.yml"], "tests": [test]});
    fs::write(dir.path().join("tests.yml"), tests.to_string()).expect("a file");
    promtool_in(&promtool, dir.path(), &["test", "rules", "tests.yml"]);
}
