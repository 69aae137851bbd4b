//! Runs etcd's clients as the user `app`, against one member and three. In long runs they also meet
//! etcd, which shows that they expect nothing else of quoin.
//!
//! Each program receives the addresses, separated by commas. The variable `LOGIN` says what it does:
//!
//! - `password`: it logs in, uses its own prefix, and is refused the key `secret`.
//! - `certificate`: the same with the certificate in `CERTIFICATES`, whose common name is `app`.
//! - `expiring`: it logs in, waits for `PAUSE_SECONDS`, and goes on if it can renew its token.
//! - `root`: it changes users or roles, so no other client runs meanwhile.
//!
//! A client that needs TLS for a password uses `TLS_ADDRESS`, and trusts the file `TLS_AUTHORITY`.

use super::deployment::{Deployment, enable_users, log_in};
use super::protocols::{INVALID_TOKEN, Protocol, key};
use crate::clients::{client, installed, is_long_run, run_client};
use crate::pki::{Files, MUTUAL};
use crate::programs::program;
use crate::server::ports::free_address;
use quoin_etcd::Method;
use quoin_testkit::Etcd;
use quoin_testkit::limits::{join_all, within_fixed_limit};
use serde_json::json;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

const PREFIXES: &[&str] = &[
    "/locks/", "ctl/", "go/", "gw/", "java/", "node/", "py/", "r/",
];

/// How long tokens last in the tests of their expiry.
const TTL_SECONDS: u64 = 3;
/// The time for which a client leaves its token unused. etcd looks for expired tokens once a second.
const PAUSE: Duration = Duration::from_secs(TTL_SECONDS + 2);

/// Returns the commands of the installed clients for a value of `LOGIN`, with their numbers of steps.
fn commands(login: &str) -> Vec<(Command, usize)> {
    let mut commands = Vec::new();
    let mut add = |program: &str, args: &[&str], steps: usize| {
        let mut command = Command::new(program);
        command.args(args).env("LOGIN", login);
        command.env("PAUSE_SECONDS", PAUSE.as_secs().to_string());
        commands.push((command, steps));
    };
    let script = |name: &str| client(&format!("tests/conformance/clients/{name}"));
    let text = |path: &Path| path.to_str().expect("text").to_owned();
    if let Some(etcdctl) = program("etcdctl") {
        add("bash", &[&script("etcdctl.sh"), &text(&etcdctl)], 2);
    }
    if let Some(conformance) = program("conformance") {
        // These programs expect the addresses first, and use the same keys.
        let both = r#""$0" "$1" logins && exec "$0-native" "$1" logins"#;
        add("bash", &["-c", both, &text(&conformance)], 4);
    }
    if login == "root" {
        return commands;
    }
    let steps = |usual: usize| if login == "expiring" { 1 } else { usual };
    if installed("python") {
        let python = client("build/clients/python/bin/python");
        add(&python, &[&script("python_grpc.py")], steps(4));
        add(&python, &[&script("python_gateway.py")], steps(4));
    }
    if installed("node") {
        add("node", &[&client("build/clients/node/use.js")], steps(5));
    }
    if installed("java") {
        let classes = format!("{0}:{0}/lib/*", client("build/clients/java"));
        add(
            "java",
            &["-XX:TieredStopAtLevel=1", "-cp", &classes, "Use"],
            steps(5),
        );
    }
    commands
}

fn list(addresses: &[SocketAddr]) -> String {
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    addresses.join(",")
}

/// Runs all clients at the same time, with these variables in their environment.
fn run_all(login: &str, addresses: &[SocketAddr], variables: &[(&str, &OsStr)]) {
    let commands = commands(login);
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (mut command, steps) in commands {
            command.envs(variables.iter().copied());
            threads.push(scope.spawn(move || run_client(&mut command, list(addresses), steps)));
        }
        #[cfg(feature = "etcd-client")]
        {
            let certificates = variables.iter().find(|(name, _)| *name == "CERTIFICATES");
            let certificates = certificates.map(|(_, directory)| Path::new(directory));
            let pause = (login == "expiring").then_some(PAUSE);
            let as_user = move || crate::crate_client::as_user(addresses, certificates, pause);
            threads.push(scope.spawn(as_user));
        }
        join_all(threads);
    });
}

