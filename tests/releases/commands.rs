//! The command lines of quoinctl and quoin-bench: their commands and flags (`commands.txt`), and the
//! exit codes of some calls of all programs (`exit-codes.txt`).

use crate::fixtures::{Fixtures, Lines};
use crate::programs::{Programs, git, root, succeed};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const NAMES: &str = "commands.txt";
const EXIT_CODES: &str = "exit-codes.txt";

/// Calls, each after the exit code that it is meant to have. A release keeps those for which it has
/// that code. The calls run in this order, in a directory with the files of [`prepare_files`],
/// while a server runs whose address replaces `SERVER`.
const CALLS: &str = "\
0 quoin --version
0 quoin --help
0 quoin -h
0 quoin explain
1 quoin --no-such-flag
0 quoinctl --version
0 quoinctl version
0 quoinctl --help
0 quoinctl -h
0 quoinctl help
0 quoinctl check data
0 quoinctl check ./data
1 quoinctl check damaged
2 quoinctl check missing
2 quoinctl check
2 quoinctl check data data
2 quoinctl check data --no-such-flag
0 quoinctl check split --wal-dir split-log
0 quoinctl check --wal-dir=split-log split
1 quoinctl check split
0 quoinctl check perf --help
0 quoinctl meta data
2 quoinctl meta missing
2 quoinctl meta
0 quoinctl page data 0
0 quoinctl page data 2
2 quoinctl page data two
2 quoinctl page data
0 quoinctl log data
0 quoinctl log split --wal-dir split-log
1 quoinctl log split
2 quoinctl log data --wal-dir
0 quoinctl data check data
1 quoinctl data check damaged
2 quoinctl data check missing
0 quoinctl data meta data
0 quoinctl data page data 2
0 quoinctl data log split --wal-dir split-log
0 quoinctl data save data saved.db
2 quoinctl data save missing unsaved.db
0 quoinctl snapshot export --from backup.db exported.db
0 quoinctl snapshot restore exported.db --data-dir from-etcd
0 quoinctl certs --dir pki node=127.0.0.1
0 quoinctl snapshot status backup.db
2 quoinctl snapshot status missing.db
0 quoinctl snapshot check backup.db
1 quoinctl snapshot check cut.db
0 quoinctl snapshot restore backup.db --data-dir a
2 quoinctl snapshot restore backup.db --data-dir a
0 quoinctl snapshot restore --data-dir=b backup.db --bump-revision 10 --mark-compacted
0 quoinctl snapshot restore backup.db --data-dir c --mark-compacted=false --initial-cluster-token t
0 quoinctl snapshot restore backup.db --data-dir d2 --initial-advertise-peer-urls http://127.0.0.1:1
1 quoinctl snapshot restore cut.db --data-dir e
0 quoinctl archive status archive --max-age 36500d
1 quoinctl archive status archive --max-age 1ms
0 quoinctl archive restore archive --data-dir f
1 quoinctl archive restore archive --data-dir g --revision 1000
1 quoinctl --endpoints SERVER archive check archive
0 quoinctl archive restore archive --data-dir h --wal-dir h-log --mark-compacted
1 quoinctl archive accept archive --chain no-such-chain
0 quoinctl history config --from archive
0 quoinctl data move data
0 quoinctl data rebuild data
2 quoinctl data rebuild missing
0 quoinctl --endpoints SERVER put key value
0 quoinctl --endpoints SERVER get key --prefix=true -w json
0 quoinctl --endpoints SERVER me list
0 quoinctl --endpoints SERVER lo name /bin/true
0 quoinctl --endpoints SERVER endpoint health
0 quoinctl --endpoints SERVER history key
0 quoinctl --endpoints SERVER history key --prefix
0 quoinctl --endpoints SERVER undo key --dry-run
0 quoinctl --endpoints SERVER undo --revision 2 --yes
1 quoinctl --endpoints SERVER undo --revision 1000 --yes
0 quoinctl --endpoints SERVER member list --priorities
0 quoinctl --endpoints SERVER du
0 quoinctl --endpoints SERVER defrag
0 quoinctl --endpoints SERVER recover
0 quoinctl --endpoints SERVER auth status
0 quoinctl --endpoints SERVER role add reader
1 quoinctl --endpoints SERVER role add reader
0 quoinctl --endpoints SERVER role grant-permission reader read key
1 quoinctl --endpoints SERVER user get nobody
1 quoinctl --endpoints SERVER member remove 1
1 quoinctl --endpoints SERVER lease revoke 1
4 quoinctl --endpoints SERVER get key -w text
128 quoinctl --endpoints SERVER get
0 quoin-bench --version
0 quoin-bench -V
0 quoin-bench help
2 quoin-bench no-such-command
2 quoin-bench put --no-such-flag";

