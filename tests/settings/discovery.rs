//! `--discovery-srv`, with the settings of `/etc/resolv.conf`.

use crate::dns::{PrivateNetwork, Record};
use crate::process::{command, members, ready};
use crate::programs::{program, quoin};
use quoin_testkit::{Process, retry};
use quoin_transport::dns::find_servers;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;

/// The response codes SERVFAIL and REFUSED.
const FAILS: Record = Record::Error(2);
const REFUSES: Record = Record::Error(5);

#[test]
fn members_find_each_other_through_the_search_list_of_a_pod() {
    let (Some(etcd), Some(network)) = (program("etcd"), PrivateNetwork::enter()) else {
        return;
    };
    let search = "search default.svc.cluster.local svc.cluster.local cluster.local";
    network.write(
        "resolv.conf",
        &format!("{search}\nnameserver 127.0.0.1\noptions ndots:5\n"),
    );
    let name = "_etcd-server._tcp.etcd.default.svc.cluster.local";
    let hosts = [
        "a.etcd.default.svc.cluster.local",
        "b.etcd.default.svc.cluster.local",
    ];
    network.serve_dns(
        "127.0.0.1",
        &[
            (name, Record::Srv(hosts[0], 2380)),
            (name, Record::Srv(hosts[1], 2380)),
            (hosts[0], Record::A(Ipv4Addr::new(127, 0, 0, 1))),
            (hosts[1], Record::A(Ipv4Addr::new(127, 0, 0, 2))),
        ],
    );
    let found = |program: &Path| {
        let dir = tempfile::tempdir().expect("a directory");
        let servers = [("a", 1), ("b", 2)].map(|(name, host)| {
            let flags = format!(
                "--name={name} --discovery-srv=etcd.default.svc \
                 --listen-peer-urls=http://127.0.0.{host}:2380 \
                 --initial-advertise-peer-urls=http://{name}.etcd:2380 \
                 --listen-client-urls=http://127.0.0.{host}:2379 \
                 --advertise-client-urls=http://{name}.etcd:2379"
            );
            Process::start(&mut command(program, dir.path(), &flags))
        });
        let _servers = servers.map(ready);
        let members = members("127.0.0.1:2379").into_iter();
        Vec::from_iter(members.map(|member| (member["ID"].clone(), member["peerURLs"].clone())))
    };
    let expected = found(&etcd);
    assert_eq!(expected.len(), 2);
    assert_eq!(found(&quoin()), expected);
}

fn find(name: &str, domain: &str) -> Result<String, String> {
    let targets = find_servers("s", name, domain)?;
    Ok(Vec::from_iter(targets.iter().map(ToString::to_string)).join(" "))
}

#[test]
fn names_are_searched_in_the_order_of_resolv_conf() {
    let Some(network) = PrivateNetwork::enter() else {
        return;
    };
    network.serve_dns(
        "127.0.0.1",
        &[
            ("_s._tcp.x", Record::Srv("Bare", 1)),
            ("_s._tcp.x.one", Record::Srv("one", 1)),
            ("_s._tcp.x.two", Record::Srv("two", 1)),
            ("_s._tcp.y.two", Record::Srv("two", 2)),
            ("_s._tcp.x.broken", FAILS),
            ("_s-blue._tcp.x", Record::Srv("plain", 1)),
            ("_s-ssl-blue._tcp.x", Record::Srv("secure", 1)),
            ("_s-ssl._tcp.x", Record::Srv(".", 0)),
        ],
    );
    for (settings, domain, expected) in [
        ("", "X", "http://bare:1"),
        ("search one two", "x", "http://bare:1"),
        ("search one two\noptions ndots:2", "x", "http://bare:1"),
        ("search one two\noptions ndots:3", "x", "http://one:1"),
        ("search one two\noptions ndots:3", "x.", "http://bare:1"),
        (
            "search one\nsearch broken . two\noptions ndots:3",
            "x",
            "http://two:1",
        ),
        (
            "# comment\r\ndomain two\r\noptions unknown rotate\r\n",
            "y",
            "http://two:2",
        ),
    ] {
        network.write("resolv.conf", settings);
        assert_eq!(find("", domain), Ok(expected.to_owned()), "{settings}");
    }
    assert_eq!(
        find("blue", "x"),
        Ok("https://secure:1 http://plain:1".to_owned())
    );
    let refused = find("", "z").unwrap_err();
    assert!(
        refused.ends_with("there are none in z., z.two."),
        "{refused}"
    );
}

#[test]
fn all_servers_are_asked_and_a_part_of_the_records_is_not_enough() {
    let Some(network) = PrivateNetwork::enter() else {
        return;
    };
    let _silent = UdpSocket::bind("127.0.0.1:53").expect("the port is free");
    let half = ("_s-ssl._tcp.half", FAILS);
    network.serve_dns("127.0.0.2", &[("_s._tcp.long", REFUSES), half.clone()]);
    // These do not fit into a datagram.
    let mut records =
        Vec::from_iter((1..=200).map(|port| ("_s._tcp.long", Record::Srv("a", port))));
    records.extend([half, ("_s._tcp.half", Record::Srv("a", 1))]);
    network.serve_dns("127.0.0.3", &records);
    let working = "nameserver 127.0.0.2\nnameserver 127.0.0.3\n";
    let all = format!("nameserver 127.0.0.1\n{working}options timeout:1 attempts:1");
    network.write("resolv.conf", &all);
    // The timeout has to pass for the silent server. On a busy machine it may also pass for another.
    assert_eq!(retry(|| find_servers("s", "", "long")).len(), 200);
    network.write("resolv.conf", working);
    let refused = find("", "half").unwrap_err();
    assert!(
        refused.contains("127.0.0.3 fails for _s-ssl._tcp.half"),
        "{refused}"
    );
}

#[test]
fn a_warning_of_the_tls_client_reaches_the_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let flags = format!(
        "--listen-client-urls=http://127.0.0.1:0 --discovery-token=t --discovery-endpoints=https://{}",
        service.local_addr().expect("an address")
    );
    let mut command = command(&quoin(), dir.path(), &flags);
    let server = Process::start(command.env("SSL_CERT_FILE", "missing"));
    let line = server.wait_for_log("CAs from SSL_CERT_FILE may be missing");
    assert!(line.contains(r#""level":"warn""#), "{line}");
}
