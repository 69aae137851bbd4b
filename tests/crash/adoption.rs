//! Tests starts on the files of etcd, and on a directory `member` that a tool has replaced.

use crate::link::OpenLink as _;
use crate::member_directory::{self, move_store_out};
use crate::server::ports::free_address;
use crate::server::{Server, refused, under};
use crate::startup::assert_refused;
use crate::two_users::call;
use quoin_data::data_dir::Steps;
use quoin_data::data_dir::layout::is_marked;
use quoin_data::data_dir::member_directory::read_identity;
use quoin_data::data_dir::restore::{RestoreOptions, restore};
use quoin_server::data_dir::adoption::{Conversion, adopt};
use quoin_storage::disk::RealDisk;
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::{self, TreeOptions};
use quoin_testkit::seccomp::forbid;
use quoin_testkit::{Etcd, Process, retry, succeed};
use serde_json::Value;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::Deref;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

const NOT_CONVERTED: &str = "The data of etcd cannot be converted";
const OTHER_DIRECTORY: &str = "The folder member does not fit the data";

/// A directory with `etcd`, the directory of a stopped etcd, and `etcd.db`, a snapshot of it.
struct Fixture {
    root: member_directory::Fixture,
    etcd: Etcd,
    /// What etcd has served.
    expected: Value,
}

impl Deref for Fixture {
    type Target = member_directory::Fixture;

    fn deref(&self) -> &Self::Target {
        &self.root
    }
}

impl Fixture {
    fn new() -> Option<Fixture> {
        Etcd::find().map(Fixture::with)
    }

    fn with(etcd: Etcd) -> Fixture {
        let root = member_directory::Fixture::new();
        let server = etcd.start(&root.path("etcd"), &["--initial-cluster-token=t"]);
        let ctl = |line: &str| etcd.ctl(server.address, line);
        for line in ["put k1 a", "put k1 b", "put k2 c", "del k2"] {
            ctl(line);
        }
        // etcd 3.4 does not store the index of these entries.
        ctl("compaction 3 --physical");
        ctl("lease grant 9000");
        ctl(&format!("snapshot save {}", root.path("etcd.db").display()));
        let expected = etcd.describe(server.address);
        server.stop();
        Fixture {
            root,
            etcd,
            expected,
        }
    }

    fn start(&self, dir: &str, flags: &[&str]) -> Server {
        Server::start_as(&mut self.quoin(dir, flags))
    }

    /// Creates a store of quoin whose only key is `old`.
    fn create_old(&self, dir: &str, flags: &[&str]) {
        let server = self.start(dir, flags);
        server.link().put(b"old", b"x").expect("it serves");
    }

    /// Like [`Fixture::create_old`], with the store beside the directory `member`.
    fn create_beside(&self, dir: &str, flags: &[&str]) {
        self.create_old(dir, flags);
        move_store_out(&self.path(dir));
    }

    /// Restores the same keys with etcdutl to `by-etcd`, with quoin to `by-quoin`, and as 0.2.0 does to
    /// `by-release`.
    fn restore_both(&self) {
        self.etcd
            .restore(&self.path("etcd.db"), &self.path("by-etcd"), &[]);
        self.run("cp -r by-etcd source");
        let (server, file) = (
            self.start("source", &["--snapshot-format=quoin"]),
            self.path("quoin.db"),
        );
        let save = format!("snapshot save {}", file.display());
        self.etcd.ctl(server.address, &save);
        let (mut file, dir) = (File::open(file).expect("a backup"), self.path("by-quoin"));
        restore(&mut file, &dir, &RestoreOptions::default()).expect("it is sound");
        self.run("cp -r by-quoin by-release");
        move_store_out(&self.path("by-release"));
        self.run("mkdir by-release/member/restored");
        self.run("ln by-release/tree by-release/identity by-release/member/restored");
    }

    fn replace_member(&self, dir: &str, source: &str) {
        self.run(&format!("rm -r {dir}/member"));
        self.run(&format!("cp -r {source}/member {dir}/member"));
    }

    #[track_caller]
    fn assert_restored(&self, server: &Server) {
        let found = self.etcd.describe(server.address);
        for part in ["/header/revision", "/kvs", "/hash", "/leases"] {
            assert_eq!(found.pointer(part), self.expected.pointer(part), "{part}");
        }
    }

    #[track_caller]
    fn assert_left_alone(&self, dir: &str, what: &str, section: &str) {
        let before = files(&self.path(dir));
        assert_refused(refused(&mut self.quoin(dir, &[])), what, section);
        assert_eq!(files(&self.path(dir)), before);
    }

