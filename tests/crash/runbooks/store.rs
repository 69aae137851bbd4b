//! Mistakes, a lack of space, and data that differs.

use super::members::replace_third;
use crate::full_disk::SmallDisk;
use crate::long_log::append_committed;
use quoin::api::{PutRequest, Request};
use quoin_data::data_dir::DataDir;
use quoin_testkit::manual::{Machines, Section};
use quoin_testkit::{wait_for, wait_until};
use std::collections::BTreeSet;

#[test]
fn a_deletion_is_undone() {
    let mut machines = Machines::default().bootstrapped();
    let section = Section::of("undo.md", "Undo a change");
    let [mistake_and_undo] = section.blocks("sh");
    machines.follow(0, mistake_and_undo);
    machines.assert_value("/app/mode", "fast");
    machines.with_key().assert_recovered();
}

/// Writes large values until the cluster refuses them.
fn fill(machines: &Machines) {
    let script = "head -c 1000000 /dev/urandom | quoinctl put ballast/$RANDOM$RANDOM";
    wait_until("the store is full", || {
        let said = machines.attempt(0, script).stderr;
        String::from_utf8_lossy(&said).contains("database space exceeded")
    });
}

/// Returns a command with the current revision in place of the word for it.
fn at_current_revision(machines: &Machines, section: &Section, command: &str) -> String {
    let said = machines.retry(0, section.code("quoinctl ping"));
    let (_, rest) = said.split_once("revision ").expect(&said);
    let revision = rest.split(|it: char| !it.is_ascii_digit()).next().unwrap();
    section.code(command).replace("REVISION", revision)
}

#[test]
fn a_full_quota_is_freed() {
    let mut machines = Machines::default();
    (0..3).for_each(|at| machines.configure(at, "quota-backend-bytes: 8000000"));
    machines = machines.bootstrapped().with_key();
    fill(&machines);
    let section = Section::of("troubleshooting.md", "The store has reached its quota");
    machines.follow(0, "quoinctl del ballast/ --prefix");
    machines.follow(
        0,
        &at_current_revision(&machines, &section, "quoinctl compaction REVISION"),
    );
    machines.follow(0, section.code("quoinctl defrag --cluster"));
    machines.follow(0, section.code("quoinctl alarm disarm"));
    machines.assert_recovered();
}

#[test]
fn a_full_disk_is_freed() {
    let mut machines = Machines::default();
    let Some(disk) = SmallDisk::mount(&machines.dir.path().join("lib"), 1200) else {
        return;
    };
    machines.wrapper = disk.wrapper();
    machines = machines.bootstrapped().with_key();
    machines.attempt(0, "cat /dev/zero >/var/lib/other-application");
    fill(&machines);
    let section = Section::of("troubleshooting.md", "The disk is full");
    machines.follow(
        0,
        "quoinctl del ballast/ --prefix; rm /var/lib/other-application",
    );
    let compact = "quoinctl compaction REVISION --physical";
    machines.follow(0, &at_current_revision(&machines, &section, compact));
    for at in 0..3 {
        machines.wait_for_metric(at, |line| line == "quoin_disk_full 0");
    }
    machines.follow(0, section.code("quoinctl alarm disarm"));
    machines.assert_recovered();
}

#[test]
fn a_member_whose_data_differs_is_replaced() {
    let mut machines = Machines::cluster();
    machines.retry(0, "quoinctl endpoint health --cluster");
    // Without a leader's heartbeats, the members would soon campaign, so all end at once.
    wait_until("all logs end with the same entry", || {
        (0..3).for_each(|at| machines.server(at).freeze());
        (0..3).for_each(|at| machines.kill(at));
        let ends = BTreeSet::from_iter((0..3).map(|at| append(&machines, at, None)));
        if ends.len() > 1 {
            (0..3).for_each(|at| machines.start(at));
            machines.assert_value("key", "kept");
        }
        ends.len() == 1
    });
    for (at, value) in ["right", "right", "wrong"].into_iter().enumerate() {
        append(&machines, at, Some(value));
        machines.configure(at, "corrupt-check-time: 1s");
        machines.start(at);
    }
    let section = Section::of("troubleshooting.md", "The data of a member differs");
    let third = wait_for("the third member is listed", || {
        let members = machines.retry(0, "quoinctl member list");
        let mut lines = members.lines();
        let (id, _) = lines.find_map(|line| line.split_once(", started, c,"))?;
        Some(u64::from_str_radix(id, 16).unwrap())
    });
    wait_until("the alarm names the member", || {
        let alarms = machines.retry(0, section.code("quoinctl alarm list"));
        alarms.contains(&format!("{third} alarm:CORRUPT"))
    });
    machines.stop(2);
    machines.retry(0, section.code("quoinctl alarm disarm"));
    replace_third(&mut machines);
    machines.assert_value("disputed", "right");
    machines.assert_recovered();
}

/// Appends a put of this value to the log of a stopped member; returns the term and the index at which it ends.
fn append(machines: &Machines, at: usize, value: Option<&str>) -> (u64, u64) {
    let dir = DataDir::open(&machines.data_dir(at)).unwrap();
    let put = value.map(|value| Request::Put(PutRequest::new(b"disputed", value.as_bytes())));
    append_committed(&dir, &dir, put.into_iter())
}
