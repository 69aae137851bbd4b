//! The continuous backup of a release. `archive.tar.gz` has the folder `archive`, and the `data` of the
//! archived server, which has users.
//!
//! `--keep` has deleted the beginning of the first chain. The second chain follows a gap, and its
//! snapshot has etcd's format. `archive.txt` has the flags of some restores, each followed by the
//! contents that the release restores. `archive-status.txt` has the output of `archive status`.

use crate::contents;
use crate::fixtures::{Fixtures, Lines};
use crate::programs::{Programs, succeed};
use crate::protected::{describe, root_client};
use crate::server::Server;
use crate::two_users::{CHEAP_HASHES, call, enable, log_in};
use quoin_testkit::{Process, retry};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

const NAME: &str = "archive";
const RESTORES: &str = "archive.txt";
const STATUS: &str = "archive-status.txt";

/// The folder `archive` in `dir`, and the programs that use it.
struct Archive<'a> {
    programs: &'a Programs,
    dir: &'a Path,
}

impl Archive<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = self.programs.command("quoinctl");
        // The status has local times.
        command.env("TZ", "UTC0");
        command.current_dir(self.dir).arg("archive");
        command.args(line.split_whitespace());
        command
    }

    fn command_as_root(&self, line: &str, server: &Server) -> Command {
        let mut command = self.command(&format!("{line} --endpoints={}", server.address));
        command.args(["--user=root:root's password", "--command-timeout=60s"]);
        command
    }

    /// Returns the status, or null while the folder is missing.
    fn status(&self) -> Value {
        let output = self.command("status archive -w json").output();
        serde_json::from_slice(&output.expect("it starts").stdout).unwrap_or_default()
    }

    /// Returns the metrics and the intervals. The other fields of the status depend on the time.
    fn describe_status(&self) -> Lines {
        let metrics = succeed(&mut self.command("status archive --max-age=36500d --prometheus=-"));
        let metrics = metrics.lines().filter(|line| !line.starts_with("# HELP"));
        let mut lines: Lines = metrics.map(str::to_owned).collect();
        for (number, interval) in (1..).zip(self.status()["intervals"].as_array().expect("a list"))
        {
            let fields = interval.as_object().expect("an object").iter();
            lines.extend(fields.map(|(name, value)| format!("interval {number}: {name} {value}")));
        }
        lines
    }

    /// Runs an archiver during `work`. Returns the newest interval.
    fn run_during(&self, server: &Server, flags: &str, work: impl FnOnce()) -> Value {
        let mut command = self.command_as_root(&format!("run archive {flags}"), server);
        let mut archiver = Process::start(&mut command);
        let archive_a_write = || {
            let written = root_client(server.address).put("archived", "");
            let revision = written.expect("a write").header.revision;
            retry(|| {
                let status = self.status();
                (status["revision"] == revision).then_some(()).ok_or(status)
            });
        };
        archive_a_write();
        work();
        archive_a_write();
        assert!(archiver.terminate().success());
        let status = self.status();
        let newest = status["intervals"].as_array().and_then(|it| it.last());
        newest.expect("an interval").clone()
    }

    /// Returns the line `restore FLAGS`, and the contents of the store that these flags restore.
    fn restore(&self, flags: &str) -> Vec<String> {
        let line = format!("restore archive --data-dir=restored --keep-history {flags}");
        succeed(&mut self.command(&line));
        let restored = self.dir.join("restored");
        let contents = describe(self.programs.serve(&restored, &[]).address);
        fs::remove_dir_all(restored).expect("it exists");
        [vec![format!("restore {flags}").trim().to_owned()], contents].concat()
    }

    /// Returns whether a chain has a file with this extension.
    fn has(&self, extension: &str) -> bool {
        let mut find = Command::new("find");
        find.args(["archive", "-name", &format!("*.{extension}")]);
        find.args(["!", "-name", "000000000001.first"]);
        let output = find.current_dir(self.dir).output().expect("it starts");
        !output.stdout.is_empty()
    }
}

/// Fails unless a restored store has what the server had. An archive does not record compactions, so
/// the restored store may have older revisions and events, too.
fn assert_restored(restored: &[String], served: &[String]) {
    let is_lost = |line: &&String| !restored.contains(line) && !line.starts_with("events: ");
    let lost: Vec<&String> = served.iter().filter(is_lost).collect();
    assert!(lost.is_empty(), "{restored:#?} lacks {lost:#?}");
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, mut moments) = (dir.path(), Vec::new());
    let archive = Archive { programs, dir };
    let server = programs.serve(&dir.join("data"), &[CHEAP_HASHES]);
    enable(server.address);
    let client = root_client(server.address);
    archive.run_during(&server, "--keep=2s", || {
        retry(|| archive.has("first").then_some(()).ok_or("all is kept"));
    });
    let end = archive.run_during(&server, "", || contents::write_first_part(&client));
    let time = end["last_time"].as_str().expect("a time");
    moments.push((format!("--time={time}"), describe(server.address)));
    let end = archive.run_during(&server, "", || {
        let (root, role) = (log_in(server.address, "root"), json!({"name": "late"}));
        call(server.address, &root, "auth/role/add", &role).expect("root may");
        contents::write_second_part(&client);
    });
    let revision = &end["last_revision"];
    moments.push((format!("--revision={revision}"), describe(server.address)));

    for _ in 0..12 {
        client.put("unarchived", "").expect("a write");
    }
    contents::compact_lazily(&client);
    server.stop();
    let server = programs.serve(&dir.join("data"), &["--snapshot-format=etcd"]);
    let newest = archive.run_during(&server, "", || {
        let revoked = root_client(server.address).lease_revoke(700);
        revoked.expect("the lease ends");
    });
    assert_ne!(newest["chain"], end["chain"]);
    moments.push((String::new(), describe(server.address)));
    server.stop();

    fixtures.pack(NAME, dir);
    fixtures.write(STATUS, archive.describe_status());
    let restores = moments.iter().flat_map(|(flags, served)| {
        let restored = archive.restore(flags);
        assert_restored(&restored, served);
        restored
    });
    fixtures.write(RESTORES, restores);
}

pub fn check_restores(fixtures: &Fixtures) {
    let (programs, dir) = (&Programs::today(), fixtures.unpack(NAME));
    let dir = dir.path();
    let archive = Archive { programs, dir };
    fixtures.assert_kept(STATUS, &archive.describe_status());
    let recorded = fixtures.read(RESTORES);
    let flags = recorded.iter().filter_map(|it| it.strip_prefix("restore"));
    let today: Vec<String> = flags.flat_map(|it| archive.restore(it.trim())).collect();
    assert_eq!(today, recorded);
}

pub fn check_continuation(fixtures: &Fixtures) {
    let (programs, dir) = (&Programs::today(), fixtures.unpack(NAME));
    let dir = dir.path();
    let archive = Archive { programs, dir };
    let server = programs.serve(&dir.join("data"), &[]);
    let check = || {
        let report = succeed(&mut archive.command_as_root("check archive", &server));
        assert!(report.contains("the server has the same hash"), "{report}");
    };
    check();
    let newest = archive.run_during(&server, "", || {});
    let same_chain = format!("interval 2: chain {}", newest["chain"]);
    assert!(fixtures.read(STATUS).contains(&same_chain), "{newest}");
    check();
    assert_restored(&archive.restore(""), &describe(server.address));
}
