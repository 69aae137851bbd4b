//! Members that stop, move, or lose their data.

use crate::damage::flip;
use quoin_testkit::manual::{Machines, NAMES, Section};
use quoin_testkit::wait_until;

/// Follows the steps that replace the member `c`.
pub fn replace_third(machines: &mut Machines) {
    let section = Section::of("members.md", "With the Debian package");
    let ([stop, replace, start], [settings]) = (section.blocks("sh"), section.blocks("yaml"));
    machines.follow(2, stop);
    machines.retry(0, replace);
    machines.configure(2, settings);
    machines.follow(2, start);
    machines.retry(2, section.code("quoinctl endpoint health --cluster"));
}

#[test]
fn stopped_members_are_started_again() {
    let mut machines = Machines::cluster();
    machines.kill(2);
    machines.retry(0, "quoinctl put missed by-c");
    (0..2).for_each(|at| machines.kill(at));
    machines.start(2);
    machines.server(2).wait_for_log("'The majority is lost'");
    (0..2).for_each(|at| machines.start(at));
    machines.assert_value("missed", "by-c");
    machines.assert_recovered();
}

#[test]
fn two_members_move_to_other_machines() {
    let mut machines = Machines::cluster();
    let section = Section::of("members.md", "Move a member");
    let [disable, update, copy] = section.blocks("sh");
    let for_second = update
        .replace("update c", "update b")
        .replace("10.0.0.4", "10.0.0.5");
    for (update, from, to) in [(update, 2, 3), (&for_second, 1, 4)] {
        machines.follow(from, disable);
        machines.retry(0, update);
        // The package starts a single server.
        machines.start(to);
        machines.retry(to, "quoinctl endpoint health");
        let locally = format!("cp -a {}", machines.data_dir(from).display());
        machines.follow(
            to,
            &copy.replace("rsync -a 10.0.0.3:/var/lib/quoin/", &locally),
        );
        machines.copy_settings(from, to);
        machines.start(to);
        machines.retry(to, section.code("quoinctl endpoint health --cluster"));
    }
    machines.assert_recovered();
}

#[test]
fn a_member_without_its_disk_or_its_log_is_replaced() {
    let mut machines = Machines::cluster();
    machines.lose_disk(2);
    replace_third(&mut machines);
    machines.assert_recovered();

    machines.kill(2);
    machines.follow(2, "truncate --size 0 /var/lib/quoin/member/*.seg");
    machines.start(2);
    machines.server(2).wait_for_log("'The data is damaged'");
    replace_third(&mut machines);
    machines.assert_recovered();
}

#[test]
fn a_member_repairs_its_tree_file() {
    let mut machines = Machines::cluster();
    machines.stop(1);
    flip(&machines.data_dir(1).join("member/tree"), 0, 8192);
    machines.start(1);
    machines.server(1).wait_for_log("damaged");
    machines.assert_recovered();
}

#[test]
fn a_cluster_is_rebuilt_from_its_survivor() {
    let mut machines = Machines::cluster();
    let section = Section::of("recovery.md", "Recover from quorum loss");
    (1..3).for_each(|at| machines.lose_disk(at));
    wait_until("recover names the survivor", || {
        machines
            .retry(0, "quoinctl recover")
            .contains("Quorum is lost")
    });
    machines.follow(0, "quoinctl snapshot save --allow-stale survivor.db");
    machines.configure(0, section.code("force-new-cluster: true"));
    machines.restart(0);
    machines.assert_value("key", "kept");
    machines.unset(0, "force-new-cluster");
    for (at, name) in NAMES.into_iter().enumerate().skip(1) {
        let add = format!(
            "quoinctl member add {name} --peer-urls http://10.0.0.{}:2380",
            at + 1
        );
        let printed = machines.retry(0, &add);
        let variables = printed
            .lines()
            .filter_map(|line| line.strip_prefix("ETCD_")?.split_once('='));
        for (variable, value) in variables {
            let key = variable.to_lowercase().replace('_', "-");
            machines.configure(at, &format!("{key}: {value}"));
        }
        machines.start(at);
        wait_until("the member has started", || {
            let list = machines.retry(0, section.code("quoinctl member list"));
            list.contains(&format!(", started, {name},"))
        });
    }
    machines.assert_recovered();
}

#[test]
fn a_first_bootstrap_that_waits_points_to_its_own_section() {
    let mut machines = Machines::default();
    let [settings] = Section::of("clusters.md", "On three machines")
        .blocks("yaml")
        .map(str::to_owned);
    machines.configure(0, &settings);
    machines.start(0);
    let line = machines
        .server(0)
        .wait_for_log("the server is not ready after");
    assert!(line.contains("'A new cluster does not start'"), "{line}");
}
