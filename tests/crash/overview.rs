//! `/quoin/overview` shows every member of a cluster of real processes.

use crate::server::{self, ports::free_address};
use crate::skip::skip;
use crate::two_users::{CHEAP_HASHES, call, enable, log_in};
use crate::values::incompressible;
use quoin_testkit::namespaces::Namespaces;
use quoin_testkit::{Cluster, PATIENCE, retry, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

/// Returns the status and the body of the response; `None` if the server does not answer.
fn get(server: SocketAddr, headers: &str) -> Option<(u16, Value)> {
    let request = format!("GET /quoin/overview HTTP/1.0\r\n{headers}\r\n");
    let (mut stream, mut response) = (TcpStream::connect(server).ok()?, String::new());
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
    stream.write_all(request.as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, serde_json::from_str(body).unwrap_or_default()))
}

/// Returns the first overview of a server for which `holds` is true.
fn overview(server: SocketAddr, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    wait_for(what, || {
        let (_, page) = get(server, "")?;
        (page["members"].is_array() && holds(&page)).then_some(page)
    })
}

fn members(page: &Value) -> impl Iterator<Item = &Value> {
    page["members"].as_array().expect("a list").iter()
}

fn member(page: &Value, id: u64) -> &Value {
    let id = id.to_string();
    let found = members(page).find(|member| member["id"] == id);
    found.unwrap_or_else(|| panic!("{page}"))
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("{value}"))
}

#[test]
fn a_follower_reports_all_members_and_still_answers_when_it_is_the_last() {
    let mut cluster = Cluster::start_with(3, &["--quota-backend-bytes=100000000"]);
    let (at, ids) = (cluster.follower(), cluster.ids.clone());
    let (address, client) = (cluster.addresses[at].clients, cluster.client(at));
    retry(|| client.put("key", "value"));
    let page = overview(address, "all have the write", |page| {
        let has_write = |member: &Value| {
            member["report"]["revision"].as_u64() >= Some(2)
                && member["connected"] == true
                && member["client_urls"][0].is_string()
        };
        page["leader"] != "0" && members(page).all(has_write)
    });
    assert_eq!(page["member"], ids[at].to_string());
    let leader = page["leader"].as_str().and_then(|id| id.parse().ok());
    assert!(ids.contains(&leader.expect("an id")), "{page}");
    assert_eq!(
        json!([page["auth"], page["user"], page["alarms"]]),
        json!([false, "", []])
    );
    for (at, id) in ids.iter().enumerate() {
        let (member, addresses) = (member(&page, *id), &cluster.addresses[at]);
        assert_eq!(member["name"], format!("m{at}"));
        assert_eq!(
            member["peer_urls"][0],
            format!("http://{}", addresses.advertised)
        );
        let of = |name: &str| number(&member["report"][name]);
        assert!(
            0 < of("applied") && of("applied") <= of("committed"),
            "{member}"
        );
        assert!(
            0 < of("used_bytes") && of("used_bytes") <= of("file_bytes"),
            "{member}"
        );
        assert!(0 < of("disk_free_bytes") && of("disk_free_bytes") <= of("disk_bytes"));
        assert!(
            of("disk_usage_bytes") > 0 && of("log_disk_bytes") == 0,
            "{member}"
        );
        assert_eq!(of("quota_bytes"), 100_000_000);
        assert_eq!(member["report"]["version"], env!("CARGO_PKG_VERSION"));
        for flag in ["disk_full", "damaged", "audit_failing", "needs_snapshot"] {
            assert_eq!(member["report"][flag], false, "{flag}");
        }
    }

    // One member hangs, and the other one is gone.
    let (silent, dead) = ((at + 1) % 3, (at + 2) % 3);
    let has_report = |page: &Value, at: usize| member(page, ids[at])["report"].is_object();
    cluster.isolate(silent);
    overview(address, "only the isolated member is silent", |page| {
        !has_report(page, silent) && has_report(page, dead) && has_report(page, at)
    });
    cluster.kill(dead);
    overview(address, "it reports only itself", |page| {
        let is_gone = !has_report(page, dead) && member(page, ids[dead])["connected"] == false;
        page["leader"] == "0" && is_gone && has_report(page, at)
    });
    cluster.heal();
    overview(address, "the member is back", |page| {
        has_report(page, silent)
    });
}

