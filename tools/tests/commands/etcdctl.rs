//! quoinctl prints what etcdctl prints: both run the commands of etcd's documentation on one
//! server.

use super::server::{QUOINCTL, Server};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the path of etcdctl if `tools/test` has built it; otherwise reports a skip.
fn etcdctl() -> Option<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../build/bin/etcdctl");
    if !path.exists() {
        crate::skip::skip("build/bin/etcdctl is missing");
        return None;
    }
    Some(path)
}

/// Replaces what differs between two equal commands: revisions, versions and times.
fn masked(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let mut masked = String::new();
    let mut rest = &text[..];
    while let Some(at) = ["evision", "ersion", "took"]
        .iter()
        .filter_map(|name| Some(rest.find(name)? + name.len()))
        .min()
    {
        let (before, after) = rest.split_at(at);
        let after = after.trim_start_matches(['"', ' ', ':', '=']);
        masked.push_str(before);
        masked.push('=');
        let is_value = |c: char| c.is_alphanumeric() || c == '.';
        rest = after.trim_start_matches(is_value);
    }
    masked + rest
}

/// Replaces all numbers, and removes the characters that align or frame columns.
fn without_numbers(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let kept = text.chars().filter(|c| !" .─".contains(*c));
    let mut text: Vec<char> = kept
        .map(|c| if c.is_ascii_digit() { '0' } else { c })
        .collect();
    text.dedup_by(|a, b| *a == '0' && *b == '0');
    text.into_iter().collect()
}

/// Commands that only read: both programs print exactly the same.
const READS: &[&str] = &[
    "get foo",
    "get foo --hex",
    "get foo --print-value-only",
    "get foo foo3",
    "get --prefix foo",
    "get --prefix --limit=2 foo",
    "get --prefix foo --keys-only",
    "get --prefix foo --order=DESCEND --sort-by=MODIFY",
    "get --prefix foo --order ascend --sort-by value --print-value-only",
    "get --from-key foo2",
    "get '' --prefix --keys-only",
    "get '' --from-key --limit 1",
    "get --prefix foo --rev=3",
    "get --prefix foo --consistency=s",
    "get missing",
    "get foo -w json",
    "get --prefix foo --limit 1 -w json",
    "get missing --write-out=json",
    "get foo -w fields",
    "get binary -w fields",
    "get foo -w fields --hex",
    "get --prefix foo --count-only --write-out=fields",
    "get --prefix foo -w protobuf",
    "get --prefix=true foo --keys-only=false",
    "get --prefix foo --min-mod-rev 3 --max-create-rev 4",
    "member list",
    "member list -w table",
    "member list -w json",
    "member list -w json --hex",
    "member list -w fields",
    "member list -w protobuf",
    "endpoint hashkv",
    "endpoint hashkv -w table",
    "endpoint hashkv -w json",
    "endpoint hashkv -w fields --rev 3",
    "alarm list",
    "alarm list -w json",
    "auth status",
    "auth status -w json",
    "auth status -w protobuf",
    "lease list -w json",
    "lease list",
    "lease timetolive 123",
    "lease timetolive 123 -w json",
];

/// Commands whose output contains numbers that may change at any time: both programs print the same
/// text around the numbers.
const STATES: &[&str] = &[
    "endpoint status --cluster",
    "endpoint status -w table",
    "endpoint status -w json",
    "endpoint status -w fields",
];

/// Commands that write, or whose output contains times: both programs print the same after masking.
const WRITES: &[(&str, &str)] = &[
    ("put key value", ""),
    ("put key value --prev-kv", ""),
    ("put key --ignore-value", ""),
    ("put key value -w json --prev-kv", ""),
    ("put key value -w fields --prev-kv", ""),
    ("put piped", "from a pipe"),
    ("put -- -key -value", ""),
    ("put 'two words' 'and\na line'", ""),
    ("del missing", ""),
    ("del foo5 foo6 --range -w json", ""),
    (
        "txn",
        "mod(\"new\") > \"0\"\n\nput new \"overwrote\"\n\nput new2 \"created key\"\nget key\n\n",
    ),
    (
        "txn -i -w json",
        "value(\"key\") = \"value\"\nver(\"key\") != \"0\"\n\nput key value\ndel --prefix no\nget key\n\n\n",
    ),
    (
        "txn -w fields",
        "c(\"key\") < \"1\"\n\nget key\n\nput key value --prev-kv\n\n",
    ),
    ("endpoint health", ""),
    ("endpoint health -w json", ""),
    ("defrag", ""),
    ("snapshot save backup.db", ""),
];

