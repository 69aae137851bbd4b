//! Storms of well-behaved calls from etcd's Go client (`tests/conformance/go/storm.go`). No call may fail or starve,
//! and each connection must keep renewing its lease.
//!
//! `QUOIN_STORM_SEED` is the first seed of the random storms, and `QUOIN_STORMS` is their number.

use crate::abuse::{take_turn, with_peak_memory};
use crate::programs::{ClientProcess, program};
use crate::server::{Server, from_env};
use crate::{PATIENT, container, start_with};
use quoin_testkit::cluster::Cluster;
use quoin_testkit::wait_until;

const FEW_STREAMS: &str = "--max-concurrent-streams=100";

/// Starts the program with one client.
fn connect(server: &Server) -> Option<ClientProcess> {
    let address = server.address.to_string();
    let mut storm = ClientProcess::start(&program("conformance")?, &[&address, "storm"]);
    storm.command("connect fast");
    Some(storm)
}

fn run(server: &Server, commands: &[impl AsRef<str>]) {
    let _turn = take_turn();
    let Some(mut storm) = connect(server) else {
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
    run(&start_with(&[PATIENT, FEW_STREAMS]), &commands);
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

#[test]
fn a_full_connection_survives_the_timeouts_of_further_calls() {
    let _turn = take_turn();
    let cluster = Cluster::start_with(3, &["--election-timeout=15000"]);
    let leader = cluster.member(cluster.leader());
    let Some(mut storm) = connect(leader) else {
        return;
    };
    let members = cluster.running().map(|at| cluster.member(at));
    let followers = Vec::from_iter(members.filter(|member| member.address != leader.address));
    followers.iter().for_each(|follower| follower.freeze());
    storm.command("start 0 put 4200 1 0");
    wait_until("the connection is full", || {
        leader.metric("etcd_server_proposals_pending") >= 4_000
    });
    storm.command("run 0 get 1500 2 200");
    followers.iter().for_each(|follower| follower.resume());
    storm.command("end");
    storm.end();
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
