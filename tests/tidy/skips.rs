//! Checks that what the tests leave out is reported: a test that cannot run calls `skip` of
//! `tests/kit/src/skip.rs`, and unsafe code that miri does not run is listed.

use super::{is_test_file, report, root, sources};
use std::process::Command;

/// Words with which a test announces that it does not run.
const ANNOUNCEMENTS: &[&str] = &["skip", "not run"];

/// Code that finds out whether the machine has a program, a file or a privilege.
const PROBES: &[&str] = &[".exists()", "Command::new(", "geteuid()", "getuid()"];

/// How many lines before a `return` may contain its condition.
const CONDITION_LINES: usize = 5;

/// Returns the lines that announce a skip, or that return after a probe without reporting it.
fn unreported_skips(code: &str) -> Vec<&str> {
    let lines: Vec<&str> = code.lines().map(str::trim).collect();
    let is_unreported = |at: &usize| {
        let before = lines[at.saturating_sub(CONDITION_LINES)..=*at].join(" ");
        let text = lines[*at].to_lowercase();
        let prints = text.contains("println!(\"")
            || (text.starts_with('"') && *at > 0 && lines[at - 1].ends_with("println!("));
        let returns = ["return;", "return None;", "return };"]
            .iter()
            .any(|end| text.ends_with(&end.to_lowercase()));
        (prints && ANNOUNCEMENTS.iter().any(|word| text.contains(word)))
            || (returns
                && PROBES.iter().any(|probe| before.contains(probe))
                && !before.contains("skip("))
    };
    let found = (0..lines.len()).filter(is_unreported);
    found.map(|at| lines[at]).collect()
}

#[test]
fn tests_that_cannot_run_report_it() {
    let mut wrong = Vec::new();
    for (name, text) in sources(&["src", "storage", "bench", "tools", "tests"]) {
        let tests = if name.starts_with("tests/") || is_test_file(&name) {
            &text
        } else {
            text.split_once("mod tests {").map_or("", |parts| parts.1)
        };
        if name != file!() {
            let advice = "call `skip` of tests/kit/src/skip.rs, or fail";
            let found = unreported_skips(tests).into_iter();
            wrong.extend(found.map(|line| format!("{name}: `{line}`: {advice}")));
        }
    }
    report(wrong);
}

#[test]
fn the_skip_check_sees_messages_and_silent_returns() {
    for code in [
        "eprintln!(\"skipped: no root\");",
        "println!(\n    \"NOT RUN: no Python\"\n);",
        "if !path.exists() {\n    return;\n}",
        "let Ok(go) = Command::new(\"go\").output() else { return };",
    ] {
        assert_eq!(unreported_skips(code).len(), 1, "{code}");
    }
    let reported = "if !path.exists() {\n    skip(\"no Go\");\n    return None;\n}";
    assert!(unreported_skips(reported).is_empty());
}

/// This holds also on machines that do not have miri.
#[test]
fn unsafe_code_runs_under_miri_or_is_listed_as_left_out() {
    let mut script = Command::new(root().join("tools/lib/miri.sh"));
    let output = script.arg("--left-out").output().expect("the script runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}
