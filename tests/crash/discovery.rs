//! Members of a new cluster find each other through a running server.

use crate::pki::Files;
use crate::server::ports::free_address;
use crate::server::{Server, command, refused};
use quoin_testkit::{Process, retry};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

const SIZE_KEY: &str = "/_etcd/registry/blue/_config/size";

fn member(dir: &Path, name: &str, service: SocketAddr, peers: SocketAddr) -> Command {
    let mut command = command(&dir.join(name));
    let peers = format!("http://{peers}");
    command.args(["--name", name, "--discovery-token", "blue"]);
    command.args(["--discovery-endpoints", &format!("http://{service}")]);
    command.args(["--listen-peer-urls", &peers]);
    command.args(["--initial-advertise-peer-urls", &peers]);
    command
}

/// Members without `--name` are all called "default".
#[test]
fn members_with_the_same_name_do_not_start_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = Server::start(&dir.path().join("service"));
    let registry = service.client();
    registry.put(SIZE_KEY, "2").expect("the service runs");
    let peers = [free_address(), free_address()];
    let command = |name, at: usize| {
        let mut command = member(dir.path(), name, service.address, peers[at]);
        command
            .arg("--data-dir")
            .arg(dir.path().join(at.to_string()));
        command
    };
    let starting = [0, 1].map(|at| Process::start(&mut command("default", at)));
    for mut member in starting {
        assert_eq!(member.wait().code(), Some(1));
        member.wait_for_log("are called 'default'");
    }
    // With names of their own, the same members form a cluster.
    let starting = [("a", 0), ("b", 1)].map(|(name, at)| Process::start(&mut command(name, at)));
    let servers = starting.map(Server::ready);
    retry(|| servers[0].client().put("key", "value"));
}

#[test]
fn members_register_and_need_the_service_only_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = Server::start(&dir.path().join("service"));
    let registry = service.client();
    registry.put(SIZE_KEY, "3").expect("the service runs");
    let [a, b, c, late] = [(); 4].map(|()| free_address());
    let commands = [("a", a), ("b", b), ("c", c)]
        .map(|(name, peers)| member(dir.path(), name, service.address, peers));
    // No member serves before all are registered, so all are started at the same time.
    let starting = commands.map(|mut command| Process::start(&mut command));
    let [a_server, b_server, c_server] = starting.map(Server::ready);
    retry(|| a_server.client().put("key", "value"));
    let read = retry(|| b_server.client().get("key"));
    assert_eq!(read.body.expect("it exists").value, b"value");

    let (code, said) = refused(&mut member(dir.path(), "late", service.address, late));
    assert_eq!(code, Some(1));
    assert!(said.contains("already has its 3 members"), "{said}");

    let address = service.address;
    service.kill();
    c_server.kill();
    let c_server = Server::start_as(&mut member(dir.path(), "c", address, c));
    let read = retry(|| c_server.client().get("key"));
    assert_eq!(read.body.expect("it exists").value, b"value");
}

#[test]
fn a_cluster_of_one_member_needs_the_service_only_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = Server::start(&dir.path().join("service"));
    let registry = service.client();
    registry.put(SIZE_KEY, "1").expect("the service runs");
    let mut command = member(dir.path(), "a", service.address, free_address());
    Server::start_as(&mut command).kill();
    service.kill();
    Server::start_as(&mut command).kill();
}

#[test]
fn the_service_may_ask_for_certificates() {
    let files = Files::new();
    let open = free_address();
    let service = files.start(&format!(
        "--listen-client-urls=https://127.0.0.1:0,http://{open}"
    ));
    let registry = crate::server::client([open.to_string()]);
    registry.put(SIZE_KEY, "1").expect("the service runs");
    let mut command = member(files.dir.path(), "a", service.address, free_address());
    command.current_dir(files.dir.path());
    command.args(["--discovery-endpoints", &service.address.to_string()]);
    command.args([
        "--discovery-cacert=ca",
        "--discovery-cert=cert",
        "--discovery-key=key",
    ]);
    Server::start_as(&mut command).assert_start_logged("found the members of the cluster: a=");
}
