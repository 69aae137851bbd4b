//! Restores from backups, archives and disk snapshots.

use crate::damage::{first_leaf, flip};
use quoin_storage::page::PAGE_SIZE;
use quoin_testkit::manual::{Machines, Section, for_member};

const BUMP: u64 = 1_000_000_000;

/// Follows "Restore a cluster"; `adapt` changes its command as another page says.
fn restore_cluster(machines: &mut Machines, adapt: impl Fn(&str) -> String) {
    let section = Section::of("backup.md", "Restore a cluster");
    let [stop, restore, start] = section.blocks("sh");
    for block in [stop, &adapt(restore), start] {
        for at in 0..3 {
            machines.follow(at, &for_member(at, block));
        }
    }
}

fn revision(machines: &Machines) -> u64 {
    let read = machines.retry(0, "quoinctl get key -w json");
    let read: serde_json::Value = serde_json::from_str(&read).unwrap();
    read["header"]["revision"].as_u64().unwrap()
}

#[test]
fn a_cluster_is_restored_from_a_backup_again_and_again() {
    let mut machines = Machines::cluster();
    machines.follow(0, "quoinctl snapshot save backup.db");
    for _ in 0..2 {
        machines.retry(0, "quoinctl put key overwritten; quoinctl put later 1");
        let seen = revision(&machines);
        restore_cluster(&mut machines, str::to_owned);
        machines.assert_value("later", "");
        assert!(revision(&machines) > seen.max(BUMP));
    }
    machines.assert_recovered();
}

#[test]
fn a_cluster_is_restored_from_an_archive() {
    let mut machines = Machines::default().bootstrapped();
    let [archive] = Section::of("archive.md", "Run the archiver")
        .blocks("sh")
        .map(str::to_owned);
    let mut archiver = machines.spawn(0, &archive);
    machines = machines.with_key();
    let restore = format!(
        "archive restore /backup/quoin --revision {}",
        revision(&machines)
    );
    machines.retry(0, &format!("quoinctl {restore} --data-dir probe"));
    machines.retry(0, "quoinctl put key overwritten");
    archiver.terminate();
    (0..3).for_each(|at| machines.lose_disk(at));
    restore_cluster(&mut machines, |block| {
        block.replace("snapshot restore backup.db", &restore)
    });
    assert!(revision(&machines) > BUMP);
    machines.assert_recovered();
}

#[test]
fn a_cluster_is_restored_from_disk_snapshots() {
    let mut machines = Machines::cluster();
    let take_snapshot = |machines: &mut Machines, at: usize| {
        machines.server(at).freeze();
        machines.follow(at, "cp -a /var/lib/quoin /var/lib/snapshot");
        machines.server(at).resume();
    };
    for at in 0..2 {
        take_snapshot(&mut machines, at);
        // Whichever member has led, the last snapshot gets a term that the first lacks.
        machines.restart(at);
        machines.retry(at, "quoinctl put newest 1");
    }
    machines.restart(2);
    machines.retry(2, "quoinctl put newest 2");
    take_snapshot(&mut machines, 2);
    machines.retry(0, "quoinctl put key overwritten");
    (0..3).for_each(|at| machines.stop(at));
    for at in 0..3 {
        machines.follow(
            at,
            "rm -r /var/lib/quoin; mv /var/lib/snapshot /var/lib/quoin",
        );
    }
    machines.start(2);
    machines.start(0);
    machines.assert_value("newest", "2");
    machines.start(1);
    machines.assert_recovered();
}

#[test]
fn a_damaged_single_server_is_rebuilt_or_restored() {
    let mut machines = Machines::default();
    machines.start(0);
    machines = machines.with_key();
    machines.follow(0, "quoinctl snapshot save backup.db");
    let pages = Section::of("troubleshooting.md", "One damaged page on a single server");
    let store = machines.data_dir(0).join("member");
    machines.stop(0);
    flip(
        &store.join("tree"),
        first_leaf(&store).0 * PAGE_SIZE as u64 + 10,
        1,
    );
    let [check, rebuild] = ["quoinctl data check DIR", "quoinctl data rebuild DIR"]
        .map(|command| pages.code(command).replace("DIR", "/var/lib/quoin"));
    assert!(String::from_utf8_lossy(&machines.attempt(0, &check).stderr).contains("data rebuild"));
    machines.follow(0, &rebuild);
    machines.start(0);
    machines.assert_value("key", "kept");

    machines.stop(0);
    flip(&store.join("tree"), 0, 2 * PAGE_SIZE);
    let check = machines.attempt(0, &check);
    assert_eq!(check.status.code(), Some(1), "{check:?}");
    let section = Section::of("backup.md", "Restore");
    let [_, with_package] = section.blocks("sh");
    machines.follow(0, with_package);
    machines.assert_value("key", "kept");
    assert!(revision(&machines) > BUMP);
}

#[test]
fn the_root_password_of_a_cluster_is_reset_with_every_acknowledged_write() {
    let mut machines = Machines::default().bootstrapped();
    let section = Section::of("recovery.md", "In a cluster");
    machines.follow(
        0,
        "echo lost >pw; quoinctl auth setup --root-password-file pw",
    );
    machines.stop(0);
    machines.retry(1, "quoinctl put key kept --user root:lost");
    (1..3).for_each(|at| machines.stop(at));

    let [save] = section.blocks("sh");
    let term_and_index = |at: &usize| {
        let said = machines.retry(*at, &format!("exec 2>&1\n{save}\nmv own.db {at}.db"));
        let line = said.lines().find(|line| line.contains("up to term"));
        Vec::from_iter(
            line.expect(&said)
                .split([' ', ','])
                .flat_map(str::parse::<u64>),
        )
    };
    let newest = [1, 2, 0].into_iter().max_by_key(term_and_index).unwrap();
    machines.follow(0, &format!("mv {newest}.db backup.db"));
    for at in 0..3 {
        machines.configure(
            at,
            section.code("listen-client-urls: http://127.0.0.1:2379"),
        );
    }
    let flags = format!(
        "backup.db {}",
        section.code("--disable-auth --keep-history")
    );
    restore_cluster(&mut machines, |block| block.replace("backup.db", &flags));
    assert!(revision(&machines) < BUMP);
    let passwd = section.code("quoinctl user passwd root");
    machines.retry(0, &format!("echo new | {passwd} --interactive=false"));
    machines.follow(0, section.code("quoinctl auth enable"));
    machines.exports = "export QUOINCTL_USER=root:new".to_owned();
    for at in 0..3 {
        let usual = "listen-client-urls: http://10.0.0.1:2379,http://127.0.0.1:2379";
        machines.configure(at, &for_member(at, usual));
        machines.restart(at);
        machines.retry(at, "quoinctl endpoint health");
    }
    assert!(
        !machines
            .attempt(0, "unset QUOINCTL_USER; quoinctl get key")
            .status
            .success()
    );
    machines.assert_recovered();
}