    #[track_caller]
    fn assert_etcd_fails(&self, dir: &str) {
        let mut command = self
            .etcd
            .command(&self.path(dir), quoin_testkit::free_address());
        let (code, said) = refused(&mut command);
        assert!(code != Some(0) && said.contains("member/snap"), "{said}");
    }
}

/// Returns the name, inode, length and time of the last change of each file below `dir`.
pub fn files(dir: &Path) -> BTreeSet<(String, u64, u64, i64, i64)> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let entry = entry.expect("an entry");
        let it = entry.metadata().expect("an entry");
        let name = entry.file_name().into_string().expect("text");
        if it.is_dir() {
            found.extend(files(&entry.path()))
        } else {
            found.insert((name, it.ino(), it.len(), it.mtime(), it.mtime_nsec()));
        }
    }
    found
}

fn has_old(server: &Server) -> bool {
    !server.link().all(b"o").expect("it serves").0.is_empty()
}

fn check_swap(fixture: &Fixture) {
    let before = files(&fixture.path("etcd"));
    let server = fixture.start("etcd", &[]);
    let said = server.start_log.concat();
    assert!(said.contains("converted etcd's data") && !said.contains("API version 2"));
    assert_eq!(fixture.etcd.describe(server.address), fixture.expected);
    assert_eq!(files(&fixture.path("etcd/etcd.1")), before);
    assert_eq!(server.link().put(b"old", b"x").expect("it serves"), 6);
    server.kill();
    fixture.assert_etcd_fails("etcd");
    assert!(has_old(&fixture.start("etcd", &[])));
    let back = fixture.etcd.start(&fixture.path("etcd/etcd.1"), &[]);
    assert_eq!(fixture.etcd.describe(back.address), fixture.expected);
}

#[test]
fn a_stopped_etcd_is_converted_and_its_files_still_serve() {
    if let Some(fixture) = Fixture::new() {
        check_swap(&fixture);
    }
}

#[test]
fn so_is_an_old_etcd() {
    if let Some(etcd) = Etcd::find_old() {
        check_swap(&Fixture::with(etcd));
    }
}

/// Its database keeps the member of the old cluster.
#[test]
fn etcd_3_4_is_converted_long_after_a_restore_under_another_url() {
    let Some(etcd) = Etcd::find_old() else { return };
    let fixture = Fixture::with(etcd);
    let (etcd, own) = (&fixture.etcd, "http://localhost:1");
    // Only Debian's etcdctl restores as etcd 3.4 does.
    fixture.run(&format!(
        "/usr/bin/etcdctl snapshot restore etcd.db --data-dir moved --initial-cluster default={own} \
         --initial-advertise-peer-urls {own}"
    ));
    let server = etcd.start(&fixture.path("moved"), &[]);
    // etcd logs this change, and then refuses it.
    let twin = serde_json::json!({"peerURLs": [own], "isLearner": true});
    call(server.address, "", "cluster/member/add", &twin).expect_err("the URL is in use");
    // The first file of the WAL ends after 64 MB.
    let large = serde_json::json!({"key": "bGFyZ2U=", "value": "A".repeat(1_600_000)});
    for _ in 0..56 {
        call(server.address, "", "kv/put", &large).expect("it is written");
    }
    etcd.ctl(server.address, "put k3 d");
    let expected = etcd.describe(server.address);
    server.stop();
    fixture.run("cp -r moved grown");
    assert_eq!(etcd.describe(fixture.start("moved", &[]).address), expected);

    let server = etcd.start(&fixture.path("grown"), &[]);
    etcd.ctl(
        server.address,
        "member add b --learner --peer-urls=http://localhost:2",
    );
    server.stop();
    fixture.assert_left_alone("grown", "one of 2 members", NOT_CONVERTED);
}

#[test]
fn the_swap_refuses_to_leave_keys_of_api_version_2_behind() {
    let Some(etcd) = Etcd::find_old() else { return };
    let fixture = Fixture::with(etcd);
    // The first keys reach a snapshot, and the others only the WAL.
    for (count, requests) in [
        (
            "1",
            &[
                "PUT a",
                "PUT gone/b",
                "PUT gone/c/d",
                "PUT gone2",
                "PUT last",
            ][..],
        ),
        (
            "100000",
            &[
                "PUT a",
                "POST queue",
                "PUT _hidden",
                "DELETE gone?recursive=true",
            ],
        ),
        (
            "100000",
            &[
                "PUT directory?dir=true",
                "PUT absent?prevExist=true",
                "DELETE last",
            ],
        ),
    ] {
        let flags = ["--enable-v2", "--snapshot-count", count];
        let server = fixture.etcd.start(&fixture.path("etcd"), &flags);
        for request in requests {
            let request = request.replace(' ', &format!(" {}/v2/keys/", server.address));
            fixture.run(&format!(
                "set -f; curl --silent --noproxy * -d value=x -X {request}"
            ));
        }
        server.stop();
    }
    for what in ["up to 4 keys of etcd's API version 2", "--without-v2-keys"] {
        fixture.assert_left_alone("etcd", what, NOT_CONVERTED);
    }
    fixture.assert_restored(&fixture.start("etcd", &["--without-v2-keys"]));
}