#[test]
fn a_single_server_reports_its_alarms_and_needs_a_user() {
    let server = server::start_with(&[CHEAP_HASHES]);
    let page = overview(server.address, "it reports itself", |page| {
        page["members"][0]["report"].is_object()
    });
    assert_eq!(members(&page).count(), 1);
    enable(server.address);
    let (app, root) = (
        log_in(server.address, "app"),
        log_in(server.address, "root"),
    );
    let alarm = json!({"action": "ACTIVATE", "memberID": page["member"], "alarm": "NOSPACE"});
    call(server.address, &root, "maintenance/alarm", &alarm).expect("root may");
    for headers in ["", "Authorization: wrong\r\n"] {
        let (status, refusal) = get(server.address, headers).expect("it answers");
        assert_eq!((status, &refusal["members"]), (401, &Value::Null));
    }
    for (token, user) in [(app, "app"), (root, "root")] {
        let headers = format!("Authorization: Bearer {token}\r\n");
        let (status, page) = get(server.address, &headers).expect("it answers");
        assert_eq!(
            json!([status, page["auth"], page["user"]]),
            json!([200, true, user])
        );
        assert_eq!(
            page["alarms"],
            json!([{"member": page["member"], "alarm": "NOSPACE"}])
        );
    }
}

#[test]
fn the_overview_needs_the_gateway_and_the_client_port() {
    let metrics = free_address();
    let _server = server::start_with(&[&format!("--listen-metrics-urls=http://{metrics}")]);
    let plain = server::start_with(&["--enable-grpc-gateway=false"]);
    for address in [metrics, plain.address] {
        assert_eq!(get(address, "").expect("it answers").0, 404);
    }
}

#[test]
fn members_with_tls_report_their_certificates_and_the_progress_of_a_repair() {
    let Some(namespaces) = Namespaces::connect(3) else {
        return;
    };
    let mut cluster = Cluster::new_in(namespaces).with_peer_tls().started();
    let ([first, _, third], ids) = (
        [0, 1, 2].map(|at| cluster.addresses[at].clients),
        cluster.ids.clone(),
    );
    let page = overview(first, "all report", |page| {
        members(page).all(|member| member["report"].is_object())
    });
    for (at, id) in ids.iter().enumerate() {
        let certificates = member(&page, *id)["report"]["certificates"].as_array();
        let name = format!("/{at}cert");
        let is_own = |found: &&Value| {
            found["file"]
                .as_str()
                .is_some_and(|file| file.ends_with(&name))
        };
        let own = certificates.and_then(|all| all.iter().find(is_own));
        let own = own.unwrap_or_else(|| panic!("{page}"));
        let sample = format!("file={}", own["file"]);
        let metrics = cluster.metrics(at).expect("it runs");
        let line = metrics.lines().find(|line| line.contains(&sample));
        assert!(
            line.expect("a sample")
                .ends_with(&format!(" {}", own["expires"]))
        );
    }

    let client = cluster.client(0);
    for key in 0..16 {
        retry(|| client.put([key], incompressible(512 << 10)));
    }
    assert!(cluster.get(1, "key").is_none(), "it has applied the writes");
    cluster.kill(2);
    fs::remove_file(cluster.data_dir(2).join("member/tree")).expect("it has one");
    // At this rate the transfer takes more than a minute.
    if !cluster.limit_links("1mbit") {
        return skip("slow links need the queueing discipline tbf");
    }
    let repairing = cluster.spawn(2);
    for address in [third, first] {
        let page = overview(address, "a part has arrived", |page| {
            member(page, ids[2])["report"]["transfer"]["received_bytes"].as_u64() > Some(0)
        });
        let report = &member(&page, ids[2])["report"];
        let of = |name: &str| number(&report["transfer"][name]);
        // Without a store, a member cannot check who asks, and so says nothing about the others.
        let listed = page["members"].as_array().map(Vec::len);
        assert_eq!(listed, Some(if address == third { 1 } else { 3 }));
        assert!(
            of("total_bytes") >= of("received_bytes").max(8 << 20),
            "{report}"
        );
        assert_eq!(
            json!([report["damaged"], report["needs_snapshot"]]),
            json!([true, true])
        );
    }
    cluster.limit_links("1gbit");
    cluster.wait_until_serves(2, repairing);
    overview(first, "the repair has ended", |page| {
        let report = &member(page, ids[2])["report"];
        report["damaged"] == false && report["transfer"].is_null()
    });
}
