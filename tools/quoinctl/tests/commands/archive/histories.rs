//! Wipes, restores, stray servers, merged copies and clocks that jump: each command is right, or lists the
//! choices. The random test reads the same variables as `model`.

use super::contents::restored;
use crate::store::Store;
use crate::workplace::assert_says;
use quoin_state::rng::Rng;
use quoin_testkit::server::from_env;
use quoin_testkit::{Cluster, skip::skip};
use std::collections::BTreeSet;

/// Starts an archiver whose clock is ahead by the seconds in the file `clock`.
fn archive_with_clock(store: &mut Store, flags: &str) -> usize {
    set_clock(store, 0);
    (**store).start(&format!(
        "env LD_PRELOAD=$(faketime -m -f +0 printenv LD_PRELOAD) FAKETIME_TIMESTAMP_FILE=clock FAKETIME_NO_CACHE=1 \
         FAKETIME_DONT_FAKE_MONOTONIC=1 quoinctl archive run archive --interval 100ms {flags}"
    ))
}

fn set_clock(store: &Store, seconds: i64) {
    store.run(&format!("echo {seconds:+} >next; mv next clock"));
}

pub fn has_faketime() -> bool {
    let has = Store::new().attempt("command -v faketime").status.success();
    if !has {
        skip("faketime is missing");
    }
    has
}

/// Sets the key `a`; returns the time at which the archiver has seen that.
fn put(store: &Store, value: &str) -> String {
    let revision = store.client.put("a", value).unwrap().header.revision;
    let newest = "--from archive --chain $(ls archive | grep chain | tail -1) --limit 1 -w json";
    let line = store.wait_for(
        &format!("quoinctl history a {newest} | grep time"),
        &format!("\"revision\":{revision},"),
    );
    serde_json::from_str::<serde_json::Value>(&line).unwrap()["time"].to_string()
}

#[test]
fn a_stray_member_is_never_preferred_and_costs_no_backup() {
    let (mut store, stray) = (Store::start(""), Store::start(""));
    stray.ctl("put a stray; put a stray; put a stray; put a stray");
    let both = format!("--endpoints {},{}", stray.address, store.address);
    store.refusal(
        &format!("quoinctl archive run archive {both}"),
        &["different histories"],
    );
    let archiver = store.archive();
    put(&store, "1");
    store.stop(archiver);
    let archiver = (*store).start(&format!(
        "quoinctl archive run archive --interval 100ms --keep 1s {both}"
    ));
    store.wait_for_log(
        archiver,
        &format!("{} has another history", stray.address),
        1,
    );
    put(&store, "2");
    store.wait_for(
        &format!("quoinctl archive check archive {both}"),
        "same hash at revision 3",
    );

    store.kill(0);
    store.wait_for_log(archiver, "another history begins", 1);
    store.wait_for("ls archive/chain-0002* | grep -v 0001.first", ".first");
    store.refusal(
        "quoinctl archive status archive --prometheus - >&2",
        &["undecided{dir=\"archive\"} 1", "--chain chain-0001"],
    );
    let first = "--chain $(ls archive | grep chain-0001)";
    assert_eq!(restored(&store, first).keys["a"].0, "2");

    store.serve_dir("data");
    store.ctl(&format!("put a 3; archive accept archive {first}"));
    store.wait_for(
        "! ls archive | grep chain-0002 && quoinctl archive status archive",
        "change: revision 4",
    );
    store.stop(archiver);
    assert_eq!(restored(&store, "").keys["a"].0, "3");
}

#[test]
fn members_share_an_id_that_only_a_forced_start_renews() {
    let (mut cluster, mut store) = (Cluster::direct(3).started(), Store::new());
    // The revision is compacted each time, so only the id tells a gap from another history.
    let mut archive = |cluster: &Cluster, at: usize, chains: usize| {
        store.exports += &format!(" QUOINCTL_ENDPOINTS={}", cluster.addresses[at].clients);
        store.wait_for("quoinctl put a 1; quoinctl compaction $(quoinctl put a 2 -w fields | awk '/Revision/ { print $3 }')", "");
        let archiver = store.archive();
        store.wait_for(&format!("ls archive/chain-000{chains}*/*.history"), "");
        store.stop(archiver);
        store.status()["histories"].as_array().unwrap().len()
    };
    assert_eq!([0, 1, 2].map(|at| archive(&cluster, at, at + 1)), [1; 3]);
    (0..3).for_each(|at| cluster.kill(at));
    cluster.restart_as(0, cluster.command(0).arg("--force-new-cluster"));
    assert_eq!(archive(&cluster, 0, 4), 2);
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(archive(&cluster, 0, 5), 2);
}

