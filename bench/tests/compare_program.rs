//! The commands that quoin-bench passes on to quoin-compare.

use std::os::unix::fs::symlink;
use std::process::Command;

#[test]
fn compare_and_chart_run_the_other_program_or_say_how_to_build_it() {
    // A hard link, because the test's own directory may contain quoin-compare.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let bench = dir.path().join("quoin-bench");
    std::fs::hard_link(env!("CARGO_BIN_EXE_quoin-bench"), &bench).unwrap();
    let run = |line: &str| {
        let mut command = Command::new(&bench);
        command.args(line.split(' ')).env("PATH", dir.path());
        command.output().unwrap()
    };

    let missing = run("compare --list");
    assert_eq!(missing.status.code(), Some(2));
    let advice = String::from_utf8(missing.stderr).unwrap();
    assert!(
        advice.contains("cargo build --release -p quoin-compare"),
        "{advice}"
    );

    // This one prints its arguments.
    symlink("/bin/echo", dir.path().join("quoin-compare")).unwrap();
    for (line, passed) in [
        ("compare --rows a,b --bars", "run --rows a,b --bars\n"),
        ("compare --list -h", "run --help\n"),
        ("help chart", "chart --help\n"),
        ("chart a.json b.json", "chart a.json b.json\n"),
    ] {
        assert_eq!(String::from_utf8(run(line).stdout).unwrap(), passed);
    }
}
