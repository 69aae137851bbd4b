//! `user`, `role` and `auth`, and the other commands on a server with users.

use super::clusters::cluster_in;
use super::etcdctl::compare_scripts;
use super::terminal::Terminal;
use super::workplace::{Workplace, assert_says};
use quoin_testkit::free_address;
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::programs::program;

/// Creates `root`, and `app`, who may read and write the prefix `app/`.
const USERS: &str = "quoinctl shell <<END
user add root:hunter2
user add app:hunter3
role add app
role grant-permission app readwrite app/ --prefix
user grant-role app app
auth enable
END";

/// Starts a server, for which there are certificates.
fn serve(flags: &str) -> Workplace {
    let mut place = Workplace::with_endpoint();
    place.run("quoinctl certs 127.0.0.1 --client root --client app");
    place.serve_quoin(&format!("--advertise-client-urls http://$a {flags}"));
    place
}

/// Scripts that leave no user or role behind. `t` also prints the exit code and the server's error.
const ADMINISTRATION: &str = r#"
t user add u:p:q; t user add u:p; t user get u; t user list; t user get u -w json; t user list -w protobuf; t user delete u -w fields; t user delete u
t user add u:p -w json; t role add r -w protobuf; t user grant-role u r; t user grant-role u x; t user get u; t user get u -w protobuf; t user revoke-role u r; t user revoke-role u r; t role delete r; t user delete u
t role add r; for p in 'read a' 'WRITE b c' 'ReadWrite d/ --prefix' 'read x --from-key' $'write \xff --prefix'; do t role grant-permission r $p; done; for w in simple fields json protobuf table; do t role get r -w $w; done; for p in a 'b c' 'd/ --prefix' 'x --from-key' y; do t role revoke-permission r $p; done; t role list -w fields; t role list -w json; t role delete r
t role add r; t role grant-permission r read '' --prefix; t role grant-permission r write '' z; t user add u --no-password; t user grant-role u r; t user get u --detail; t user get u --detail -w json; t role revoke-permission r '' --from-key; t role revoke-permission r ''; t user delete u; t role delete r; t role list
t role grant-permission r all a; t role grant-permission r read; t role grant-permission r read a b --prefix; t role revoke-permission r a --prefix --from-key; t role get r; t role add ''; t user add; t user add :p; t user add u p; t user list u; t auth enable
printf 'p\nq\n' | t user add u | tail -1; echo | t user add u | tail -1
"#;

/// Scripts for a server with [`USERS`].
const LOGINS: &str = r#"
t put app/k v --user app:hunter3; t get app/k --user app --password hunter3; ETCDCTL_USER=app ETCDCTL_PASSWORD=hunter3 t get app/k; echo ' hunter3 ' | t get app/k --user app | tail -2
t get app/k; t get k --user app:hunter3; t get app/k --user app:hunter3 --auth-jwt-token wrong; t user list --user app:hunter3; t user list; t role get app --user app:hunter3
for x in 'get k' 'watch k' 'member list' 'endpoint status' defrag; do t $x --user app:wrong | tail -1; done
t endpoint health --user app:hunter3 -w json | grep -c '"health":true'; t endpoint health -w json | grep -c '"health":false'; t auth status | head -1
r='--user root:hunter2'; t $r user add a:b --new-user-password c; t user get a:b --user a:b --password c; echo ' d ' | t $r user passwd a:b --interactive=false; t user get a:b --user a:b --password d; printf 'f g\nf g\n' | t $r user passwd a:b | tail -1; t user get a:b --user a:b --password 'f g'; t $r user delete a:b
r='--user root:hunter2'; t $r role get root; t $r user delete root; t $r auth disable; t $r role delete root; t $r auth enable; t $r user get root
"#;

#[test]
fn users_and_roles_are_managed_as_with_etcdctl() {
    let Some(etcdctl) = program("etcdctl") else {
        return;
    };
    let mut place = serve("");
    place.exports += r#"
        t() { $c "$@" 2>err || { s=$?; grep '^Error: etcdserver' err || true; echo "exit $s"; }; }"#;
    compare_scripts(&place, &etcdctl, ADMINISTRATION, true);
    place.run(USERS);
    compare_scripts(&place, &etcdctl, LOGINS, true);
}

