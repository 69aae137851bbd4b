//! Tests what scripts do with the directory `member`, and the move of a store into it.

use crate::adoption::{files, in_own_process, limited_steps};
use crate::link::OpenLink as _;
use crate::server::{Server, command, refused};
use crate::startup::assert_refused;
use quoin_data::data_dir::layout::Layout;
use quoin_data::data_dir::member_directory::read_identity;
use quoin_data::data_dir::relocation::move_store;
use quoin_data::data_dir::{DataDir, Steps};
use quoin_server::data_dir::adoption::{Conversion, adopt};
use quoin_server::data_dir::log_directory::Directories;
use quoin_testkit::succeed;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const APART: &[&str] = &["--wal-dir=log"];
const OTHER_DIRECTORY: &str = "The folder member does not fit the data";

/// Gives a data directory the layout in which 0.2.0 leaves it.
pub fn move_store_out(dir: &Path) {
    for entry in fs::read_dir(dir.join("member")).expect("a directory") {
        let entry = entry.expect("an entry");
        if entry.path().is_file() && entry.file_name() != "snap" {
            fs::rename(entry.path(), dir.join(entry.file_name())).expect("it is ours");
        }
    }
    fs::write(dir.join("guarded"), "").expect("it is ours");
}

/// A directory in which servers and scripts run.
pub struct Fixture(TempDir);

