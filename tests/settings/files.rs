//! Configuration files in the forms that etcd's YAML library reads.

use crate::dns::PrivateNetwork;
use crate::process::command;
use crate::programs::{program, quoin};
use crate::reading::{Input, assert_none, difference};
use crate::server::refused;
use quoin_testkit::Server;

fn compare<T: AsRef<[u8]>>(files: &[T], are_valid: bool) {
    let (Some(etcd), Some(_network)) = (program("etcd"), PrivateNetwork::enter()) else {
        return;
    };
    assert_none(files.iter().map(|file| {
        let input = Input {
            file: Some(file.as_ref()),
            ..Input::default()
        };
        difference(&etcd, &input, are_valid)
    }));
}

#[test]
fn anchors_merges_and_repeated_keys() {
    let files = [
        "base: &base\n  data-dir: wanted\n<<: *base\nname: a\n",
        "a: &a {name: a, data-dir: a}\n<<: *a\nname: b",
        "a: &a {name: a, data-dir: a}\nname: b\n<<: *a",
        "a: &a {name: a}\nb: &b {name: b, data-dir: b}\n<<: [*a, *b, {wal-dir: c}]",
        "a: &a {name: a}\nb: &b {name: b}\n<<: *a\n<<: *b",
        "a: &a {name: a}\nb: &b {<<: *a, data-dir: b}\n<<: *b",
        "a: &a {wal-dir: a}\n<<: *a\nwal-dir:",
        "x: &a {name: a}\ny: &a {name: b}\n<<: *a",
        "templates:\n- &a {name: a}\n<<: *a",
        "<<:\n  name: a\n",
        "<<: []",
        "!!merge <<: {name: a}",
        "'<<': {name: a}",
        "name: &n a\ndata-dir: *n",
        "k: &k name\n*k : a",
        "name: a\nname: b",
        "name: 5\nname: b",
        "name: a\nName: b\nDATA-DIR: c",
        "NAME: a\nName: b",
        "Name: a\nname: ~",
        "3: 3\ntrue: 1\n1.5: x\nname: a",
        "? name\n: a",
    ];
    compare(&files, true);
}

#[test]
fn nulls_booleans_and_strings() {
    let mut files = Vec::new();
    for value in [
        "",
        "~",
        "null",
        "Null",
        "NULL",
        "nULL",
        "'NULL'",
        "\"~\"",
        "!!null ''",
        "!!null NULL",
        "!!str NULL",
        "!!str",
        "!!str 5",
        "! 5",
        "!local a",
        "!<tag:yaml.org,2002:str> 5",
        "!!binary YWJj",
        "2020-01-01",
        "12:30:45",
        "1e999",
        "inf",
        "1.2.3",
        "_1",
        "a#b",
        "a #b",
        "'a'#b",
        "'it''s'",
        "\"\\x61\\u00e9\\t\"",
        "|\n  a\n",
        "|-\n  a\n  b",
        ">-\n  a\n  b\n",
        "|+\n  a\n\n",
        "|\n  a",
        ">\n  a\n  b",
        "|\n",
        "|\n  a\n# a",
        "|\n  a\nname:\n  a",
        "a\n  b",
        "\"a\nb\"",
        "'a''\n\nb'",
        "\"a\\\n  b\"",
        "\"a\n\tb\"",
    ] {
        files.push(format!("initial-cluster-token: {value}"));
    }
    for value in [
        "y",
        "Yes",
        "ON",
        "True",
        "N",
        "NO",
        "off",
        "FALSE",
        "!!bool 'true'",
        "NULL",
    ] {
        files.push(format!("force-new-cluster: {value}"));
    }
    files.push("data-dir: wanted\nwal-dir: NULL\nsocket-options: Null".to_owned());
    compare(&files, true);
}

#[test]
fn numbers() {
    let numbers = [
        "010",
        "0o17",
        "0O17",
        "0x1F",
        "0X1f",
        "0b101",
        "+7",
        "+0x10",
        "1_000",
        "1__0_",
        "09",
        "1e3",
        "1E+3",
        "1.5e3",
        "10.",
        ".5e1",
        "1_0.0",
        "!!int '12'",
        "!!int 010",
        "!!float 12",
        "18446744073709551615",
    ];
    compare(
        &numbers.map(|number| format!("snapshot-count: {number}")),
        true,
    );
}

