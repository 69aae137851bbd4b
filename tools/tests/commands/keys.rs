//! Commands for many keys: long ranges, imports, and the busiest prefixes.

mod refusals;

use super::server::{QUOINCTL, Server};
use std::process::{Command, Stdio};

/// `top` reports the calls that arrive while it runs.
#[test]
fn the_busiest_prefixes_are_reported() {
    let server = Server::start();
    let mut top = Command::new(QUOINCTL)
        .args(["top", "own/", "--interval", "1", "--reports", "1"])
        .env("ETCDCTL_ENDPOINTS", &server.address)
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program starts");
    while top.try_wait().expect("it is a child").is_none() {
        server.quoinctl("put own/a/1 value");
        server.quoinctl("get own/b/1");
        server.quoinctl("get other/1");
    }
    let report = top.wait_with_output().expect("it has ended");
    let report = String::from_utf8_lossy(&report.stdout);
    let row = |prefix: &str| -> Vec<&str> {
        let mut lines = report.lines();
        let row = lines.find(|line| line.ends_with(prefix));
        row.unwrap_or_else(|| panic!("{prefix} is missing: {report}"))
            .split_whitespace()
            .collect()
    };
    // Calls and latency of reads, then of writes.
    let (written, read) = (row(" own/a/"), row(" own/b/"));
    assert_eq!((written[0], written[1]), ("0.0", "-"), "{report}");
    assert!(written[2].parse::<f64>().is_ok_and(|rate| rate > 0.0));
    assert!(written[3].parse::<f64>().is_ok(), "{report}");
    assert!(read[0].parse::<f64>().is_ok_and(|rate| rate > 0.0));
    assert_eq!((read[2], read[3]), ("0.0", "-"), "{report}");
    assert!(!report.contains("other"), "{report}");
}

/// A range longer than a page is printed whole, in its order.
#[test]
fn get_prints_more_pairs_than_a_page_has() {
    let server = Server::start();
    let key = |number: usize| format!("page/{number:04}");
    let pair = |number: usize| {
        let value = "v".repeat(number % 3000);
        format!("{{\"key\":\"{}\",\"value\":\"{value}\"}}\n", key(number))
    };
    let pairs: String = (0..2500).map(pair).collect();
    let export = pairs + "{\"keys\":2500}\n";
    let imported = server.run(QUOINCTL, "import", &export);
    assert!(imported.status.success(), "{imported:?}");
    for flags in ["--keys-only", "--keys-only --order=ascend"] {
        let line = format!("get --prefix page/ {flags}");
        let output = server.quoinctl(&line);
        let text = String::from_utf8_lossy(&output.stdout);
        let keys: Vec<&str> = text.lines().filter(|line| !line.is_empty()).collect();
        assert_eq!(keys, (0..2500).map(key).collect::<Vec<_>>());
    }
}

/// In `quoinctl export | quoinctl import`, the shell ignores errors of the export, so the import
/// has to notice them.
#[test]
fn an_import_fails_if_its_export_has_failed() {
    let server = Server::start();
    let pair = "{\"key\":\"a\",\"value\":\"b\"}\n";
    let end = |keys| format!("{{\"keys\":{keys}}}\n");
    for (export, expected) in [
        (String::new(), "its last line is missing"),
        (pair.to_owned(), "append the line {\"keys\":1}"),
        ([pair, &end(1), pair].concat(), "its last line is missing"),
        (
            [pair, &end(2)].concat(),
            "line 2: the export has 2 keys, not 1",
        ),
        ([pair, &end(1), pair, pair, &end(2)].concat(), ""),
        (end(0), ""),
    ] {
        let imported = server.run(QUOINCTL, "import", &export);
        let errors = String::from_utf8_lossy(&imported.stderr);
        assert_eq!(imported.status.success(), expected.is_empty(), "{export}");
        assert!(errors.contains(expected), "{export}: {errors}");
    }
}
