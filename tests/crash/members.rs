//! Members are added, removed, replaced and moved while clients write and read.

use crate::chaos::{QUICK_ELECTIONS, check_consistency};
use crate::load::Load;
use crate::pki::Files;
use crate::server::ports::free_address;
use crate::server::{Server, ask, refused};
use quoin::api::{RangeRequest, WatchCreate};
use quoin::client::WatchMessage;
use quoin_state::rng::Rng;
use quoin_testkit::{Cluster, PATIENCE, retry, succeed, wait_for, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Sends a request to change the members to the last one that runs; returns the response.
fn call(cluster: &Cluster, what: &str, request: &Value) -> Value {
    let at = cluster.running().last().expect("a member runs");
    cluster.post(at, &format!("cluster/member/{what}"), request)
}

fn id(cluster: &Cluster, at: usize) -> Value {
    json!({"ID": cluster.ids[at].to_string()})
}

#[test]
fn a_server_grows_to_three_and_five_members_and_shrinks_again_under_load() {
    let mut cluster = Cluster::start_alone(5);
    let load = Load::start(&cluster, &mut Rng::new(1));
    load.wait_for_write();
    for at in 1..5 {
        cluster.join(at);
        load.wait_for_write();
    }
    load.wait_for_all();
    assert_eq!(cluster.list_members().len(), 5);
    // The first one leads.
    for at in [0, 1] {
        cluster.remove(at);
        load.wait_for_write();
    }
    let names: Vec<_> = cluster
        .list_members()
        .iter()
        .map(|member| member["name"].to_string())
        .collect();
    assert!(
        names.len() == 3 && !names.contains(&"\"m0\"".to_owned()),
        "{names:?}"
    );
    check_consistency(&cluster, load);
}

#[test]
fn a_member_that_is_ready_has_its_name_and_urls_in_the_member_list() {
    let mut cluster = Cluster::start_alone(2);
    // A long election timeout keeps the wait for the member list from ending early.
    cluster.set_flags(&["--election-timeout=50000"]);
    cluster.add(1, true);
    // Each start races with the publication, so the learner and the only voter start several times.
    for (port, at) in (1..=10).zip([1, 0].into_iter().cycle()) {
        drop(cluster.members[at].take());
        let url = format!("http://127.0.0.1:{port}");
        let mut command = cluster.joining(at);
        let began = Instant::now();
        cluster.restart_as(at, command.arg(format!("--advertise-client-urls={url}")));
        assert!(began.elapsed() < Duration::from_secs(50), "it timed out");
        // A member lists itself with its current flags, so only the other one shows what is published.
        let members = wait_for("the other member lists the members", || {
            let list = cluster.post(
                1 - at,
                "cluster/member/list",
                &json!({"linearizable": true}),
            );
            list["members"].as_array().cloned().ok_or(list)
        });
        let is_current =
            |it: &Value| it["name"] == format!("m{at}") && it["clientURLs"] == json!([url]);
        assert!(members.iter().any(is_current), "{url}: {members:?}");
    }
}

#[test]
fn every_member_is_replaced_twice_under_load() {
    let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    let load = Load::start(&cluster, &mut Rng::new(2));
    for round in 0..6 {
        // In the first round each member has lost its disk, and in the second one it runs.
        if round < 3 {
            cluster.kill(round);
            load.wait_for_write();
        }
        cluster.remove(round % 3);
        cluster.join(round % 3);
        load.wait_for_all();
    }
    check_consistency(&cluster, load);
}

#[test]
fn a_member_that_has_slept_while_all_others_were_replaced_returns() {
    let mut cluster = Cluster::start_alone(6);
    (1..4).for_each(|at| cluster.join(at));
    cluster.kill(3);
    (4..6).for_each(|at| cluster.join(at));
    (0..3).for_each(|at| cluster.remove(at));
    cluster.put(4, "key", "value");
    cluster.restart(3);
    cluster.kill(5);
    cluster.assert_value(3, "key", "value");
}

#[test]
fn a_second_voter_that_has_not_started_costs_no_quorum() {
    let mut cluster = Cluster::start_alone(3);
    cluster.add(1, false);
    cluster.kill(0);
    cluster.restart(0);
    cluster.put(0, "key", "value");
    let error = |what, request| call(&cluster, what, &request)["message"].to_string();
    for (what, request, expected) in [
        (
            "add",
            json!({"peerURLs": [cluster.peer_url(1)]}),
            "Peer URLs already exists",
        ),
        (
            "add",
            json!({"peerURLs": [cluster.peer_url(2)]}),
            "not enough started members",
        ),
        ("add", json!({"peerURLs": ["m2:2380"]}), "URLs are invalid"),
        (
            "update",
            json!({"ID": "7", "peerURLs": ["http://m2:1"]}),
            "member not found",
        ),
        (
            "promote",
            id(&cluster, 1),
            "can only promote a learner member",
        ),
        ("remove", id(&cluster, 0), "not enough started members"),
    ] {
        let error = error(what, request);
        assert!(error.contains(expected), "{what}: {error}");
    }
    cluster.restart_as(1, &mut cluster.joining(1));
    // The leader promotes it first.
    cluster.make_leader(1);
    cluster.assert_value(1, "key", "value");

    cluster.kill(1);
    fs::remove_dir_all(cluster.data_dir(1)).expect("it is ours");
    let (code, said) = refused(&mut cluster.joining(1));
    assert!(
        code == Some(1) && said.contains("quoinctl member replace"),
        "{said}"
    );
}

/// etcd refuses both changes until the members have been connected for five seconds.
#[test]
fn members_that_have_just_connected_accept_a_change() {
    // A slow machine may cause an election. Each attempt has new connections, so a wait fails all.
    wait_until("both changes are accepted", || {
        let cluster = Cluster::start(3);
        let new = json!({"peerURLs": [format!("http://{}", free_address())]});
        [("add", new), ("remove", id(&cluster, 0))]
            .iter()
            .all(|(what, request)| call(&cluster, what, request)["members"].is_array())
    });
}

#[test]
fn a_member_with_an_older_directory_keeps_the_log_on_which_the_others_rely() {
    let mut cluster = Cluster::start_alone(2);
    let [dir, log, copy] = [1, 2, 3].map(|at| cluster.data_dir(at));
    cluster.add(1, true);
    let mut command = cluster.joining(1);
    command.arg("--wal-dir").arg(&log);
    let copy_directory = |from: &Path, to: &Path| {
        succeed(Command::new("cp").arg("-rT").args([from, to]));
    };
    for value in ["old", "new"] {
        cluster.restart_as(1, &mut command);
        cluster.put(1, "key", value);
        cluster.stop(1);
        if !copy.exists() {
            copy_directory(&dir.join("member"), &copy);
        }
    }
    fs::remove_dir_all(dir.join("member")).expect("it is ours");
    copy_directory(&copy, &dir.join("member"));
    let server = Server::start_as(&mut command);
    server.assert_start_logged("is newer than the directory");
    assert!(!log.join("quoin.1").exists());
    cluster.members[1] = Some(server);
    cluster.assert_value(1, "key", "new");
}

#[test]
fn a_removed_member_joins_again_without_its_directory_member() {
    for has_log_dir in [false, true] {
        let mut cluster = Cluster::start_alone(2);
        let (dir, log) = (cluster.data_dir(1), cluster.data_dir(2));
        for round in ["first", "second"] {
            cluster.put(0, "key", round);
            cluster.add(1, true);
            let mut command = cluster.joining(1);
            command.args(has_log_dir.then(|| format!("--wal-dir={}", log.display())));
            cluster.restart_as(1, &mut command);
            cluster.assert_value(1, "key", round);
            cluster.remove(1);
            fs::remove_dir_all(dir.join("member")).expect("it is ours");
        }
        assert_eq!(log.join("quoin.1/log-000001.seg").exists(), has_log_dir);
    }
}

#[test]
fn a_stopped_member_continues_with_only_its_directory_member() {
    let mut cluster = Cluster::start_alone(2);
    cluster.add(1, false);
    let (dir, copy) = (cluster.data_dir(1), cluster.data_dir(2));
    for round in ["first", "second"] {
        let mut command = cluster.joining(1);
        command.arg("--wal-dir").arg(dir.join("log"));
        let member = Server::start_as(&mut command);
        cluster.put(0, "key", round);
        cluster.assert_value(1, "key", round);
        member.stop();
        fs::rename(dir.join("member"), &copy).expect("it is ours");
        fs::remove_dir_all(&dir).expect("it is ours");
        fs::create_dir(&dir).expect("a directory");
        fs::rename(&copy, dir.join("member")).expect("it is ours");
    }
}

#[test]
fn a_learner_is_a_read_replica() {
    let mut cluster = Cluster::start_alone(2);
    cluster.put(0, "key", "old");
    cluster.add(1, true);
    cluster.restart_as(1, &mut cluster.joining(1));
    assert_eq!(
        cluster.post(1, "maintenance/status", &json!({}))["isLearner"],
        true
    );
    let ready = ask(cluster.addresses[1].clients, "GET /readyz HTTP/1.0\r\n\r\n");
    assert!(ready.is_some_and(|text| text.contains("[-]non_learner")));
    let client = cluster.client(1);
    let mut stream = client.watch_stream();
    stream.watch(&WatchCreate {
        key: b"key",
        start_revision: 3,
        ..WatchCreate::default()
    });
    cluster.put(0, "key", "new");
    wait_until("the event arrives", || {
        matches!(stream.next(PATIENCE), Ok(Some(WatchMessage::Events { .. })))
    });
    // Its connections stay open, so only the silence shows that the leader is gone.
    cluster.member(0).freeze();
    wait_until("it notices", || {
        cluster.status(1).is_some_and(|status| status.leader == 0)
    });
    let read = RangeRequest {
        key: b"key",
        serializable: true,
        ..RangeRequest::default()
    };
    assert_eq!(retry(|| client.range(read.clone())).header.revision, 3);
}

#[test]
fn a_forced_member_goes_on_alone_with_all_its_writes_and_grows_again() {
    let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    cluster.put(0, "key", "value");
    (0..3).for_each(|at| cluster.kill(at));
    cluster.set_flags(&["--force-new-cluster"]);
    cluster.restart(0);
    cluster.assert_value(0, "key", "value");
    assert_eq!(cluster.list_members().len(), 1);
    cluster.join(1);
    cluster.put(1, "key", "newer");

    // The flag stays in the settings, and an old member returns.
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(cluster.list_members().len(), 2);
    cluster.set_flags(&[]);
    let mut old = cluster.spawn(2);
    wait_until("the old member answers", || cluster.status(2).is_some());
    assert_eq!(cluster.status(2).map(|status| status.leader), Some(0));
    old.kill();
    cluster.assert_value(0, "key", "newer");
}

#[test]
fn the_members_move_from_http_to_https_under_load() {
    let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    let load = Load::start(&cluster, &mut Rng::new(3));
    let files = Files::new();
    files.write_identity(
        "",
        &files.authority.issue_with("member", &["127.0.0.1"], |_| {}),
    );
    let secure = [(); 3].map(|()| format!("https://{}", free_address()));
    let restart = |cluster: &mut Cluster, at: usize, urls: &str| {
        cluster.stop(at);
        let mut command = cluster.command(at);
        for (flag, file) in [("trusted-ca", "ca"), ("cert", "cert"), ("key", "key")] {
            command
                .arg(format!("--peer-{flag}-file"))
                .arg(files.path(file));
        }
        cluster.restart_as(at, command.args(["--listen-peer-urls", urls]));
        load.wait_for_all();
    };
    for (at, url) in secure.iter().enumerate() {
        let both = format!("http://{},{url}", cluster.addresses[at].peers);
        restart(&mut cluster, at, &both);
    }
    for (at, url) in secure.iter().enumerate() {
        cluster.change_members(
            "update",
            &json!({"ID": cluster.ids[at].to_string(), "peerURLs": [url]}),
        );
    }
    for (at, url) in secure.iter().enumerate() {
        restart(&mut cluster, at, url);
    }
    assert!(
        cluster
            .list_members()
            .iter()
            .all(|member| member["peerURLs"].to_string().contains("https"))
    );
    check_consistency(&cluster, load);
}