/// Runs the clients with passwords, against servers that have the flags for a directory of files.
fn with_passwords(login: &str, size: usize, flags: impl Fn(&Files) -> String) {
    let files = Files::new();
    let [authority, cert, private] = ["ca", "cert", "key"].map(|name| files.path(name));
    let run = |addresses: &[SocketAddr], secure: SocketAddr| {
        let (unused, secure) = (log_in(addresses[0], "app"), secure.to_string());
        run_all(
            login,
            addresses,
            &[
                ("TLS_ADDRESS", secure.as_ref()),
                ("TLS_AUTHORITY", authority.as_ref()),
            ],
        );
        if login == "expiring" {
            let outcome = unused.call(Protocol::Grpc, Method::Range, &json!({"key": key("r/a")}));
            assert_eq!(outcome, Err(INVALID_TOKEN.into()), "no token has expired");
        }
        for (mut command, steps) in commands("root") {
            run_client(&mut command, list(addresses), steps);
        }
    };
    let flags = format!(
        "--cert-file={} --key-file={} {}",
        cert.display(),
        private.display(),
        flags(&files)
    );
    let deployment = Deployment::start_with(size, (files, &flags), PREFIXES);
    let addresses: Vec<_> = deployment
        .members
        .iter()
        .map(|member| member.address)
        .collect();
    run(&addresses, deployment.secure[size - 1]);
    if is_long_run()
        && let Some(etcd) = Etcd::find()
    {
        let (plain, secure) = (free_address(), free_address());
        // The later flag replaces the usual one, but has to repeat its address.
        let urls = format!("--listen-client-urls=http://{plain},https://{secure}");
        let flags = flags.split_whitespace().chain([&*urls, "--bcrypt-cost=4"]);
        let etcd = etcd.start_at(plain, &Vec::from_iter(flags));
        enable_users(etcd.address, PREFIXES);
        run(&[etcd.address], secure);
    }
}

/// etcd's clients do not renew the token of a stream, so their first steps must fit into its TTL.
fn with_expiring_tokens(flags: impl Fn(&Files) -> String) {
    // The expiry of a JSON web token is rounded down to a second.
    let limit = Duration::from_secs(TTL_SECONDS - 1);
    within_fixed_limit(limit, || with_passwords("expiring", 3, &flags));
}

#[test]
fn passwords_work_on_one_member() {
    with_passwords("password", 1, |_| String::new());
}

#[test]
fn simple_tokens_expire_on_three_members() {
    with_expiring_tokens(|_| format!("--auth-token-ttl={TTL_SECONDS}"));
}

#[test]
fn json_web_tokens_expire_on_three_members() {
    with_expiring_tokens(|files| {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        files.write("private", pair.serialize_pem());
        files.write("public", pair.public_key_pem());
        let [private, public] = ["private", "public"].map(|name| files.path(name));
        let keys = format!(
            "priv-key={},pub-key={}",
            private.display(),
            public.display()
        );
        format!("--auth-token=jwt,{keys},sign-method=ES256,ttl={TTL_SECONDS}s")
    });
}

#[test]
fn certificates_name_users_on_three_members() {
    let deployment = Deployment::start_with(3, (Files::new(), MUTUAL), PREFIXES);
    let own = Files::new();
    own.write("ca", &deployment.files.authority.pem);
    own.write_identity("", &deployment.files.authority.issue("app"));
    run_all(
        "certificate",
        &deployment.secure,
        &[("CERTIFICATES", own.dir.path().as_ref())],
    );
}