/// Adds the commands and flags of quoinctl, including hidden ones, from its script for completion.
fn add_quoinctl(programs: &Programs, names: &mut Lines) {
    let mut quoinctl = programs.command("quoinctl");
    let output = quoinctl.args(["completion", "bash"]).output();
    let script = String::from_utf8(output.expect("it starts").stdout).expect("text");
    let lines: Vec<&str> = script.lines().map(str::trim).collect();
    let mut flags: BTreeMap<String, Lines> = BTreeMap::new();
    for pair in lines.windows(2) {
        if let Some(label) = pair[0].strip_suffix(')')
            && let Some(words) = pair[1].strip_prefix("opts=")
            && !label.contains("__help")
        {
            let words = words.trim_matches('"').split(' ');
            let own = words.filter(|word| word.starts_with('-'));
            let command = label.replace("__subcmd", "").replace("__", " ");
            flags.insert(command, own.map(str::to_owned).collect());
        }
    }
    for (command, own) in &flags {
        let is_own = |flag: &&String| command == "quoinctl" || !flags["quoinctl"].contains(*flag);
        let own = own.iter().filter(is_own);
        names.extend(own.map(|flag| format!("{command} {flag}")));
        names.insert(command.clone());
    }
}

/// Returns the commands in a help text, whose lines are indented by two spaces.
fn listed_commands(help: &str) -> impl Iterator<Item = &str> {
    let lines = help.lines().filter_map(|line| line.strip_prefix("  "));
    let words = lines.filter_map(|line| line.split(' ').next());
    words.filter(|word| !word.is_empty() && !word.starts_with('-') && *word != "help")
}

/// Returns the long flags with which the lines of a help text begin.
fn listed_flags(help: &str) -> impl Iterator<Item = &str> {
    let lines = help.lines().map(str::split_whitespace);
    let words = lines.filter_map(|mut words| words.find(|word| *word != "-h,"));
    words.filter(|word| word.starts_with("--"))
}

fn names(programs: &Programs) -> Lines {
    let mut names = Lines::new();
    add_quoinctl(programs, &mut names);
    for command in listed_commands(&succeed(programs.command("quoin-bench").arg("--help"))) {
        let help = succeed(programs.command("quoin-bench").args([command, "--help"]));
        names.extend(listed_flags(&help).map(|flag| format!("quoin-bench {command} {flag}")));
    }
    names
}

/// Creates the files that [`CALLS`] names, from those that a release has written.
fn prepare_files(fixtures: &Fixtures, dir: &Path) {
    let take = |archive, from: &str, to: &str| {
        let unpacked = fixtures.unpack(archive);
        fs::rename(unpacked.path().join(from), dir.join(to)).expect("the file");
    };
    take("stopped", "data", "data");
    take("stopped", "data", "damaged");
    take("killed", "data", "split");
    take("killed", "log", "split-log");
    take("backup", "backup.db", "backup.db");
    take("archive", "archive", "archive");
    let tree = OpenOptions::new()
        .write(true)
        .open(crate::stores::store_of(&dir.join("damaged")).join("tree"));
    let both_meta_pages = [0xff; 2 * 4096];
    tree.expect("the tree")
        .write_all_at(&both_meta_pages, 0)
        .expect("a write");
    let backup = fs::read(dir.join("backup.db")).expect("the backup");
    fs::write(dir.join("cut.db"), &backup[..backup.len() / 2]).expect("a new file");
}

/// Runs the calls, and returns those that have their exit code.
fn successful_calls<'c>(
    programs: &Programs,
    fixtures: &Fixtures,
    calls: impl Iterator<Item = &'c str>,
) -> Vec<String> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    prepare_files(&Fixtures::of(&fixtures.commit), dir.path());
    let server = programs.serve(&dir.path().join("server"), &[]);
    let has_its_code = |call: &&str| {
        let call = call.replace("SERVER", &server.address.to_string());
        let words: Vec<&str> = call.split(' ').collect();
        let mut command = programs.command(words[1]);
        let output = command.args(&words[2..]).current_dir(&dir).output();
        output.expect("it starts").status.code() == words[0].parse().ok()
    };
    calls.filter(has_its_code).map(str::to_owned).collect()
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    fixtures.write(NAMES, names(programs));
    let calls = successful_calls(programs, fixtures, CALLS.lines());
    fixtures.write(EXIT_CODES, calls);
}

pub fn check_names(fixtures: &Fixtures) {
    fixtures.assert_kept(NAMES, &names(&Programs::today()));
}

pub fn check_exit_codes(fixtures: &Fixtures) {
    let recorded = fixtures.read(EXIT_CODES);
    let calls = recorded.iter().map(String::as_str);
    let today = successful_calls(&Programs::today(), fixtures, calls);
    fixtures.assert_kept(EXIT_CODES, &today.into_iter().collect());
}

#[test]
fn every_program_names_its_commit() {
    let in_repository = || git(&["-c", "safe.directory=*", "rev-parse", "--short=9", "HEAD"]);
    let commit = match option_env!("QUOIN_GIT_SHA") {
        Some(commit) => commit.to_owned(),
        None if root().join(".git").exists() => in_repository(),
        None => "not provided".to_owned(),
    };
    let line = format!("Git SHA: {}", commit.trim_end());
    for (name, before_version) in [
        ("quoin", "quoin Version:"),
        ("quoinctl", "quoinctl"),
        ("quoin-bench", "quoin-bench"),
    ] {
        let text = succeed(Programs::today().command(name).arg("--version"));
        let first = format!("{before_version} {}", env!("CARGO_PKG_VERSION"));
        assert_eq!(text.lines().next(), Some(&first[..]));
        assert!(
            text.lines().any(|it| it == line),
            "{name} is outdated, or wrong: {text}"
        );
    }
}
