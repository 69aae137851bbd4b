//! `recover` and other commands while members run that they cannot ask.

use super::workplace::Workplace;
use quoin_testkit::free_address;
use quoin_testkit::server::READY;
use serde_json::Value;
use std::net::SocketAddr;

/// The flags of a server whose clients need certificates.
const MUTUAL: &str = "--cert-file pki/127.0.0.1.crt --key-file pki/127.0.0.1.key \
                      --trusted-ca-file pki/ca.crt --client-cert-auth";
/// The flags of such a client.
const CERTIFIED: &str = "--cacert pki/ca.crt --cert pki/client.crt --key pki/client.key";

/// Starts the members a, b and so on, whose client URLs have these schemes. Returns the command and
/// the client address of each.
fn found<const N: usize>(schemes: [&str; N]) -> (Workplace, [(String, SocketAddr); N]) {
    let mut place = Workplace::new();
    place.run("quoinctl certs 127.0.0.1");
    let peers = schemes.map(|_| format!("http://{}", free_address()));
    let name = |at: usize| ["a", "b", "c", "d"][at];
    let cluster = Vec::from_iter((0..N).map(|at| format!("{}={}", name(at), peers[at]))).join(",");
    let members: [_; N] = std::array::from_fn(|at| {
        let (address, peer) = (free_address(), &peers[at]);
        let url = format!("{}://{address}", schemes[at]);
        let tls = if schemes[at] == "https" { MUTUAL } else { "" };
        let command = format!(
            "quoin --name {} --initial-cluster {cluster} {tls} --audit-log audit{at} \
             --listen-client-urls {url} --advertise-client-urls {url} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}",
            name(at)
        );
        (command, address)
    });
    for (command, _) in &members {
        place.start(command);
    }
    place.wait_for_logs(READY, 1);
    let first = members[0].1;
    place.exports = format!("export QUOINCTL_ENDPOINTS=http://{first}");
    let health = format!("quoinctl endpoint health --cluster {CERTIFIED} | wc -l");
    place.wait_for(&health, &N.to_string());
    (place, members)
}

/// Runs `recover`; returns its exit code and its report.
fn recover(place: &Workplace, flags: &str) -> (Option<i32>, Value) {
    let output = place.attempt(&format!("quoinctl recover -w json {flags}"));
    let report = serde_json::from_slice(&output.stdout);
    let report = report.unwrap_or_else(|_| panic!("{flags}: {output:?}"));
    (output.status.code(), report)
}

#[test]
fn recover_waits_for_a_member_that_starts_and_names_those_that_are_gone() {
    let (mut place, [(a, _), (b, at_b), ..]) = found(["http"; 4]);
    place.kill(1);
    place.wait_for("quoinctl put only/on a", "OK");
    [0, 2, 3].into_iter().for_each(|at| place.kill(at));
    place.start(&b);
    place.wait_for_log(4, "the server is not ready after", 1);
    place.exports = format!("export QUOINCTL_ENDPOINTS={at_b}");
    place.start(&a);
    place.wait_for_log(5, "recovered revision", 1);
    let (code, report) = recover(&place, "");
    let summary = report["summary"].as_str().expect("a summary");
    assert!(summary.contains("Member 'a' ("), "{report}");
    assert_eq!(code, Some(0));

    let said = place.run("quoinctl audit only/on 2>&1");
    assert!(said.contains("may lack the newest changes"), "{said}");

    let formats = ["simple", "fields", "json", "table"];
    let scripts = formats.map(|format| format!("quoinctl recover -w {format} 2>&1"));
    for output in place.attempt_all(&scripts) {
        let said = String::from_utf8_lossy(&output.stdout);
        let (_, missing) = said.split_once("may have a newer log: ").expect(&said);
        assert!(
            missing.contains("'c' (") && missing.contains("'d' ("),
            "{said}"
        );
    }
}

#[test]
fn recover_names_what_keeps_it_from_asking_a_member() {
    let (mut place, [(_, a), (_, b), ..]) = found(["http", "https", "http", "http"]);
    place.run("quoinctl certs 127.0.0.1 --dir other");
    // A member that serves settles the matter.
    place.wait_for("quoinctl recover -w json", r#""verdict":"serves""#);
    [2, 3].into_iter().for_each(|at| place.kill(at));
    let certified = format!("quoinctl recover {CERTIFIED}");
    place.wait_for(&certified, "only 2 of 4 voters");
    let (secure, unrelated) = (
        format!("--endpoints https://{b}"),
        "--cert other/client.crt --key other/client.key",
    );
    let cases = [
        (
            format!("{secure} --cacert pki/ca.crt"),
            "asks for a client certificate",
        ),
        (
            "--cacert pki/ca.crt".to_owned(),
            "asks for a client certificate",
        ),
        (
            format!("{secure} --cacert other/ca.crt"),
            "not signed by a CA in other/ca.crt",
        ),
        (
            format!("{secure} --cacert pki/ca.crt {unrelated}"),
            "refused the certificate in other/",
        ),
        (format!("--endpoints {b}"), "uses TLS; specify https://"),
        (format!("--endpoints https://{a}"), "specify http://"),
    ];
    let script = |(flags, _): &(String, _)| format!("quoinctl recover {flags}");
    let outputs = place.attempt_all(&cases.each_ref().map(script));
    for ((flags, cause), output) in cases.iter().zip(outputs) {
        let said = String::from_utf8_lossy(&output.stdout);
        let has_advice = said.contains("restore") || said.contains("--force-new-cluster");
        assert!(said.contains(cause) && !has_advice, "{flags}: {said}");
        assert_eq!(output.status.code(), Some(1), "{flags}: {said}");
    }
    assert_eq!(recover(&place, "").1["verdict"], "not-compared");
}

#[test]
fn a_member_that_cannot_be_asked_is_not_replaced_as_if_it_were_gone() {
    let (place, _) = found(["http", "https", "http"]);
    place.wait_for_refusal(
        "quoinctl member replace b --cacert pki/ca.crt",
        "asks for a client certificate",
    );
    place.processes[2].freeze();
    // The paused member may have been the leader.
    place.wait_for_refusal(
        "quoinctl member replace c --dial-timeout 1s",
        "may still be running",
    );
    assert_eq!(
        place.wait_for("quoinctl member list", "").lines().count(),
        3
    );
}
