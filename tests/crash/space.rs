//! The steps with which etcd's operators free space: `compact`, `defrag` and `alarm disarm`.

use quoin::api::Error;
use quoin::client::{BlockingClient, ClientError};
use quoin_testkit::Cluster;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const QUOTA: u64 = 24 << 20;
const VALUE: &[u8] = &[7; 20_000];

fn is_out_of_space(error: &ClientError) -> bool {
    error.to_string().contains(Error::NoSpace.message())
}

/// Overwrites a few keys until the store refuses that.
fn fill(client: &BlockingClient) {
    let refusal = (0..).find_map(|n: u64| client.put(format!("k{}", n % 7), VALUE).err());
    let refusal = refusal.expect("the quota is finite");
    assert!(is_out_of_space(&refusal), "{refusal}");
}

fn number(value: &Value) -> u64 {
    let text = value.as_str().unwrap_or_else(|| panic!("{value}"));
    text.parse().expect("a number")
}

fn status(cluster: &Cluster, at: usize) -> Value {
    cluster.post(at, "maintenance/status", &json!({}))
}

fn compact(cluster: &Cluster) {
    let revision = number(&status(cluster, cluster.leader())["header"]["revision"]);
    let request = json!({ "revision": revision });
    let response = cluster.post(cluster.leader(), "kv/compaction", &request);
    assert!(response["header"].is_object(), "{response}");
}

fn alarms(cluster: &Cluster) -> Vec<Value> {
    let listed = cluster.post(0, "maintenance/alarm", &json!({"action": "GET"}));
    assert!(listed["header"].is_object(), "{listed}");
    listed["alarms"].as_array().cloned().unwrap_or_default()
}

fn disarm(cluster: &Cluster) {
    let raised = alarms(cluster);
    assert!(!raised.is_empty());
    for mut alarm in raised {
        alarm["action"] = "DEACTIVATE".into();
        cluster.post(0, "maintenance/alarm", &alarm);
    }
}

/// Runs the steps while a client of each member tries to write again and again.
fn beside_writers(cluster: &Cluster, steps: impl FnOnce()) {
    struct StopWriters<'a>(&'a AtomicBool);

    impl Drop for StopWriters<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let has_ended = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopWriters(has_ended);
        for client in cluster.running().map(|at| cluster.client(at)) {
            scope.spawn(move || {
                while !has_ended.load(Ordering::Relaxed) {
                    // Any error, such as that of a change of the leader, only makes the client try again.
                    let _ = client.put("retried", "value");
                    // The rate of the writes is an input: they must not fill the store again.
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
        }
        steps();
    });
}

#[test]
fn defrag_returns_when_the_space_is_free_and_the_alarm_stays_away() {
    let quota = format!("--quota-backend-bytes={QUOTA}");
    let cluster = Cluster::start_with(3, &[&quota]);
    fill(&cluster.client(0));
    beside_writers(&cluster, || {
        compact(&cluster);
        for at in cluster.running() {
            let response = cluster.post(at, "maintenance/defragment", &json!({}));
            assert_eq!(response, json!({}));
            let status = status(&cluster, at);
            assert!(number(&status["dbSizeInUse"]) < QUOTA / 50, "{status}");
            assert!(number(&status["dbSize"]) < QUOTA / 8, "{status}");
        }
        disarm(&cluster);
        for at in cluster.running() {
            cluster.put(at, "key", "value");
        }
        assert_eq!(alarms(&cluster), [Value::Null; 0]);
    });
}

/// Scripts, and the hints of older releases of quoinctl, leave `defrag` out.
#[test]
fn a_client_that_retries_does_not_raise_the_alarm_again_before_the_purge_has_ended() {
    let quota = format!("--quota-backend-bytes={QUOTA}");
    let cluster = Cluster::start_with(1, &[&quota]);
    let client = cluster.client(0);
    fill(&client);
    // A backup that nobody reads keeps the purge waiting.
    let mut backup = quoin_testkit::server::open_tcp(cluster.addresses[0].clients);
    let request =
        "POST /v3/maintenance/snapshot HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{}";
    std::io::Write::write_all(&mut backup, request.as_bytes()).unwrap();
    std::io::Read::read_exact(&mut backup, &mut [0; 1000]).unwrap();
    compact(&cluster);
    disarm(&cluster);

    let refusal = client.put("key", VALUE).unwrap_err();
    assert!(is_out_of_space(&refusal), "{refusal}");
    assert_eq!(alarms(&cluster), [Value::Null; 0]);
    drop(backup);
    quoin_testkit::retry(|| client.put("key", VALUE));
    assert_eq!(alarms(&cluster), [Value::Null; 0]);
}