#[test]
fn every_command_works_with_a_password_and_with_a_certificate() {
    let [secure, http] = [free_address(), free_address()];
    let place = serve(&format!(
        "--listen-client-urls http://$a,https://{secure} --listen-client-http-urls http://{http} \
         --cert-file pki/127.0.0.1.crt --key-file pki/127.0.0.1.key --trusted-ca-file pki/ca.crt \
         --client-cert-auth --audit-log audit.log --advertise-client-urls https://{secure}"
    ));
    // A user has no effect yet, and the input is left for the command.
    place.run("echo 1 | quoinctl --user app put app/first; quoinctl member list --user app:x");
    place.run(USERS);
    let native = r#"put app/k 2; get app/k; history app/k; du; lock app/l true; lease list; alarm disarm; ping; audit app/k"#;
    let others = "member list; endpoint status; endpoint hashkv; endpoint health; recover; defrag; \
                  top --reports 1 --interval 1; snapshot save backup; user list";
    let certificate =
        format!("--endpoints {secure} --cacert pki/ca.crt --cert pki/root.crt --key pki/root.key");
    for (flags, commands) in [
        (
            "--user root:hunter2".to_owned(),
            format!("{native}; {others}"),
        ),
        (certificate, format!("{native}; {others}")),
        (
            format!("--user root:hunter2 --endpoints {http}"),
            others.to_owned(),
        ),
    ] {
        let script = commands.replace("; ", "\n");
        let output = place.attempt(&format!("quoinctl --debug {flags} shell <<<'{script}'"));
        assert!(output.status.success(), "{flags}: {output:?}");
        assert!(!format!("{output:?}").contains("hunter2"), "{output:?}");
    }
    place.run("quoinctl --user app:hunter3 put app/last 1");
    let records = place.wait_for("cat audit.log", "app/last");
    let logins = records.matches(r#""call":"Authenticate","user":"root""#);
    assert_eq!(
        logins.count(),
        2,
        "one for each run with a password: {records}"
    );
    let app = "quoinctl --user app:hunter3";
    assert_eq!(
        place.run(&format!("{app} export app/ | {app} import")),
        "imported 3 keys\n"
    );
    assert!(
        place
            .run(&format!("{app} recover"))
            .contains("No recovery is needed")
    );
    for (command, expected) in [
        ("get k", "specify your user with --user"),
        ("member list", "specify your user with --user"),
        ("endpoint health", "specify your user with --user"),
        ("recover", "nothing was compared"),
        ("watch k", "specify your user with --user"),
        (
            &format!("top --endpoints {http}"),
            "specify your user with --user",
        ),
        (&format!("get k --endpoints {http}"), "only HTTP"),
        ("watch k --user app:hunter2", "check --user and --password"),
        ("lock k --user app:hunter2", "check --user and --password"),
        (
            "snapshot save b --user app:hunter2",
            "check --user and --password",
        ),
        (
            "watch k --user app:hunter3",
            "'quoinctl user get NAME --detail'",
        ),
        (
            "top --user app:hunter3",
            "'quoinctl user get NAME --detail'",
        ),
        (
            "user list --auth-jwt-token hunter2",
            "a new --auth-jwt-token",
        ),
        ("get k --auth-jwt-token hunter2", "a new --auth-jwt-token"),
        (
            "make-mirror $a --user root:hunter2",
            "the error is from the destination",
        ),
    ] {
        let said = place.refusal(&format!("quoinctl --debug {command}"), &[]);
        assert!(
            said.contains(expected) && !said.contains("hunter"),
            "{command}: {said}"
        );
    }
}

#[test]
fn commands_outlive_their_tokens() {
    with_growing_limit(1_000, |limit| {
        let ttl = limit.as_secs();
        let mut place = serve(&format!("--auth-token-ttl {ttl} --election-timeout 1000"));
        place.run(USERS);
        place.exports += "\nexport QUOINCTL_USER=root:hunter2";
        place.run("quoinctl put app/k 1; mkfifo input");
        let waiting = [
            "watch app/k --rev 1",
            "lock app/lock --ttl 600",
            "elect app/leader one",
            &format!(
                "lease keep-alive $(quoinctl lease grant {} | cut -d' ' -f2)",
                6 * ttl
            ),
            "shell <>input",
        ];
        for (at, command) in waiting.iter().enumerate() {
            place.start(&format!("quoinctl {command} >out{at}"));
        }
        place.start(
            "quoinctl make-mirror $a --prefix app/k --dest-prefix app/copy --dest-user app:hunter3",
        );
        place.run("printf 'get app/k\\nmember list\\n' >input");
        place.wait_for(
            "for n in 0 1 2 3; do test -s out$n; done; quoinctl get app/copy | grep -q 1; cat out4",
            "started",
        );
        // The tokens of all commands expire between the two readings of this one.
        place.ctl(&format!("top --reports 1 --interval {}", ttl + 1));
        place.run("printf 'put app/k second\\nuser get app\\n' >input");
        place.wait_for("cat out4", "Roles: app");
        place.wait_for("cat out0", "second");
        place.wait_for("quoinctl get app/copy", "second");
        place.wait_for("sed 1d out3", "keepalived");
        (2..=3).for_each(|holder| place.stop(holder));
        assert_eq!(place.run("quoinctl get app/l --prefix --count-only"), "0\n");
        // A watch does not outlive the password.
        place.run("quoinctl user passwd root --interactive=false <<<other");
        place.wait_for_end(1);
        place.wait_for_log(1, "etcdserver: ", 1);
    });
}

#[test]
fn a_watch_goes_on_after_auth_enable_and_prints_only_its_events() {
    let mut place = serve("");
    place.run("quoinctl put app/k 1");
    place.start("quoinctl --user app:hunter3 watch app/k --rev 1 >out");
    place.wait_for("cat out", "PUT");
    place.run("for n in 3 4 5; do quoinctl put other $n; done; quoinctl compaction 5");
    place.run(USERS);
    place.exports += "\nexport QUOINCTL_USER=root:hunter2";
    place.run("quoinctl put app/k 2; quoinctl user passwd app --interactive=false <<<hunter3");
    place.run("quoinctl put app/k last");
    let printed = place.wait_for("cat out", "last");
    assert_eq!(printed, "PUT\napp/k\n1\nPUT\napp/k\n2\nPUT\napp/k\nlast\n");
}

#[test]
fn a_jwt_is_renewed_after_a_change_unless_it_is_given() {
    let key = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&key, [b'k'; 32]).expect("it is writable");
    let key = key.path().display();
    let mut place = serve(&format!(
        "--auth-token jwt,sign-method=HS256,priv-key={key}"
    ));
    place.run(USERS);
    let token = place.run(
        r#"curl -sS --noproxy '*' $a/v3/auth/authenticate -d '{"name":"root","password":"hunter2"}'"#,
    );
    let token: serde_json::Value = serde_json::from_str(&token).expect("JSON");
    place.exports += &format!("; token={}", token["token"]);
    place.run("ETCDCTL_AUTH_JWT_TOKEN=$token quoinctl shell <<<$'put k 1\\nuser list'");
    place.run("quoinctl --user root:hunter2 shell <<<$'role add r\\nput k 2\\nrole add s\\ntop --reports 0'");
    place.refusal(
        "quoinctl --auth-jwt-token $token get k",
        &["a new --auth-jwt-token"],
    );
}