#[test]
fn what_is_not_safe_is_refused_until_the_advice_is_followed() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let (etcd, dir) = (&fixture.etcd, fixture.path("etcd"));
    let server = etcd.start(&dir, &["--backend-batch-interval=1h"]);
    let refusal = refused(&mut fixture.quoin("etcd", &[]));
    assert_refused(refusal, "etcd is still running", NOT_CONVERTED);
    etcd.ctl(server.address, "put old x");
    drop(server);
    fixture.assert_left_alone("etcd", "WAL is ahead", NOT_CONVERTED);

    let server = etcd.start(&dir, &[]);
    let add = format!(
        "member add b --learner --peer-urls=http://{}",
        free_address()
    );
    etcd.ctl(server.address, &add);
    server.stop();
    fixture.assert_left_alone("etcd", "one of 2 members", NOT_CONVERTED);

    etcd.start(&dir, &["--force-new-cluster"]).stop();
    assert!(has_old(&fixture.start("etcd", &[])));
}

#[test]
fn a_restored_cluster_keeps_its_ids_and_so_does_its_last_member() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let etcd = &fixture.etcd;
    let members = ["a", "b"].map(|name| (name, format!("http://{}", free_address())));
    let [(_, a), (_, b)] = &members;
    let list = format!("--initial-cluster=a={a},b={b}");
    for (name, url) in &members {
        let flags = ["--name", name, "--initial-advertise-peer-urls", url, &list];
        etcd.restore(&fixture.path("etcd.db"), &fixture.path(name), &flags);
    }
    fixture.run("cp -r a alone");
    let alone = etcd.start(&fixture.path("alone"), &["--force-new-cluster"]);
    let expected = etcd.describe(alone.address);
    alone.stop();
    for _ in 0..2 {
        assert_eq!(etcd.describe(fixture.start("alone", &[]).address), expected);
    }
    let starting = members.each_ref().map(|(name, url)| {
        Process::start(&mut fixture.quoin(name, &["--name", name, "--listen-peer-urls", url]))
    });
    let servers = starting.map(Server::ready);
    assert_eq!(etcd.describe(servers[0].address), expected);
    retry(|| servers[0].client().put("old", "x"));
    assert!(has_old(&servers[1]));
}

#[test]
fn a_replaced_member_directory_restores_the_backup() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.restore_both();
    let sources = ["by-etcd", "by-release", "by-quoin"];
    for (dir, flags) in [
        ("plain", &[][..]),
        ("nested", &["--wal-dir=nested/member/wal"]),
        ("apart", &["--wal-dir=log"]),
    ] {
        fixture.create_old(dir, flags);
        // The same directory restores the backup each time.
        for (source, is_beside) in sources.iter().flat_map(|it| [(it, true), (it, false)]) {
            if is_beside {
                move_store_out(&fixture.path(dir));
            }
            fixture.replace_member(dir, source);
            let server = fixture.start(dir, flags);
            assert!(!has_old(&server), "{dir} {source}");
            fixture.assert_restored(&server);
            server.link().put(b"old", b"x").expect("it serves");
            assert!(fixture.path(dir).join("member/tree").exists());
        }
        assert!(has_old(&fixture.start(dir, flags)), "{dir}");
    }
    assert!(has_old(&fixture.start("plain/quoin.3", &[])));
    assert!(has_old(
        &fixture.start("apart/quoin.1", &["--wal-dir=log/quoin.1"])
    ));

    // The restored directory itself serves, and a copy of its `member` restores it again, with a new
    // number by which other members would notice that.
    for dir in ["by-quoin", "by-release"] {
        fixture.assert_etcd_fails(dir);
        fixture.run(&format!("cp -rT {dir} {dir}.saved"));
        fixture.create_old(dir, &[]);
        assert!(!fixture.path(dir).join("quoin.1").exists());
        let guard = || fs::read(fixture.path(dir).join("member/snap")).expect("a guard");
        let before = guard();
        fixture.replace_member(dir, &format!("{dir}.saved"));
        fixture.assert_restored(&fixture.start(dir, &[]));
        assert_ne!(guard(), before);
    }
}

