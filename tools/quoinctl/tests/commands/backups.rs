//! Commands that save and restore backups.

use super::workplace::Workplace;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin_testkit::{wait_for, wait_until};
use sha2::{Digest as _, Sha256};
use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener};

/// The test itself acts as the member, so that the second backup begins while the first is being
/// written. It serves only the JSON gateway, and closes the connection on which a call tries gRPC.
#[test]
fn backups_to_one_path_do_not_damage_each_other() {
    let mut place = Workplace::new();
    let dir = place.dir.path().to_owned();
    let member = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = member.local_addr().expect("it is bound").to_string();
    member.set_nonblocking(true).expect("a socket");
    let accept = || wait_for("the command connects", || member.accept()).0;
    let refuse = || drop(accept());
    // Returns when the command has sent its request.
    let save = |place: &mut Workplace| {
        let child = place.start(&format!(
            "quoinctl --endpoints {address} snapshot save backup.db --compress=false --allow-stale"
        ));
        refuse();
        let stream = accept();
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
    let (first, mut stream) = save(&mut place);
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n";
    let begin = format!("{head}{}", message(&data));
    stream.write_all(begin.as_bytes()).expect("it reads");
    wait_until("a part is written", || {
        let mut files = std::fs::read_dir(&dir).expect("a directory");
        files.any(|file| file.and_then(|file| file.metadata()).expect("a file").len() > 0)
    });
    let (second, _open) = save(&mut place);
    let end = message(&sum);
    stream.write_all(end.as_bytes()).expect("it reads");
    stream.shutdown(Shutdown::Write).expect("it is open");
    assert_eq!(place.wait_for_end(first), Some(0));
    place.kill(second);
    let saved = std::fs::read(dir.join("backup.db")).expect("it is there");
    assert!(saved == [&data[..], &sum[..]].concat(), "it is damaged");
}