#[test]
fn a_terminal_shows_no_password_and_a_shell_keeps_none() {
    let place = serve("");
    place.run(USERS);
    let mut terminal = Terminal::start(&place, "exec quoinctl get k --user root");
    terminal.wait_for("Password: ");
    terminal.type_in("hun\x03");
    assert_eq!(terminal.finish(), Some(130));
    assert!(terminal.has_echo() && !terminal.shown().contains("hun"));

    let mut terminal = Terminal::start(&place, "exec quoinctl shell --user root");
    for (prompt, typed) in [
        ("Password: ", "hunter2\r"),
        ("quoin> ", "user add bob\r"),
        ("Password of bob: ", "hunter4\r"),
        ("for confirmation: ", "hunter4\r"),
        ("User bob created", ""),
        ("quoin> ", "lock app/l env\r"),
        ("ETCD_LOCK_REV", ""),
        (
            "quoin> ",
            "watch app/l --prefix --rev 1 -- sh -c 'env; false'\r",
        ),
        ("ETCD_WATCH_KEY", ""),
        ("quoin> ", ""),
    ] {
        terminal.wait_for(prompt);
        terminal.type_in(typed);
    }
    assert!(!terminal.shown().contains("hunter"), "{}", terminal.shown());
    for (typed, expected) in [
        ("get k --user bob:hunter4\r", "permission denied"),
        ("user add eve:hunter5\r", "User eve created"),
        ("usr add eve:hunter5\r", "unrecognized subcommand"),
    ] {
        terminal.type_in(typed);
        terminal.wait_for(expected);
        terminal.wait_for("quoin> ");
    }
    terminal.type_in("exit\r");
    assert_eq!(terminal.finish(), Some(0));
    let history = place.run("cat .quoinctl_history");
    assert!(
        history.contains("user add bob") && !history.contains("hunter"),
        "{history}"
    );
}