#[test]
fn a_copy_of_the_data_stays_another_history_although_it_has_the_same_id() {
    let mut store = Store::start("");
    store.kill(0);
    store.run("cp -r data twin; cp -r data forced");
    let compacted = "put a 1; put a 2; put a 3; put a 4; compaction 5";
    for (dir, lines, histories) in [
        ("data", "put a right", 1),
        ("twin", "put a other", 2),
        ("twin", compacted, 2),
        ("forced --force-new-cluster --keep-history", compacted, 3),
        ("forced --force-new-cluster --keep-history", "put a 5", 3),
    ] {
        let server = store.processes.len();
        store.serve_dir(dir);
        store.ctl(lines);
        let archiver = (*store).start("quoinctl archive run archive --interval 100ms --keep 500ms");
        store.wait_for_log(archiver, "saved a snapshot", 2);
        store.stop(archiver);
        store.kill(server);
        let found = &store.status()["histories"];
        assert_eq!(found.as_array().unwrap().len(), histories, "{dir}: {found}");
        let newest = found[0]["chains"].as_array().unwrap().last().unwrap();
        assert_eq!(
            restored(&store, &format!("--chain {newest}")).keys["a"].0,
            "right"
        );
    }
}

#[test]
fn a_time_that_the_clock_has_shown_twice_is_refused() {
    if !has_faketime() {
        return;
    }
    let mut store = Store::start("");
    let archiver = archive_with_clock(&mut store, "");
    let began = std::time::Instant::now();
    let time = put(&store, "first");
    put(&store, "second");
    set_clock(&store, -2 - began.elapsed().as_secs() as i64);
    let restore = format!("quoinctl archive restore archive --data-dir new --time {time}");
    store.wait_for_refusal(&restore, "clock has jumped");
    put(&store, "third");
    store.stop(archiver);
    // Release 0.3.0 writes no markers.
    store.refusal(
        &format!("rm archive/*/*.{{clock,timed}}; {restore}"),
        &["clock has jumped", "--revision 2"],
    );
}

struct Test {
    store: Store,
    stray: Store,
    rng: Rng,
    server: usize,
    archiver: usize,
    /// The number of the server's history, and the histories in the directory `archive`; `copy` has
    /// all.
    history: usize,
    archived: BTreeSet<usize>,
    is_undecided: bool,
    /// Each value of the key, with its time and its history.
    writes: Vec<(String, String, usize)>,
}

impl Test {
    fn write(&mut self) {
        let value = format!("v{}", self.rng.next_u64());
        self.writes
            .push((value.clone(), put(&self.store, &value), self.history));
    }

    fn start_archiver(&mut self, flags: &str) {
        self.archiver = archive_with_clock(&mut self.store, flags);
        self.store.wait_for_log(self.archiver, "archiving", 1);
        self.store
            .wait_for("ls $(ls -d archive/chain* | tail -1)", ".snapshot\n");
        self.archived.insert(self.history);
    }

    /// Starts the server on the data that a script leaves.
    fn replace_server(&mut self, script: &str) {
        self.store.kill(self.server);
        self.store.run(&format!("rm -r data; {script}"));
        self.server = self.store.processes.len();
        self.store.serve_dir("data");
        (self.history, self.is_undecided) = (self.history + 1, true);
    }

    fn compact(&self) {
        let revisions = [(); 3].map(|()| self.store.client.put("b", "").unwrap().header.revision);
        self.store.ctl(&format!("compaction {}", revisions[2]));
    }

    /// Causes a fault while the archiver is down, or a jump of its clock.
    fn fault(&mut self, kind: Fault) {
        let (mut flags, mut skipped) = (String::new(), None);
        match kind {
            Fault::Compaction => self.compact(),
            Fault::LostArchive => {
                self.store.run("rm -r archive");
                (self.archived, self.is_undecided) = (BTreeSet::new(), false);
            }
            Fault::StrayServer => flags = format!("--endpoints {},$a,$a", self.stray.address),
            Fault::Wipe => self.replace_server(""),
            Fault::Restore => {
                self.store.ctl("snapshot save backup.db");
                self.replace_server("quoinctl snapshot restore backup.db --data-dir data --bump-revision 1000 --mark-compacted");
            }
            _ => {}
        }
        self.start_archiver(&flags);
        self.write();
        if let Fault::ClockJump(seconds) = kind {
            put(&self.store, "at the last right time");
            set_clock(&self.store, seconds);
            put(&self.store, "at a wrong time");
            skipped = Some(self.store.run("date +%FT%T.%N%:z"));
            put(&self.store, "after the time that is asked for");
            set_clock(&self.store, 0);
        }
        self.write();
        self.write();
        self.store.stop(self.archiver);
        if let Some(time) = skipped {
            let restore = "quoinctl archive restore archive --data-dir new --chain $(ls archive | grep chain | tail -1)";
            self.store
                .refusal(&format!("{restore} --time {time}"), &["clock has jumped"]);
        }
        if let Fault::Accept = kind {
            self.store
                .ctl("archive accept archive --chain $(ls archive | grep chain | tail -1)");
            self.is_undecided = false;
        }
    }

