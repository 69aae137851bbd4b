//! Programs meet a server with authentication: those of the last release, without a login, and quoin-bench.

use crate::app_user::{self, PASSWORD};
use crate::programs::{Programs, Running};
use crate::{LAST_RELEASE, server};
use quoin::api::AuthError;
use quoin::client::{BlockingClient, ClientOptions, Security};
use quoin_testkit::{PATIENCE, wait_until};
use std::net::SocketAddr;

fn start(programs: &Programs, name: &str, line: &str, server: SocketAddr) -> Running {
    let mut command = programs.command(name);
    Running::start(
        command
            .args(line.split(' '))
            .arg(format!("--endpoints={server}")),
    )
}

#[test]
fn the_load_tool_logs_in_and_renews_its_token() {
    let server = server::start_with(&["--bcrypt-cost=4"]);
    let bench = |line: &str| {
        let line = format!("{line} --quiet --timeout=120s");
        start(&Programs::today(), "quoin-bench", &line, server.address)
    };
    let few = "--warmup 0 --connections 2 --total 5";
    for target in crate::loads::TARGETS {
        let (is_good, text) = bench(&format!("put {few} --target {target} --user a:b")).finish();
        assert!(is_good, "authentication is disabled: {text}");
    }
    app_user::enable(server.address);
    for target in crate::loads::TARGETS {
        let root = format!("--target {target} --user root --password {PASSWORD}");
        for line in [
            format!("get --keys 3 {few}"),
            format!("keepalive --leases 2 {few}"),
            "watch --connections 2 --watches 2 --total 3".to_owned(),
        ] {
            let (is_good, text) = bench(&format!("{line} {root}")).finish();
            assert!(is_good, "{line} on {target}: {text}");
        }
        for (user, error) in [
            ("app:wrong", AuthError::LoginFailed),
            ("app:secret", AuthError::PermissionDenied),
        ] {
            let (is_good, text) =
                bench(&format!("put {few} --target {target} --user {user}")).finish();
            assert!(
                !is_good && text.contains(error.message()),
                "{target}: {text}"
            );
        }
        // Setting the password ends the load's token, even if it is the same password.
        let observer = server.client().with_deadline(PATIENCE);
        let revision = || observer.ping().expect("a reply").revision;
        let before = revision();
        let mut load = bench(&format!(
            "put --warmup 0 --connections 3 --in-flight 2 --rate 100 --total 100 {root}"
        ));
        wait_until("the load begins", || {
            revision() != before || !load.process.is_running()
        });
        let password = serde_json::json!({"name": "root", "password": PASSWORD});
        app_user::change(server.address, "user/changepw", password);
        let (is_good, text) = load.finish();
        assert!(is_good, "{target}: {text}");
        assert_eq!(revision(), before + 100, "{target}: {text}");
    }
}

#[test]
#[ignore = "builds the last release from the repository's history, which takes minutes"]
fn the_library_of_the_last_release_reports_that_it_lacks_a_user() {
    let reason = AuthError::UserEmpty.message();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let log = dir.path().join("audit.log");
    let server =
        server::start_with(&["--bcrypt-cost=4", &format!("--audit-log={}", log.display())]);
    let (release, address) = (
        Programs::of_release(LAST_RELEASE),
        server.address.to_string(),
    );
    let mut writer = release.start_client(&["writes", &address, "60"]);
    let mut watcher = release.start_client(&["watches", &address]);
    writer.wait_until_ready();
    watcher.wait_until_ready();
    app_user::enable(server.address);
    let messages = watcher.end();
    let is_end = |line: &&str| line.starts_with("Ok(Some(Ended") && line.contains(reason);
    assert_eq!(messages.lines().filter(is_end).count(), 2, "{messages}");
    // The writer's errors can be read only at its end.
    wait_until("a write is refused", || {
        let records = std::fs::read_to_string(&log).expect("an audit log");
        records
            .lines()
            .any(|it| it.contains("\"refused\"") && it.contains("\"Put\""))
    });
    let errors = writer.end();
    let is_understood =
        |line: &str| line.contains(": RefusedOther { code: 256") && line.contains(reason);
    assert!(
        !errors.is_empty() && errors.lines().all(is_understood),
        "{errors}"
    );
}

#[test]
#[ignore = "builds the last release from the repository's history, which takes minutes"]
fn the_quoinctl_of_the_last_release_reports_that_it_lacks_a_user() {
    let (release, server) = (
        Programs::of_release(LAST_RELEASE),
        server::start_with(&["--bcrypt-cost=4"]),
    );
    let quoinctl = |line| start(&release, "quoinctl", line, server.address);
    server.client().put("key", "").expect("a write");
    let mut watching = quoinctl("watch key --rev=1");

    std::io::Read::read_exact(&mut watching.output, &mut [0]).expect("an event");
    app_user::enable(server.address);
    let lines = [
        "put k v",
        "get k",
        "del k",
        "watch k",
        "lease grant 5",
        "lease keep-alive 1",
        "lock k",
        "elect k v",
        "compaction 1",
        "member list",
    ];
    let started = lines.map(|line| (line, quoinctl(line)));
    for (line, child) in started.into_iter().chain([("a running watch", watching)]) {
        let (is_good, text) = child.finish();
        assert!(
            !is_good && text.contains(AuthError::UserEmpty.message()),
            "{line}: {text}"
        );
    }
}

#[test]
#[ignore = "builds the last release from the repository's history, which takes minutes"]
fn a_client_with_a_user_works_with_the_server_of_the_last_release() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = Programs::of_release(LAST_RELEASE).serve(&dir.path().join("data"), &[]);
    let security = Security::default().with_user("app", PASSWORD);
    let client = BlockingClient::with_security(
        [server.address.to_string()],
        ClientOptions::default(),
        &security,
    );
    client.put("k", "v").expect("a write");
    let mut stream = client.watch_stream();
    stream.watch(&quoin::api::WatchCreate {
        key: b"k",
        ..Default::default()
    });
    let message = stream.next(PATIENCE).expect("no error");
    assert!(
        matches!(message, Some(quoin::client::WatchMessage::Created { .. })),
        "{message:?}"
    );
}