#[test]
fn a_member_directory_that_is_no_backup_is_never_adopted() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    for dir in ["data", "other"] {
        fixture.create_beside(dir, &[]);
    }
    fixture.replace_member("data", "other");
    fixture.assert_left_alone("data", "another quoin store", OTHER_DIRECTORY);
    fixture.run("mkdir new");
    fixture.run("cp -r other/member new");
    fixture.assert_left_alone("new", "another quoin store", OTHER_DIRECTORY);

    fixture.run("rm -r data/member");
    fixture.etcd.start(&fixture.path("data"), &[]).stop();
    fixture.assert_left_alone("data", "empty store", OTHER_DIRECTORY);
    // Releases have written no guard.
    let accident = fixture.etcd.start(&fixture.path("data"), &[]);
    fixture.etcd.ctl(accident.address, "put one key");
    accident.stop();
    fixture.assert_left_alone("data", "not a restored backup", OTHER_DIRECTORY);
    fixture.run("rm data/guarded");
    fixture.assert_left_alone("data", "has not replaced", OTHER_DIRECTORY);
    fixture.replace_member("data", "etcd");
    fixture.assert_left_alone("data", "has not replaced", OTHER_DIRECTORY);

    fixture.run("rm -r data/member");
    assert!(has_old(&fixture.start("data", &[])));
    fixture.assert_etcd_fails("data");
}

#[test]
fn an_etcd_that_was_started_without_the_guard_replaces_nothing() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.create_old("data", &[]);
    fixture.assert_etcd_fails("data");
    fixture.run("rm data/member/snap");
    fixture.etcd.start(&fixture.path("data"), &[]).stop();
    fixture.assert_left_alone("data", "to keep the store", OTHER_DIRECTORY);
    fixture.run("rm -r data/member/snap data/member/wal");
    assert!(has_old(&fixture.start("data", &[])));
    fixture.assert_etcd_fails("data");
}

#[test]
fn a_refusal_warns_of_the_log_in_the_directory() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let nested = ["--wal-dir=data/member/wal"];
    fixture.create_beside("data", &nested);
    fixture.create_old("other", &[]);
    fixture.run("cp other/member/snap data/member/snap");
    let refusal = refused(&mut fixture.quoin("data", &nested));
    assert_refused(refusal, "member/wal/log-* are quoin's log", OTHER_DIRECTORY);
}

#[test]
fn the_log_stays_on_the_disk_on_which_etcd_had_it() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    for (dir, log) in [("a", "a/member/wal"), ("b", "b.log"), ("c", "c/member/wal")] {
        fixture.run(&format!("cp -r etcd {dir}"));
        let disk = fixture.path(&format!("{dir}.log"));
        if dir != "a" {
            fs::rename(fixture.path(dir).join("member/wal"), &disk).expect("it is ours");
            fixture.assert_left_alone(dir, "--wal-dir", "belongs to another program");
        }
        if dir == "c" {
            symlink(&disk, fixture.path(log)).expect("a link");
        }
        for _ in 0..2 {
            let server = fixture.start(dir, &["--wal-dir", log]);
            assert_eq!(fixture.etcd.describe(server.address), fixture.expected);
        }
        assert!(fixture.path(log).join("log-000001.seg").exists());
        assert_eq!(disk.join("etcd.1").exists(), dir != "a");
        assert_eq!(disk.join("log-000001.seg").exists(), dir != "a");
    }
}

fn stored_revision(dir: &Path) -> i64 {
    let options = TreeOptions {
        reserve_file_bytes: 0,
        ..TreeOptions::default()
    };
    let disk = Arc::new(RealDisk::open_existing(dir).expect("a directory"));
    let (writer, _shared) = tree::open(disk, "tree", options).expect("it is sound");
    Meta::decode(writer.user_data()).expect("sound").revision
}

