//! `endpoint status --disk`, and the metrics that it reads, agree with `du` and `df`.

use super::workplace::Workplace;
use quoin_testkit::{retry, wait_until};
use serde_json::Value;

fn status(place: &Workplace) -> Value {
    let text = place.run("quoinctl endpoint status --disk -w json");
    serde_json::from_str::<Value>(&text).expect("JSON")[0]["Status"].take()
}

/// Returns the number at the start of a command's last line.
fn last_number(place: &Workplace, command: &str) -> u64 {
    let text = place.run(&format!("{command} | tail -1 | cut -f1"));
    text.trim().parse().expect("a number")
}

#[test]
fn the_files_count_as_they_lie_on_the_disk() {
    let place = Workplace::with_server("--data-dir data --wal-dir log");
    let client = place.client();
    for number in 0..20 {
        retry(|| client.put(format!("key-{number}"), vec![0; 1 << 20]));
    }
    place.run("quoinctl defrag");
    wait_until("the status agrees with du", || {
        let status = status(&place);
        let all = "du -cB1 $(find data/member log -type f)";
        status["treeFile"] == last_number(&place, "du -B1 data/member/tree")
            && status["diskUsage"] == last_number(&place, all)
    });
    let status = status(&place);
    let bytes = |name: &str| status[name].as_u64().expect("a number");
    assert!(bytes("treeFile") < bytes("dbSize") / 4, "{status}");
    let volume_bytes = last_number(&place, "df -B1 --output=size .");
    for name in ["diskFree", "logDiskFree"] {
        assert!((1..volume_bytes).contains(&bytes(name)), "{status}");
    }
    let metrics = place.run("curl -s http://$a/metrics");
    for volume in ["data", "log"] {
        let series = format!("quoin_volume_size_bytes{{volume=\"{volume}\"}} ");
        assert!(metrics.contains(&series), "{series}");
    }
    // Without the flag, each format is that of etcdctl.
    for (format, expected) in [
        ("simple", "B\n"),
        ("json", "\"diskFree\":"),
        ("fields", "\"DiskFree\" : "),
        ("table", " DISK FREE "),
    ] {
        let command = format!("quoinctl endpoint status -w {format}");
        assert!(place.run(&format!("{command} --disk")).contains(expected));
        assert!(!place.run(&command).contains(expected));
    }
}