/// Commands that fail, with the same exit code.
const REFUSED: &[&str] = &[
    "get",
    "get foo --rev 1000000",
    "get a --prefix --from-key",
    "get a b --prefix",
    "get foo --order sideways",
    "get foo -w nonsense",
    "get foo -w table",
    "put",
    "put a b --lease xyz",
    "put a b --lease 123",
    "put a b --ignore-value",
    "compaction",
    "compaction 1000000",
    "lease grant",
    "lease revoke 123",
    "lease keep-alive 123 --once",
    "move-leader 5",
    "member remove xyz",
    "member promote 5",
    "elect one",
    "auth enable",
    "user add root:secret",
    "role grant-permission one read --prefix a",
    "txn",
];

#[test]
fn the_commands_of_etcds_documentation_print_the_same() {
    let Some(etcdctl) = etcdctl() else { return };
    let server = Server::start();
    let quoinctl = Path::new(QUOINCTL);
    for pair in [
        "foo bar",
        "foo1 bar1",
        "foo2 bar2",
        "foo bar_new",
        "binary 'a\n\"\u{fc}\u{7f}'",
    ] {
        let put = server.quoinctl(&format!("put {pair}"));
        assert!(put.status.success(), "{put:?}");
    }
    let mut wrong = Vec::new();
    let mut compare = |line: &str, input, text: fn(&[u8]) -> String| {
        let [expected, found] =
            [&etcdctl, quoinctl].map(|program| server.run(program, line, input));
        if expected.status.code() != found.status.code() {
            wrong.push(format!("{line}: exit codes\n{expected:?}\n{found:?}"));
        }
        let [expected, found] = [expected, found].map(|output| text(&output.stdout));
        if expected != found {
            wrong.push(format!(
                "{line}: etcdctl prints\n{expected}\nquoinctl prints\n{found}"
            ));
        }
    };
    for line in READS {
        compare(line, "", |output| {
            format!("{:?}", String::from_utf8_lossy(output))
        });
    }
    for line in STATES {
        compare(line, "", without_numbers);
    }
    for (line, input) in WRITES {
        compare(line, input, masked);
    }
    for line in REFUSED {
        compare(line, "", |_| String::new());
    }
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}",
        wrong.len(),
        wrong.join("\n\n")
    );
}

/// Where etcdctl only refuses, quoinctl also says what to do next.
#[test]
fn refusals_name_the_next_step() {
    let server = Server::start();
    for line in ["put a 1", "put a 2", "compaction 3"] {
        server.quoinctl(line);
    }
    let mirror = format!("make-mirror --rev 2 {}", server.address);
    for (line, expected) in [
        (&*mirror, "into an empty store"),
        ("member remove 5", "'quoinctl member list'"),
        (
            "member update 5 --peer-urls http://127.0.0.1:1",
            "'quoinctl member list'",
        ),
        ("member promote 5", "'quoinctl member list'"),
        ("member replace 5", "'quoinctl member list'"),
        ("move-leader 5", "'quoinctl member list'"),
        ("auth enable", "--listen-client-urls"),
        ("user add root", "--listen-client-urls"),
        ("get a --endpoints localhost", "localhost:2379"),
        ("member list --endpoints http://[::1]/", "localhost:2379"),
        ("put missing --ignore-value", "an existing key"),
        ("get foo -w table", "simple, fields and json are"),
    ] {
        let refused = server.quoinctl(line);
        let errors = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success(), "{line}");
        assert!(errors.contains(expected), "{line}: {errors}");
    }
    for (format, expected) in [
        ("fields", "\"Enabled\" : false\n\"AuthRevision\" : 1\n"),
        ("table", "│   false │             1 │"),
    ] {
        let status = server.quoinctl(&format!("auth status -w {format}"));
        let status = String::from_utf8_lossy(&status.stdout);
        assert!(status.contains(expected), "{status}");
    }
}

/// The conformance tests run this script with etcdctl.
#[test]
fn a_script_for_etcdctl_runs_with_quoinctl() {
    let server = Server::start();
    let script =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/conformance/clients/etcdctl.sh");
    let output = Command::new("bash")
        .arg(script)
        .args([QUOINCTL, &server.address])
        .output()
        .expect("bash starts");
    assert!(output.status.success(), "{output:#?}");
}
