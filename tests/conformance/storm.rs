//! Storms of well-behaved calls from etcd's Go client (`tests/conformance/go/storm.go`). No call may fail or starve,
//! and each connection must keep renewing its lease.
//!
//! `QUOIN_STORM_SEED` is the first seed of the random storms, and `QUOIN_STORMS` is their number.

use crate::abuse::{take_turn, with_peak_memory};
use crate::programs::{ClientProcess, program};
use crate::server::{Server, from_env};
use crate::{PATIENT, container, start_with};
use quoin_state::limits;
use quoin_testkit::cluster::Cluster;
use quoin_testkit::limits::within_fixed_limit;
use quoin_testkit::wait_until;
use std::net::SocketAddr;
use std::time::Duration;

const FEW_STREAMS: &str = "--max-concurrent-streams=100";

/// Starts the program with one client.
fn connect(address: SocketAddr) -> Option<ClientProcess> {
    let address = address.to_string();
    let mut storm = ClientProcess::start(&program("conformance")?, &[&address, "storm"]);
    storm.command("connect fast");
    Some(storm)
}

fn run(server: &Server, commands: &[impl AsRef<str>]) {
    run_at(server.address, commands);
}

/// Runs these commands of the program against a server or a proxy, and waits for all their calls.
pub fn run_at(address: SocketAddr, commands: &[impl AsRef<str>]) {
    let _turn = take_turn();
    let Some(mut storm) = connect(address) else {
        return;
    };
    for command in commands {
        println!("{}", command.as_ref());
        storm.command(command.as_ref());
    }
    storm.command("end");
    storm.end();
}

#[test]
fn expensive_reads_starve_neither_renewals_nor_new_watches() {
    let commands = [
        "start 0 newest 300 0 0",
        "run 0 get 1 2 0",
        "start 0 watch 1 3 0",
    ];
    run(&start_with(&[PATIENT]), &commands);
}

#[test]
fn a_flood_of_renewals_is_served_and_starves_no_call() {
    run(&start_with(&[PATIENT]), &["run 0 renew-once 12000 1 0"]);
    let commands = ["start 0 renew-once 200 0 0", "run 0 put 1 20 0"];
    // The flood needs every stream, so the server ends that of the client's own renewals if a stall leaves it idle.
    within_fixed_limit(Duration::from_millis(limits::IDLE_STREAM_MS), || {
        run(&start_with(&[PATIENT, FEW_STREAMS]), &commands);
    });
}

#[test]
fn leaked_streams_are_ended_for_new_ones() {
    let commands = [
        "run 0 leak-watch 1 300 0",
        "run 0 half-close 1 300 0",
        "run 0 leak-renewals 1 110 0",
    ];
    run(&start_with(&[PATIENT, FEW_STREAMS]), &commands);
}

/// Runs `act` on the leader of three members while its followers are frozen.
fn without_quorum(act: impl FnOnce(&mut ClientProcess, &Server)) {
    let _turn = take_turn();
    let cluster = Cluster::start_with(3, &["--election-timeout=15000"]);
    let leader = cluster.member(cluster.leader());
    let Some(mut storm) = connect(leader.address) else {
        return;
    };
    let members = cluster.running().map(|at| cluster.member(at));
    let followers = Vec::from_iter(members.filter(|member| member.address != leader.address));
    followers.iter().for_each(|follower| follower.freeze());
    act(&mut storm, leader);
    followers.iter().for_each(|follower| follower.resume());
    storm.command("end");
    storm.end();
}

#[test]
fn a_full_connection_survives_the_timeouts_of_further_calls() {
    without_quorum(|storm, leader| {
        storm.command("start 0 put 4200 1 0");
        wait_until("the connection is full", || {
            leader.metric("etcd_server_proposals_pending") >= 4_000
        });
        storm.command("run 0 get 1500 2 200");
    });
}

#[test]
fn cancelled_reads_do_not_hold_up_one_that_needs_no_quorum() {
    without_quorum(|storm, _| {
        // Half of these calls are cancelled, and the others reach their deadline.
        storm.command("run 0 get 4200 3 1000");
        storm.command("run 0 local-get 1 1 0");
    });
}

/// Starts these bursts on a second client with a slow link, which must go on renewing its lease. They would take minutes.
fn renews_beside(server: &Server, bursts: &[&str]) {
    let _turn = take_turn();
    let Some(mut storm) = connect(server.address) else {
        return;
    };
    for command in [&["connect narrow"], bursts, &["renew 8"]].concat() {
        storm.command(command);
    }
}

#[test]
fn a_renewal_passes_lists_on_a_slow_link() {
    renews_beside(&start_with(&[PATIENT]), &["start 1 large-get 1000 1 0"]);
}

#[test]
fn a_renewal_passes_puts_that_wait_behind_lists() {
    if let Some((server, _dir)) = container::start(&[PATIENT]) {
        renews_beside(
            &server,
            &[
                "start 1 large-get 4200 1 0",
                "renew 2",
                "start 1 medium-put 2000 1 0",
            ],
        );
    }
}

#[test]
#[ignore = "takes a minute; the simulator runs the same"]
fn uploads_on_a_slow_link_all_end() {
    run(
        &start_with(&[PATIENT]),
        &["connect narrow-up", "run 1 huge-put 40 1 0"],
    );
}

/// That client takes its credit before it writes, so it would overrun a window that the server takes back.
#[test]
fn gos_own_http_client_uploads_many_values_at_once() {
    run(
        &start_with(&[PATIENT]),
        &["connect gigabit", "run 1 http-put 20 3 0"],
    );
}

#[test]
#[ignore = "takes gigabytes; the simulator runs the same"]
fn a_hundred_thousand_watch_streams_open_beside_uploads() {
    let commands = ["start 0 huge-put 40 1 0", "start 0 hold-watch 100000 1 0"];
    run(&start_with(&[PATIENT]), &commands);
}

#[test]
fn a_connection_survives_the_timeouts_of_incomplete_messages() {
    run(&start_with(&[PATIENT]), &["run 0 medium-put 8000 4 50"]);
}

#[test]
fn lists_and_transactions_beyond_the_memory_all_end() {
    let Some((server, _dir)) = container::start(&[PATIENT]) else {
        return;
    };
    let commands = [
        "connect fast",
        "start 0 list 2000 1 0",
        "start 0 list-txn 1000 1 0",
        "start 1 list 1 0 0",
    ];
    let ((), most_kib) = with_peak_memory(&server, || run(&server, &commands));
    assert!(most_kib < container::MEMORY_KIB, "{} MiB", most_kib >> 10);
}

#[test]
fn random_storms_keep_the_promises() {
    let mut commands =
        Vec::from(["connect slow", "connect fast", "connect fast"].map(String::from));
    for seed in (from_env("QUOIN_STORM_SEED", 1)..).take(from_env("QUOIN_STORMS", 2) as usize) {
        commands.extend([format!("random {seed} 100"), "end".into()]);
    }
    run(
        &start_with(&[PATIENT, FEW_STREAMS, "--fronts=2"]),
        &commands,
    );
    if let Some((server, _dir)) = container::start(&[PATIENT]) {
        run(&server, &commands);
    }
}