    /// Runs a command; returns false if it has asked for a history.
    #[track_caller]
    fn says(&self, script: &str, expected: &str) -> bool {
        let output = self.store.attempt(&format!("exec 2>&1; {script}"));
        let said = String::from_utf8_lossy(&output.stdout);
        let expected = if output.status.success() {
            expected
        } else {
            "\n  --chain chain-"
        };
        assert!(
            said.contains(expected),
            "{script}: no '{expected}' in: {said}"
        );
        output.status.success()
    }

    fn restores(&self, dir: &str, flags: &str, value: &str) -> bool {
        let read = "quoinctl data save new new.db; rm -r new; grep -aoE 'v[0-9]+' new.db";
        self.says(
            &format!("quoinctl archive restore {dir} --data-dir new {flags}; {read}"),
            value,
        )
    }

    fn check(&mut self) {
        self.store.run("mkdir -p copy; cp -r archive/. copy");
        let (value, time, _) = self.writes.last().unwrap();
        for dir in ["archive", "copy"] {
            let answers = [
                self.says(&format!("quoinctl archive status {dir}"), "complete up to"),
                self.says(&format!("quoinctl archive check {dir}"), "same hash"),
                self.says(
                    &format!("quoinctl history a --from {dir} --limit 1"),
                    &format!("+ {value}"),
                ),
                self.restores(dir, "", value),
                self.restores(dir, &format!("--time {time}"), value),
            ];
            // The copy may have histories that no decision knows.
            let may_ask = dir == "copy" && self.archived.len() <= self.history;
            assert!(
                answers[..4] == [!self.is_undecided; 4] || may_ask && answers[..4] == [false; 4],
                "{dir}: {answers:?}"
            );
            assert!(answers[4] || !answers[0], "{dir}: a time is refused");
            let revision = self.store.client.get("a").unwrap().header.revision;
            assert!(self.says(
                &format!("quoinctl undo --from {dir} --time {time}..{time} --dry-run"),
                &format!("revision {revision}:")
            ));
        }
        let random = self.rng.below(self.writes.len() as u64) as usize;
        for (value, time, history) in [random, self.writes.len() - 3].map(|at| &self.writes[at]) {
            let is_restored = self.restores("copy", &format!("--time {time}"), value);
            assert!(is_restored || self.history > 0, "history {history}");
        }
    }
}

#[test]
fn every_command_is_right_or_asks_after_random_faults() {
    if !has_faketime() {
        return;
    }
    let (rounds, seed) = (
        from_env("QUOIN_CRASH_ROUNDS", 12),
        from_env("QUOIN_CRASH_SEED", 20261229),
    );
    println!("QUOIN_CRASH_SEED={seed} QUOIN_CRASH_ROUNDS={rounds}");
    let mut test = Test {
        store: Store::start(""),
        stray: Store::start(""),
        rng: Rng::new(seed),
        server: 0,
        archiver: 0,
        history: 0,
        archived: BTreeSet::new(),
        is_undecided: false,
        writes: Vec::new(),
    };
    test.fault(Fault::None);
    for round in 0..rounds {
        let kind = if round < 8 { round } else { test.rng.below(8) };
        let kind = FAULTS[kind as usize];
        println!("fault {kind:?}");
        test.fault(kind);
        test.check();
    }
}

#[test]
fn history_shows_the_times_that_undo_takes_also_after_a_gap() {
    let mut store = Store::start("");
    let archiver = store.archive();
    store.wait_for_archive();
    store.ctl("put gone old; del gone");
    let [_, first, last] = ["right", "wrong", "worse"].map(|value| put(&store, value));
    store.stop(archiver);
    store.ctl("put b 1; put b 2; put b 3; compaction 9 --physical");
    store.archive();
    assert_eq!(store.wait_for_archive(), 2);
    assert_says(
        &store.ctl("history '' --prefix --from archive --time '1h ago..' --endpoints 127.0.0.1:1"),
        &[
            "3: 1 deleted",
            first.trim_matches('"'),
            "revisions 7 to 8",
            "9: 1 written before 20",
        ],
    );
    store.refusal(
        "quoinctl undo --from archive --time '1h ago..' -y",
        &["lacks the time"],
    );
    let printed = store.run(&format!(
        "quoinctl undo --from archive --time {first}..{last} -y --allow-inexact -w json"
    ));
    let report: serde_json::Value = serde_json::from_str(&printed).unwrap();
    assert!(
        report["first_revision"] == 5
            && report["undone"] == 1
            && report["keys"][0]["key"] == "YQ==",
        "{report}"
    );
    store.ctl("undo gone --from archive -y --allow-inexact");
    assert_eq!(store.all(), "a right b 3 gone old");
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    None,
    Compaction,
    LostArchive,
    ClockJump(i64),
    StrayServer,
    Wipe,
    Restore,
    Accept,
}

const FAULTS: [Fault; 8] = [
    Fault::Compaction,
    Fault::LostArchive,
    Fault::ClockJump(3600),
    Fault::ClockJump(-3600),
    Fault::StrayServer,
    Fault::Wipe,
    Fault::Restore,
    Fault::Accept,
];