#[test]
fn layouts_and_encodings() {
    let texts = [
        "",
        "# nothing\n",
        "---\n",
        "{}",
        "\u{feff}data-dir: wanted\nname: a\n",
        "\u{feff}# comment\r\nname: a\r\ndata-dir: >-\r\n  b\r\n  c\r\n",
        "\u{feff}{\"name\": \"a\"}",
        "name: a\rdata-dir: b\r",
        "name:\ta\ndata-dir:\t\tb\t# comment\nwal-dir\t: c\t\n",
        "  name: a\n  data-dir: b",
        "%YAML 1.1\n---\nname: a\n...\n",
        "--- !!map\nname: a\n---\n# nothing\n",
        "{\n\t\"name\":\"a\",\n\t\"max-learners\":\t2,\n\t\"log-outputs\":[\n\t\t\"stderr\"\n\t]\n}",
        "{name: a, listen-peer-urls: http://127.0.0.1:1,}",
        "log-outputs: [\n  stderr,\n]\nname: a",
        "log-outputs: [\nstderr\n]\nname: a",
        "log-outputs: [\n\t'stderr'\n]\nname: a",
        "x: [\n\ta,\n\tb\n]\nname: a",
        "x:\n  y: [\n  a,\n  b\n]\nname: a",
        "<<: {\nname: a,\n'data-dir': b\n}",
        "log-outputs:\n- stderr\nname: a",
        "listen-peer-urls: >\n  http://127.0.0.1:2,\n  http://127.0.0.1:1\n",
        "name: a\ninitial-cluster: default=http://localhost:2380",
    ];
    let mut files = Vec::from(texts.map(|text| text.as_bytes().to_vec()));
    for encode in [u16::to_le_bytes, u16::to_be_bytes] {
        let units = "\u{feff}name: é😀\r\ndata-dir: b\r\n".encode_utf16();
        files.push(units.flat_map(encode).collect());
    }
    compare(&files, true);
}

#[test]
fn invalid_files() {
    let files: &[&[u8]] = &[
        b"name: 5",
        b"name: .inf",
        b"name: true",
        b"name: !!int a",
        b"name: !!binary '?'",
        b"snapshot-count: '5'",
        b"snapshot-count: 1.5",
        b"snapshot-count: -1",
        b"snapshot-count: 1e30",
        b"snapshot-count: .nan",
        b"snapshot-count: 1:30",
        b"snapshot-count: 1,000",
        b"force-new-cluster: 1",
        b"force-new-cluster: 'true'",
        b"<<: a",
        b"<<:",
        b"<<: [[]]",
        b"<<: *missing",
        b"&a {<<: *a}",
        b"name=a",
        b"name: 'a",
        b"name:\n'a'",
        b"socket-options:\n\treuse-port: true",
        b"name: a\n data-dir: b",
        b"name: a\n\0data-dir: b",
        b"# M\xfcller\nname: a",
        b"n\0a\0m\0e\0:\0 \0a\0",
    ];
    compare(files, false);
}

#[test]
fn the_data_lands_where_the_file_says() {
    let Some(_network) = PrivateNetwork::enter() else {
        return;
    };
    let dir = tempfile::tempdir().expect("a directory");
    let text = "\u{feff}base: &base\r\n  data-dir: wanted\r\n<<: *base\r\nwal-dir: NULL\r\n";
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(dir.path().join("file"), bytes).expect("it is writable");
    let server = Server::start_as(&mut command(&quoin(), dir.path(), "--config-file file"));
    assert!(!server.log().contains("unknown key"));
    let entries = std::fs::read_dir(dir.path()).expect("it is readable");
    let mut names = Vec::from_iter(entries.map(|entry| entry.expect("an entry").file_name()));
    names.sort();
    assert_eq!(names, ["file", "wanted"]);
}

#[test]
fn a_file_does_not_silently_override_a_protection_or_the_place_of_the_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = |keys: &str, flags: &str| {
        let text = format!("listen-client-urls: http://127.0.0.1:0\n{keys}");
        std::fs::write(dir.path().join("file"), text).expect("it is writable");
        let mut command = command(&quoin(), dir.path(), flags);
        command.env("ETCD_CONFIG_FILE", "file");
        command
    };
    let assert_refused = |command: &mut std::process::Command, why: &str| {
        let (code, log) = refused(command);
        assert!(code == Some(1) && log.contains(why), "{log}");
    };
    assert_refused(
        server("", "--client-cert-auth").env("ETCD_TRUSTED_CA_FILE", "ca"),
        "ETCD_TRUSTED_CA_FILE, --client-cert-auth",
    );

    // Directories without data may be ignored, unless the file leaves the place of a new store to chance.
    let own = "name: a\nwal-dir: log";
    assert_refused(&mut server(own, "--data-dir=new"), "has no data-dir");
    Server::start_as(&mut server(own, "--wal-dir=new")).stop();
    Server::start_as(&mut server(own, "--data-dir=new")).stop();
    assert_refused(
        server("", "").env("ETCD_DATA_DIR", "a.etcd"),
        "ETCD_DATA_DIR selects 'a.etcd', which holds a store",
    );
    assert_refused(&mut server("", "--name=a"), "--name selects 'a.etcd'");
    for keys in ["name: a", "name: a\nwal-dir: new"] {
        assert_refused(&mut server(keys, "--wal-dir=log"), "which holds a WAL");
    }
    assert!(!dir.path().join("default.etcd").exists() && !dir.path().join("new").exists());
    Server::start_as(&mut server(own, "--data-dir=./a.etcd --wal-dir=./log")).stop();
}
