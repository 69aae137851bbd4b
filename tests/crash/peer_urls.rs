//! Members get URLs at which they do not listen, or not yet, while clients write and read.

use crate::chaos::{QUICK_ELECTIONS, check_consistency};
use crate::load::Load;
use crate::pki::Files;
use crate::server::ports::free_address;
use quoin_state::rng::Rng;
use quoin_testkit::forwarders::Forwarders;
use quoin_testkit::{Cluster, repeat_until};
use serde_json::json;
use std::net::TcpListener;
use std::process::Command;

fn update(cluster: &Cluster, urls: &[String; 3]) {
    for (id, url) in cluster.ids.iter().zip(urls) {
        let request = json!({"ID": id.to_string(), "peerURLs": [url]});
        cluster.change_members("update", &request);
    }
}

/// Gives all members URLs that do not work. Returns when each has noticed that, and has served since.
fn update_in_vain(cluster: &Cluster, load: &Load, urls: &[String; 3]) {
    update(cluster, urls);
    for (at, member) in cluster.members.iter().flatten().enumerate() {
        let mut untried: Vec<&String> = urls.iter().filter(|url| **url != urls[at]).collect();
        repeat_until("the member has tried the URLs of the others", || {
            let line = member.wait_for_log("cannot be reached at");
            untried.retain(|url| !line.contains(*url));
            untried.is_empty()
        });
    }
    load.wait_for_all();
}

fn with_certificates(mut command: Command, files: &Files) -> Command {
    command.current_dir(files.dir.path());
    command.args(["--peer-cert-file=cert", "--peer-key-file=key"]);
    command.arg("--peer-trusted-ca-file=ca");
    command
}

#[test]
fn all_members_get_https_urls_before_the_first_one_listens_with_tls() {
    let files = Files::new();
    for has_certificates in [true, false] {
        let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
        for at in (0..3).filter(|_| has_certificates) {
            cluster.kill(at);
            let mut command = with_certificates(cluster.command(at), &files);
            cluster.restart_as(at, &mut command);
        }
        let load = Load::start(&cluster, &mut Rng::new(4));
        load.wait_for_all();
        let urls = [0, 1, 2].map(|at| format!("https://{}", cluster.addresses[at].peers));
        update_in_vain(&cluster, &load, &urls);
        let mut starting = Vec::new();
        for (at, url) in urls.iter().enumerate() {
            cluster.stop(at);
            let mut command = with_certificates(cluster.command(at), &files);
            command.args(["--listen-peer-urls", url]);
            starting.push((at, cluster.spawn_as(at, &mut command)));
            // Members without certificates cannot connect to the first one, so it waits for the second.
            if has_certificates || at > 0 {
                for (at, member) in starting.drain(..) {
                    cluster.wait_until_serves(at, member);
                }
            }
            load.wait_for_write();
        }
        load.wait_for_all();
        check_consistency(&cluster, load);
    }
}

#[test]
fn wrong_urls_can_be_taken_back_and_late_ones_replace_the_connections() {
    let cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    let load = Load::start(&cluster, &mut Rng::new(5));
    load.wait_for_all();
    let url = |address| format!("http://{address}");
    update_in_vain(&cluster, &load, &[(); 3].map(|()| url(free_address())));
    let first = [0, 1, 2].map(|at| url(cluster.addresses[at].advertised));
    update(&cluster, &first);
    load.wait_for_all();

    // These accept connections, but do not answer yet.
    let silent = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let late = [0, 1, 2].map(|at| url(silent[at].local_addr().expect("it is bound")));
    update_in_vain(&cluster, &load, &late);
    let targets = cluster.addresses.iter().map(|member| member.peers);
    let _answering = Forwarders::new(silent.into_iter().zip(targets).collect());
    // This concerns only the first URLs.
    cluster.cut(&[(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)]);
    load.wait_for_all();
    check_consistency(&cluster, load);
}