/// Interrupts the adoption in a copy of `case` at each step in turn, and the next one, too.
fn crash_everywhere(fixture: &Fixture, case: &str) {
    let (dir, log) = (fixture.path("copy/data"), fixture.path("copy/log"));
    for steps in 0.. {
        fixture.run("rm -rf copy");
        fixture.run(&format!("cp -al {case} copy"));
        let mut old = files(&fixture.path("copy"));
        if dir.join("member/restored").exists() {
            let restored = files(&dir.join("member/restored"));
            old.retain(|file| !restored.contains(file) && file.0 != "snap");
        }
        let mut marker = files(&dir);
        let inode = dir.join("identity").metadata().map(|it| it.ino()).ok();
        marker.retain(|file| is_marked(&dir) && Some(file.1) == inode);
        let run = |steps: u32| {
            adopt(
                &dir,
                Some(&log),
                Conversion::default(),
                Steps(&limited_steps(steps)),
            )
        };
        let is_whole = run(steps).is_ok();
        let member = dir.join("member");
        let is_etcd_intact = member.join("snap/db").exists() && member.join("wal").exists();
        assert!(is_etcd_intact || member.join("snap").is_file(), "{steps}");
        let _ = run(steps % 7);
        run(u32::MAX).unwrap_or_else(|error| panic!("{case} after {steps} steps: {error}"));

        let mut kept = BTreeSet::new();
        for name in [
            "data/etcd.1",
            "data/quoin.1",
            "data/member/quoin.1",
            "log/quoin.1",
        ] {
            let aside = fixture.path("copy").join(name);
            if aside.exists() {
                kept.extend(files(&aside));
            }
        }
        old.retain(|file| file.0 != "guarded" && !marker.contains(file));
        assert_eq!(kept, old, "{case} after {steps} steps");
        assert!(is_marked(&dir) && read_identity(&member).expect("sound").is_some());
        assert!(!dir.join("member.new").exists() && !member.join("restored").exists());
        assert_eq!(stored_revision(&member), 5, "{case} after {steps} steps");
        if is_whole {
            assert!(steps > 15, "{case} was not interrupted");
            return fixture.assert_restored(&fixture.start("copy/data", &["--wal-dir=copy/log"]));
        }
    }
}

/// Returns the function of [`Steps`] that allows this many.
pub fn limited_steps(steps: u32) -> impl Fn() -> bool {
    let left = Cell::new(steps);
    move || left.replace(left.get().saturating_sub(1)) > 0
}

/// Returns whether this process runs nothing but the test with this name; otherwise runs it in one that
/// does. A test that locks directories needs that: the children of other tests would inherit its locks
/// for a moment.
pub fn in_own_process(test: &str) -> bool {
    const ALONE: &str = "QUOIN_TEST_ALONE";
    let is_alone = std::env::var_os(ALONE).is_some();
    if !is_alone {
        let mut alone = Command::new(std::env::current_exe().expect("this program"));
        // These tests interrupt steps and cut no power, so their many syncs return at once.
        under(
            &mut alone,
            forbid(&[libc::SYS_fsync, libc::SYS_fdatasync], 0),
        );
        let report = succeed(alone.args(["--exact", test]).env(ALONE, "1"));
        assert!(report.contains(" 1 passed"), "{report}");
    }
    is_alone
}

#[test]
fn a_crash_at_any_step_loses_nothing() {
    let Some(etcd) = Etcd::find() else { return };
    if in_own_process("adoption::a_crash_at_any_step_loses_nothing") {
        crash_in_each_case(&Fixture::with(etcd));
    }
}

fn crash_in_each_case(fixture: &Fixture) {
    fixture.restore_both();
    fixture.run("mkdir -p first/log");
    fixture.run("mv etcd first/data");
    crash_everywhere(fixture, "first");
    fixture.create_old("later/data", &["--wal-dir=later/log"]);
    fixture.run("cp -r later inside");
    move_store_out(&fixture.path("later/data"));
    for source in ["by-etcd", "by-release"] {
        fixture.replace_member("later/data", source);
        crash_everywhere(fixture, "later");
    }
    fixture.run("cp -r by-release/member inside/data");
    crash_everywhere(fixture, "inside");
}

#[test]
fn a_backup_that_a_copy_has_left_over_replaces_nothing() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.restore_both();
    fixture.run("cp -a by-release copy");
    fixture.run("touch by-release/member/restored/stray");
    fixture.create_old("by-release", &[]);
    assert!(has_old(&fixture.start("by-release", &[])));
    fixture.run("cp -a --remove-destination by-release/. copy");
    fixture.assert_left_alone("copy", "left over", OTHER_DIRECTORY);
    fixture.run("rm -r copy/member/restored");
    assert!(has_old(&fixture.start("copy", &[])));
}

#[test]
fn neither_end_of_a_move_is_served() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.run("mkdir new");
    fixture.run("touch new/migration.db");
    fixture.assert_left_alone(
        "new",
        "unfinished 'quoinctl migrate'",
        "cannot be converted",
    );
    let etcd = fixture.etcd.start(&fixture.path("etcd"), &[]);
    let alarm = serde_json::json!({"action": "ACTIVATE", "memberID": "7", "alarm": "CORRUPT"});
    call(etcd.address, "", "maintenance/alarm", &alarm).expect("it is raised");
    etcd.stop();
    fixture.assert_left_alone("etcd", "the CORRUPT alarm", NOT_CONVERTED);
}
