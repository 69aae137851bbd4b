//! The steps with which etcd's operators free space: `compact`, `defrag` and `alarm disarm`.

use quoin::api::Error;
use quoin::client::{BlockingClient, ClientError};
use quoin_testkit::Cluster;
use quoin_testkit::server::{open_tcp, read_all};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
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

/// A backup that its client reads slowly, but fast enough to keep its connection.
struct SlowBackup {
    stop: mpsc::Sender<()>,
    reader: JoinHandle<Vec<u8>>,
}

impl SlowBackup {
    fn begin(cluster: &Cluster) -> SlowBackup {
        let mut stream = open_tcp(cluster.addresses[0].clients);
        let request = "POST /v3/maintenance/snapshot HTTP/1.1\r\nHost: localhost\r\n\
                       Connection: close\r\nContent-Length: 2\r\n\r\n{}";
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_exact(&mut [0; 1000]).unwrap();
        let (stop, stopped) = mpsc::channel();
        let reader = std::thread::spawn(move || {
            let pause = Duration::from_millis(100);
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                // The end of the stream is judged by `finish`.
                let _ = stream.read(&mut [0; 8192]);
            }
            read_all(&mut stream)
        });
        SlowBackup { stop, reader }
    }

    /// Reads the rest at full speed, and returns the end of the response.
    fn finish(self) -> String {
        self.stop.send(()).unwrap();
        let rest = self.reader.join().unwrap();
        String::from_utf8_lossy(&rest[rest.len().saturating_sub(500)..]).into_owned()
    }
}

fn start_alone() -> Cluster {
    Cluster::start_with(1, &[&format!("--quota-backend-bytes={QUOTA}")])
}

#[test]
fn the_steps_after_a_full_quota_end_a_slow_backup() {
    let cluster = start_alone();
    fill(&cluster.client(0));
    let backup = SlowBackup::begin(&cluster);
    compact(&cluster);
    let response = cluster.post(0, "maintenance/defragment", &json!({}));
    assert_eq!(response, json!({}));
    disarm(&cluster);
    cluster.client(0).put("key", VALUE).unwrap();
    let end = backup.finish();
    assert!(end.contains("the store was full"), "{end}");
}

#[test]
fn defrag_names_a_slow_backup_and_spares_it_if_the_store_has_space() {
    let cluster = Cluster::start_with(1, &[]);
    let client = cluster.client(0);
    for _ in 0..QUOTA / VALUE.len() as u64 {
        client.put("key", VALUE).unwrap();
    }
    let backup = SlowBackup::begin(&cluster);
    compact(&cluster);
    let response = cluster.post(0, "maintenance/defragment", &json!({}));
    let message = response["message"].as_str().unwrap_or_default();
    assert!(message.contains("a backup"), "{response}");
    let end = backup.finish();
    assert!(end.contains("blob") && !end.contains("error"), "{end}");
    let response = cluster.post(0, "maintenance/defragment", &json!({}));
    assert_eq!(response, json!({}));
}

/// Scripts may leave `defrag` out.
#[test]
fn a_client_that_retries_raises_no_alarm_and_waits_for_no_backup() {
    let cluster = start_alone();
    let client = cluster.client(0);
    fill(&client);
    let backup = SlowBackup::begin(&cluster);
    compact(&cluster);
    disarm(&cluster);

    let refusal = client.put("key", VALUE).unwrap_err();
    assert!(is_out_of_space(&refusal), "{refusal}");
    assert_eq!(alarms(&cluster), [Value::Null; 0]);
    quoin_testkit::retry(|| client.put("key", VALUE));
    assert_eq!(alarms(&cluster), [Value::Null; 0]);
    let end = backup.finish();
    assert!(end.contains("the store was full"), "{end}");
}
