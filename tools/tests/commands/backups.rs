//! Commands that save and restore backups.

use super::server::{QUOINCTL, Server};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};
use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener};
use std::process::Command;

/// The test itself acts as the member, so that the second backup begins while the first is being
/// written. It serves only the JSON gateway, and closes the connection on which a call tries gRPC.
#[test]
fn backups_to_one_path_do_not_damage_each_other() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("backup.db");
    let member = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = member.local_addr().expect("it is bound").to_string();
    let refuse = || drop(member.accept().expect("the command connects"));
    // Returns when the command has sent its request.
    let save = || {
        let child = Command::new(QUOINCTL)
            .args(["snapshot", "save"])
            .arg(&path)
            .env("ETCDCTL_ENDPOINTS", &address)
            .spawn()
            .expect("the program starts");
        refuse();
        let (stream, _) = member.accept().expect("the command connects");
        let mut head = BufReader::new(&stream).lines().map_while(Result::ok);
        assert!(head.any(|line| line.is_empty()), "a request");
        drop(head);
        (child, stream)
    };
    let message = |bytes: &[u8]| {
        let blob = STANDARD.encode(bytes);
        format!("{{\"result\":{{\"blob\":\"{blob}\"}}}}\n")
    };
    let data = [7u8; 1000];
    let sum = Sha256::digest(data);
    let (mut first, mut stream) = save();
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n";
    let begin = format!("{head}{}", message(&data));
    stream.write_all(begin.as_bytes()).expect("it reads");
    // The command now asks for the member's status, but continues without an answer.
    refuse();
    refuse();
    let is_written = || {
        let mut files = std::fs::read_dir(dir.path()).expect("a directory");
        files.any(|file| file.and_then(|file| file.metadata()).expect("a file").len() > 0)
    };
    while !is_written() {
        assert!(first.try_wait().expect("it is a child").is_none());
    }
    let (mut second, _open) = save();
    let end = message(&sum);
    stream.write_all(end.as_bytes()).expect("it reads");
    stream.shutdown(Shutdown::Write).expect("it is open");
    assert!(first.wait().expect("it ends").success());
    second.kill().expect("it waits for the member");
    second.wait().expect("it ends");
    let saved = std::fs::read(&path).expect("it is there");
    assert!(saved == [&data[..], &sum[..]].concat(), "it is damaged");
}

/// Without both flags, watches that continue on the restored server may miss changes.
#[test]
fn a_restore_names_the_flags_with_which_watches_miss_nothing() {
    let server = Server::start();
    let run = |line: &str| {
        let output = server.quoinctl(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    run("snapshot save backup.db");
    for (dir, flags, is_warned) in [
        ("a", "", true),
        ("b", "--bump-revision 1000", true),
        ("c", "--mark-compacted", true),
        ("d", "--bump-revision 1000 --mark-compacted", false),
    ] {
        let line = format!("snapshot restore backup.db --data-dir {dir} {flags}");
        let notes = run(&line);
        assert_eq!(
            notes.contains("may miss changes"),
            is_warned,
            "{line}: {notes}"
        );
    }
}
