//! `add`, `append` and `claim`, alone and in `txn`.

use super::store::Store;
use super::workplace::assert_says;
use serde_json::{Value, json};

/// Returns the command for a transaction without conditions, whose requests semicolons separate.
fn txn(requests: &str, flags: &str) -> String {
    let lines = requests.replace("; ", r"\n");
    format!(r"printf '\n{lines}\n\n\n' | quoinctl txn {flags}")
}

fn json_of(output: &[u8]) -> Value {
    serde_json::from_slice(output).expect("JSON")
}

#[test]
fn every_format_has_the_result() {
    let store = Store::start("");
    assert_eq!(
        store.ctl("add n; add n -3; add --floor -9 n -1"),
        "1\n-2\n-3\n"
    );
    assert_says(&store.ctl("add n 3 -w json"), &[r#""sum":0}"#]);
    assert_says(&store.ctl("add n 0 -w fields"), &["\"Sum\" : 0\n"]);
    assert!(
        store
            .attempt("quoinctl add n 0 -w protobuf")
            .stdout
            .ends_with(b"\x10\0")
    );

    let appended = store.run("printf 'a b' | quoinctl append q/ --suffix -x");
    assert_eq!(appended, "q/0000000000000008-x\n");
    assert_says(
        &store.ctl("append q/ c -w fields"),
        &["\"Key\" : \"q/0000000000000009\"\n"],
    );
    assert!(store.ctl("append q/ d --hex").starts_with(r"\x71\x2f\x30"));
    assert_says(&store.ctl("append q/ e -w json"), &[r#""key":"cS8w"#]);

    let claim = "claim q/ m/ --delete";
    assert_eq!(store.ctl(claim), "q/0000000000000008-x\na b\n");
    assert_says(
        &store.ctl(&format!("{claim} -w fields")),
        &["\"Value\" : \"c\"\n"],
    );
    let claimed = json_of(store.ctl(&format!("{claim} --limit 5 -w json")).as_bytes());
    assert_eq!(
        [&claimed["kvs"][0]["value"], &claimed["kvs"][1]["value"]],
        ["ZA==", "ZQ=="]
    );
    assert_eq!(store.all(), "n 0");
}

#[test]
fn a_transaction_prints_each_result_or_its_bound() {
    let store = Store::start("");
    store.ctl("put q/1 old");
    let requests = "add n -2; append q/ new; claim q/ m/ --delete --limit 9";
    assert_eq!(
        store.run(&txn(requests, "")),
        "SUCCESS\n\n-2\n\nq/0000000000000003\n\nq/1\nold\n"
    );
    let printed = store.run(&txn("claim none/ m/ --delete; add n 2", "-w json"));
    assert_eq!(
        json_of(printed.as_bytes())["responses"],
        json!([
            {"Response": {"response_claim": {"header": {"revision": 3}}}},
            {"Response": {"response_add": {"header": {"revision": 4}, "sum": 0}}},
        ])
    );
    let cancelled = store.attempt(&txn("put a 1; add n 5 --ceiling 4", "-w json"));
    assert_eq!(cancelled.status.code(), Some(6));
    let response = json_of(&cancelled.stdout);
    assert_eq!(
        response["out_of_bounds"],
        json!({"key": "bg==", "above_ceiling": true})
    );
    assert_eq!(response["header"]["revision"], 4);
}

#[test]
fn a_command_that_fails_names_the_cause_and_writes_nothing() {
    let store = Store::start("");
    store.ctl("put n 5; put text five; put q/1 item");
    let before = store.ctl("get '' --prefix -w json");
    let commands = [
        (
            "add n --ceiling 5",
            6,
            r#""n" is 5, and the sum would be above"#,
        ),
        ("add n -6 --floor 0", 6, "below the floor"),
        ("claim none/ m/ --delete", 6, "no unmarked item"),
        ("claim none/ m/ --ttl 1h", 6, "no unmarked item"),
        ("add text", 1, "not a decimal"),
        ("add n 9223372036854775807", 1, "overflow"),
        ("add n --floor 2 --ceiling 1", 1, "floor is above"),
        ("append q/ v --lease 7", 1, "lease not found"),
        ("claim q/ q/m/ --ttl 1h", 1, "overlap"),
        ("claim q/ m/ --delete --limit 0", 1, "limit above 0"),
        ("add n -w table", 4, "table not supported"),
        ("append q/ v -w table", 4, "table not supported"),
        ("claim q/ m/ --delete -w table", 4, "table not supported"),
        ("add n 1.5", 128, "1.5"),
        ("append q/", 128, "append command needs"),
        ("claim q/ m/", 128, "--delete"),
        ("claim q/ m/ --delete --ttl 1h", 128, "cannot be used with"),
    ];
    let commands = commands.map(|(line, code, text)| (format!("quoinctl {line}"), code, text));
    let transactions = [
        (
            txn("put a 1; add n --ceiling 5", ""),
            6,
            "above the ceiling",
        ),
        (txn("append q/ a; append q/ b", ""), 1, "duplicate key"),
        (txn("append q/", ""), 3, "the value is missing"),
        (txn("claim q/ m/ --ttl 1h", ""), 3, "grant a lease first"),
        (
            txn("claim q/ m/ --delete", "-w table"),
            4,
            "table not supported",
        ),
    ];
    for (script, code, text) in commands.into_iter().chain(transactions) {
        let output = store.attempt(&script);
        assert_eq!(output.status.code(), Some(code), "{script}: {output:?}");
        assert!(output.stdout.is_empty(), "{script}: {output:?}");
        assert_says(&String::from_utf8_lossy(&output.stderr), &[text]);
    }
    assert_eq!(store.ctl("get '' --prefix -w json"), before);
    assert_says(&store.ctl("lease list"), &["found 0 leases"]);
}

#[test]
fn a_marked_item_returns_when_its_lease_ends() {
    let store = Store::start("");
    store.ctl("put q/1 a; put q/2 b");
    let lease = store.client.lease_grant(3600).expect("a lease").body.id;
    let claim = format!("claim q/ m/ --lease {lease:x}");
    assert_eq!(store.ctl(&claim), "q/1\na\n");
    assert_eq!(store.ctl("claim q/ m/ --ttl 1h --limit 2"), "q/2\nb\n");
    store.ctl(&format!(
        "add n --lease {lease:x}; append log/ v --lease {lease:x}"
    ));
    store.client.lease_revoke(lease).expect("it exists");
    assert_eq!(store.ctl("claim q/ m/ --delete --limit 2"), "q/1\na\n");
    assert_eq!(store.all(), "m/2  q/2 b");
}

#[test]
fn undo_backups_and_archives_see_ordinary_puts_and_deletes() {
    let mut store = Store::start("");
    let archiver = store.archive();
    store.wait_for_archive();
    store.ctl("add n 5; append q/ a; append q/ b");
    let unclaimed = store.all();
    store.ctl("claim q/ m/ --ttl 1h; claim q/ m/ --delete; add n 2");
    let claimed = "m/0000000000000003  n 7 q/0000000000000003 a";
    assert_eq!(store.all(), claimed);
    store.wait_for_archive();
    store.stop(archiver);
    store.ctl("snapshot save backup.db; undo --revision 5..7 --yes");
    assert_eq!(store.all(), unclaimed);

    store.kill(0);
    for restore in ["snapshot restore backup.db", "archive restore archive"] {
        store.run(&format!("rm -rf new; quoinctl {restore} --data-dir new"));
        store.serve_dir("new");
        assert_eq!(store.all(), claimed, "{restore}");
        assert_eq!(store.ctl("add n"), "8\n");
        store.refusal("quoinctl claim q/ m/ --delete", &["no unmarked item"]);
        let server = store.processes.len() - 1;
        store.kill(server);
    }
}