/// Such a member denies a permission without asking the others.
#[test]
fn a_member_without_a_leader_is_not_healthy_for_a_user_without_permissions() {
    let mut place = Workplace::new();
    let mut cluster = cluster_in(&mut place, "data", 2)
        .with_flags(&["--bcrypt-cost=4"])
        .started();
    place.exports += &format!("\nexport QUOINCTL_ENDPOINTS={}", cluster.endpoints(0)[0]);
    place.wait_for("quoinctl put app/k 1 && quoinctl role add first", "created");
    place.run(USERS);
    place.exports += " QUOINCTL_USER=app:hunter3";
    place.wait_for("quoinctl endpoint health --cluster", "is healthy");
    place.start("quoinctl watch app/k --rev 1 >out");
    place.wait_for("cat out", "PUT");
    cluster.kill(1);
    place.wait_for_end(0);
    place.wait_for_log(0, "watch was canceled (etcdserver: no leader)", 1);
    let outputs = place.attempt_all(&[
        "quoinctl endpoint health --command-timeout 1s",
        "quoinctl recover",
        "quoinctl snapshot save backup --allow-stale --user root:hunter2",
    ]);
    let succeeded: Vec<bool> = outputs.iter().map(|it| it.status.success()).collect();
    assert_eq!(succeeded, [false, true, true], "{outputs:?}");
    let advice = String::from_utf8_lossy(&outputs[1].stdout);
    assert!(advice.contains("--force-new-cluster"), "{advice}");
}

#[test]
fn an_empty_password_lets_nobody_in() {
    let mut place = Workplace::with_server("--data-dir data --bcrypt-cost 4");
    for rest in [
        " --interactive=false </dev/null",
        ":",
        " --new-user-password '' --interactive=false <<<' '",
    ] {
        let add = format!("quoinctl user add root{rest}");
        place.refusal(&add, &["the password is empty", "--no-password"]);
    }
    place.refusal(
        "quoinctl user add root --interactive=false <<<'correct horse'",
        &["several words"],
    );
    // Other clients can still create such a user.
    place.run(r#"curl -fsS $a/v3/auth/user/add -d '{"name": "root"}'"#);
    place.ctl("user add c:secret; auth enable");
    place.refusal(
        "quoinctl --user root: user list",
        &["authentication failed", "--allow-empty-passwords"],
    );
    let login = r#"curl -sS $a/v3/auth/authenticate -d '{"name": "root", "password": "\u0000"}'"#;
    assert_says(&place.run(login), &["authentication failed"]);

    place.kill(0);
    place.serve_quoin("--data-dir data --allow-empty-passwords");
    assert_says(&place.run(login), &["token"]);
    place.refusal(
        "quoinctl --user root: user passwd c --interactive=false </dev/null",
        &["the password is empty"],
    );
    place.ctl("--user c:secret user get c");
}