impl Fixture {
    pub fn new() -> Fixture {
        Fixture(tempfile::tempdir().expect("a directory"))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    #[track_caller]
    pub fn run(&self, script: &str) {
        succeed(
            Command::new("sh")
                .args(["-ec", script])
                .current_dir(&self.0),
        );
    }

    pub fn quoin(&self, dir: &str, flags: &[&str]) -> Command {
        let mut command = command(Path::new(dir));
        command.current_dir(&self.0).args(flags);
        command
    }

    /// Starts a server, checks its keys, which are single letters, and adds one.
    #[track_caller]
    fn serve(&self, dir: &str, flags: &[&str], expected: &str, new: &str) -> Server {
        let server = Server::start_as(&mut self.quoin(dir, flags));
        let (pairs, _) = server.link().all(b"k").expect("it serves");
        let found: Vec<u8> = pairs.iter().map(|pair| pair.key[1]).collect();
        assert_eq!(String::from_utf8_lossy(&found), expected, "{dir} {flags:?}");
        let key = format!("k{new}");
        server.link().put(key.as_bytes(), b"").expect("it serves");
        server
    }

    /// Puts the directory `member` of the directory `from` in the place of that of `d`.
    fn replace_member(&self, from: &str) {
        self.run(&format!("rm -rf d/member; cp -r {from}/member d"));
    }
}

#[test]
fn an_archive_of_a_stopped_server_starts_wherever_the_log_was_and_is() {
    for flags in [
        &[][..],
        APART,
        &["--wal-dir=d/member/wal"],
        &["--wal-dir=d"],
    ] {
        let fixture = Fixture::new();
        fixture.serve("d", flags, "", "a").stop();
        fixture.run("tar cSf backup.tar -C d member");
        for (dir, flags) in [("x", &[][..]), ("y", &["--wal-dir=y.log"])] {
            fixture.run(&format!("mkdir {dir}; tar xf backup.tar -C {dir}"));
            fixture.serve(dir, flags, "a", "b").kill();
            fixture.serve(dir, flags, "ab", "c").kill();
            assert!(fixture.path(dir).join("identity").exists());
            fixture.run(&format!("rm -r {dir}"));
        }
    }
}

#[test]
fn a_newer_or_older_log_is_set_aside_and_never_comes_back() {
    let fixture = Fixture::new();
    fixture.serve("d", APART, "", "a").stop();
    fixture.run("cp -r d first");
    fixture.serve("d", APART, "a", "b").stop();
    fixture.run("cp -r d second; test ! -e log/quoin.1");
    fixture.serve("d", APART, "ab", "c").kill();
    fixture.run("mv d killed; mkdir d");
    for (from, keys, aside) in [("first", "a", "quoin.1"), ("second", "ab", "quoin.2")] {
        let before = files(&fixture.path("log"));
        fixture.replace_member(from);
        let server = fixture.serve("d", APART, keys, "z");
        server.assert_start_logged(aside);
        server.kill();
        assert!(files(&fixture.path("log")).is_superset(&before));
    }
    // This log continues the tree file, but lacks the last write.
    let refusal = refused(&mut fixture.quoin("d", &["--wal-dir=log/quoin.1"]));
    assert_eq!(refusal.0, Some(1), "{refusal:?}");
    fixture.serve("d", APART, "abz", "z").kill();
    // After a kill, the directory alone lacks writes.
    assert_eq!(
        refused(&mut fixture.quoin("killed", &["--wal-dir=new"])).0,
        Some(1)
    );
    fixture.serve("killed", &["--wal-dir=log/quoin.1"], "abc", "z");
}

#[test]
fn a_record_from_an_earlier_stop_undoes_nothing() {
    let fixture = Fixture::new();
    fixture.serve("d", APART, "", "a").stop();
    fixture.run("cp d/member/stopped.wal .");
    fixture.serve("d", APART, "a", "b").stop();
    fixture.serve("d", APART, "ab", "c").kill();
    fixture.run("echo damaged >d/member/stopped.wal");
    let refusal = refused(&mut fixture.quoin("d", APART));
    assert_refused(refusal, "'stopped.wal'", "The data is damaged");
    fixture.run("cp stopped.wal d/member");
    fixture.serve("d", APART, "abc", "d");
}

#[test]
fn a_start_that_fails_leaves_the_directory_complete() {
    let fixture = Fixture::new();
    fixture.serve("d", APART, "", "a").stop();
    // The audit log is opened after the store.
    let (_, said) = refused(&mut fixture.quoin("d", &["--wal-dir=log", "--audit-log=log"]));
    assert!(said.contains("audit log"), "{said}");
    fixture.run("mkdir x; cp -r d/member x");
    fixture.serve("x", &[], "a", "b");
}

#[test]
fn a_directory_that_cannot_be_read_does_not_count_as_empty() {
    for directory in ["member", "member/snap", "member/wal", "member/restored"] {
        let fixture = Fixture::new();
        // Not even root can follow a link to itself.
        fixture.run(&format!(
            "mkdir -p d/{directory}; rmdir d/{directory}; ln -s $PWD/d/{directory} d/{directory}"
        ));
        let (status, said) = refused(&mut fixture.quoin("d", &[]));
        assert_eq!(status, Some(1), "{said}");
        assert!(said.contains(&format!("d/{directory}")), "{said}");
        assert!(said.contains("symbolic links"), "{said}");
    }
}

#[test]
fn without_the_directory_the_directory_is_empty() {
    let fixture = Fixture::new();
    fixture.serve("d", APART, "", "a").kill();
    let log = files(&fixture.path("log"));
    // The disk of the data directory may not be mounted.
    for _ in 0..2 {
        let refusal = refused(&mut fixture.quoin("unmounted", APART));
        assert_refused(refusal, "is mounted", "The data is damaged");
    }
    fixture.run("mv d/member old");
    fixture.serve("d", APART, "", "b").kill();
    assert_eq!(files(&fixture.path("log/quoin.1")), log);
    // This is all that an archive of 0.2.0's directory has.
    fixture.run("rm -r d/member; mkdir d/member; cp old/snap d/member");
    let refusal = refused(&mut fixture.quoin("d", APART));
    assert_refused(refusal, "holds none of its data", OTHER_DIRECTORY);
    // Nor is a store beside the marker overlooked.
    fixture.run("rm -r d/member; mv old/tree d");
    assert_refused(
        refused(&mut fixture.quoin("d", APART)),
        "there are store files",
        OTHER_DIRECTORY,
    );
}

#[test]
fn a_store_beside_the_directory_stays_there_until_the_directory_is_replaced() {
    let fixture = Fixture::new();
    fixture.serve("other", &[], "", "z").stop();
    fixture.serve("d", &[], "", "a").kill();
    fixture.run("cp -r d same");
    move_store_out(&fixture.path("d"));
    let server = fixture.serve("d", &[], "a", "b");
    server.assert_start_logged("quoinctl data move d");
    server.stop();
    fixture.run("test -e d/tree; test ! -e d/member/tree");
    fixture.replace_member("same");
    assert_refused(
        refused(&mut fixture.quoin("d", &[])),
        "another one",
        OTHER_DIRECTORY,
    );
    fixture.replace_member("other");
    fixture.run("mv d/member/tree .");
    assert_refused(
        refused(&mut fixture.quoin("d", &[])),
        "only a part",
        OTHER_DIRECTORY,
    );
    fixture.run("mv tree d/member");
    fixture.serve("d", &[], "z", "z").kill();
    fixture.serve("d/quoin.1", &[], "ab", "c");
}

/// Returns the files of a store that a move keeps as they are, and its identity, which it writes anew.
fn store_in(dir: &Path) -> impl PartialEq + std::fmt::Debug + use<> {
    let mut files = files(dir);
    let is_new = |name: &str| {
        ["identity", "snap", "guarded"]
            .iter()
            .any(|it| name.starts_with(it))
    };
    files.retain(|file| !is_new(&file.0));
    (files, read_identity(dir).expect("it is sound"))
}

#[test]
fn a_crash_at_any_step_of_a_move_loses_nothing() {
    if !in_own_process("member_directory::a_crash_at_any_step_of_a_move_loses_nothing") {
        return;
    }
    let (fixture, all) = (Fixture::new(), Steps::ALL);
    fixture.serve("case", &[], "", "a").kill();
    move_store_out(&fixture.path("case"));
    // Older releases have no directory.
    fixture.run("rm -r case/member case/guarded");
    let (dir, store) = (fixture.path("d"), store_in(&fixture.path("case")));
    for steps in 0.. {
        let mut is_whole = false;
        for by_server in [false, true] {
            fixture.run("rm -rf d; cp -al case d");
            is_whole = move_store(&dir, Steps(&limited_steps(steps))).is_ok();
            // Tools find the whole store, or refuse the directory.
            match Layout::of(&dir) {
                Layout::Beside => assert_eq!(store_in(&dir), store),
                Layout::Inside => assert_eq!(store_in(&dir.join("member")), store),
                Layout::HalfMoved => assert!(DataDir::open_read_only(&dir).is_err()),
            }
            let _ = move_store(&dir, Steps(&limited_steps(steps % 5)));
            if by_server {
                adopt(&dir, None, Conversion::default(), all).expect("it is completed");
            }
            if !by_server || Layout::of(&dir) == Layout::Beside {
                move_store(&dir, all).expect("it is completed");
            }
            assert_eq!(store_in(&dir.join("member")), store, "{steps} steps");
            fixture.run("test \"$(echo $(ls d))\" = 'identity member'; test -f d/member/snap");
        }
        if is_whole {
            assert!(steps > 20, "the move was not interrupted");
            break;
        }
    }
    fixture.serve("d", &[], "a", "b");
}

#[test]
fn nor_does_one_while_a_replaced_store_is_set_aside() {
    if !in_own_process("member_directory::nor_does_one_while_a_replaced_store_is_set_aside") {
        return;
    }
    let fixture = Fixture::new();
    fixture.serve("new", &[], "", "z").kill();
    fixture.serve("case", &[], "", "a").kill();
    move_store_out(&fixture.path("case"));
    let (old, new) = (
        store_in(&fixture.path("case")),
        store_in(&fixture.path("new/member")),
    );
    let dir = fixture.path("d");
    for steps in 0.. {
        fixture.run("rm -rf d; cp -al case d; rm -r d/member; cp -al new/member d");
        let is_whole = adopt(
            &dir,
            None,
            Conversion::default(),
            Steps(&limited_steps(steps)),
        )
        .is_ok();
        adopt(&dir, None, Conversion::default(), Steps::ALL).expect("it is completed");
        assert_eq!(store_in(&dir.join("member")), new, "{steps} steps");
        assert_eq!(store_in(&dir.join("quoin.1")), old, "{steps} steps");
        fixture.run("test \"$(echo $(ls d))\" = 'identity member quoin.1'");
        if is_whole {
            return assert!(steps > 15, "it was not interrupted");
        }
    }
}

#[test]
fn nor_does_one_while_the_log_is_begun_anew() {
    if !in_own_process("member_directory::nor_does_one_while_the_log_is_begun_anew") {
        return;
    }
    let fixture = Fixture::new();
    fixture.serve("d", APART, "", "a").stop();
    fixture.run("rm d/member/tree.spare; cp -r d case");
    fixture.serve("d", APART, "a", "b").kill();
    fixture.run("mv log newer");
    let (dir, log) = (fixture.path("d"), fixture.path("log"));
    for steps in 0.. {
        fixture.run("rm -rf d log; cp -r case d; cp -al newer log");
        let (data, log_dir) = DataDir::open_with_log(&dir, Some(&log)).expect("they are ours");
        let identity = read_identity(data.store_path()).expect("it is sound");
        let directories = Directories { data, log: log_dir };
        let may_continue = limited_steps(steps);
        let prepared =
            directories.prepare_log(&mut identity.expect("a store"), Steps(&may_continue));
        drop(directories);
        fixture.serve("d", APART, "a", "c").kill();
        assert!(files(&log).is_superset(&files(&fixture.path("newer"))));
        if prepared.is_ok() {
            return assert!(steps > 10, "it was not interrupted");
        }
    }
}
