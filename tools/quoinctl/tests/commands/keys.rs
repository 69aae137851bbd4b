//! Commands for many keys: long ranges, imports, and the busiest prefixes.

mod long_ranges;
mod refusals;

use super::workplace::Workplace;
use quoin_testkit::wait_for;

/// `top` reports the calls that arrive while it runs.
#[test]
fn the_busiest_prefixes_are_reported() {
    let mut place = Workplace::with_server("");
    let client = place.client();
    let top = place.start("quoinctl top own/ --interval 1 --reports 120 >&2");
    // The first report that has both prefixes is examined.
    let report = wait_for("a report", || {
        client.put("own/a/1", "value").expect("a write");
        for key in ["own/b/1", "other/1"] {
            client.get(key).expect("a read");
        }
        let log = place.processes[top].log();
        let has_both = |report: &&str| report.contains(" own/a/") && report.contains(" own/b/");
        log.split("reads/s").find(has_both).map(str::to_owned)
    });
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
    let place = Workplace::with_server("");
    let key = |number: usize| format!("page/{number:04}");
    let pair = |number: usize| {
        let value = "v".repeat(number % 3000);
        format!("{{\"key\":\"{}\",\"value\":\"{value}\"}}\n", key(number))
    };
    let pairs: String = (0..2500).map(pair).collect();
    let export = pairs + "{\"keys\":2500}\n";
    let imported = place.feed("quoinctl import", &export);
    assert!(imported.status.success(), "{imported:?}");
    for flags in ["--keys-only", "--keys-only --order=ascend"] {
        let text = place.ctl(&format!("get --prefix page/ {flags}"));
        let keys: Vec<&str> = text.lines().filter(|line| !line.is_empty()).collect();
        assert_eq!(keys, (0..2500).map(key).collect::<Vec<_>>());
    }
}

/// In `quoinctl export | quoinctl import`, the shell ignores errors of the export, so the import
/// has to notice them.
#[test]
fn an_import_fails_if_its_export_has_failed() {
    let place = Workplace::with_server("");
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
        let imported = place.feed("quoinctl import", &export);
        let errors = String::from_utf8_lossy(&imported.stderr);
        assert_eq!(imported.status.success(), expected.is_empty(), "{export}");
        assert!(errors.contains(expected), "{export}: {errors}");
    }
}

/// The server refuses full transactions, so each is sent again in parts.
#[test]
fn the_last_line_for_a_key_wins_although_transactions_are_split() {
    let place = Workplace::with_server("--max-txn-ops 100");
    let export = |keys: std::ops::Range<usize>, value: &str| {
        let end = format!("{{\"keys\":{}}}\n", keys.len());
        let line = |key| format!("{{\"key\":\"{key:04}\",\"value\":\"{value}\"}}\n");
        keys.map(line).chain([end]).collect::<String>()
    };
    // Two of these values fill a transaction, which the server accepts at once.
    let long = "n".repeat(500_000);
    let input = export(0..1_280, "old") + &export(1_274..1_280, &long);
    let imported = place.feed("quoinctl import", &input);
    assert!(imported.status.success(), "{imported:?}");
    let expected = "old\n".repeat(1_274) + &format!("{long}\n").repeat(6);
    let is_equal = place.run("quoinctl get --prefix '' --print-value-only") == expected;
    assert!(is_equal);
}

/// With the shorter input, the first transaction is under way when the invalid line is read.
#[test]
fn an_import_stops_at_its_first_error() {
    // All transactions but the first are short enough.
    let place = Workplace::with_server("--max-request-bytes 20000");
    let line = |key: usize| {
        let value = "v".repeat(if key == 100 { 30_000 } else { 1 });
        format!("{{\"key\":\"{key:03}\",\"value\":\"{value}\"}}\n")
    };
    for valid_lines in [200, 900] {
        let input = (1..=valid_lines).map(line).collect::<String>() + "{}\n";
        let imported = place.feed("quoinctl import", &input);
        let errors = String::from_utf8_lossy(&imported.stderr);
        assert!(!imported.status.success());
        let expected = "line 100; the pairs before it are imported";
        assert!(errors.contains(expected), "{errors}");
        assert_eq!(place.ctl("get '' --prefix --count-only").trim(), "99");
    }
}
