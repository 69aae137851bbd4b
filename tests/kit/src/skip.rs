//! Reports a test that cannot run on this machine.
//!
//! Rust's test harness has no such result: the test returns and counts as passed. So `tools/test`
//! collects these reports, lists them at the end, and fails in CI unless it expects them.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::{env, thread};

/// Reports that the calling test, or a part of it, does not run; `reason` names what is missing.
pub fn skip(reason: &str) {
    report("skipped", "QUOIN_SKIPS", reason);
}

/// Prints what has happened to the calling test, and adds it to the list of `tools/test` that `variable` names.
pub(crate) fn report(what: &str, variable: &str, reason: &str) {
    // The harness names the thread after the test.
    let thread = thread::current();
    let test = thread.name().unwrap_or("a helper thread");
    // cargo names a test program after its crate, followed by a hyphen and a hash.
    let path = env::current_exe().expect("the test program has a path");
    let file = path.file_name().unwrap_or_default().to_string_lossy();
    let program = file.split('-').next().unwrap_or_default();
    let line = format!("{program}::{test}: {reason}\n");
    // The harness hides what a passing test prints through the macros, but not this.
    write!(io::stderr(), "{what}: {line}").expect("standard error is open");
    if let Some(list) = env::var_os(variable) {
        // One write for each line, so that the lines of concurrent tests do not mix.
        let list = OpenOptions::new().append(true).open(list);
        let written = list.and_then(|mut list| list.write_all(line.as_bytes()));
        written.expect("the variable names a writable file");
    }
}
