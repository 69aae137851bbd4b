//! Checks the structural rules that Cargo and the compiler cannot: the direction within a crate, where
//! time, randomness and I/O may enter, how long a file may be, and the names in the manual.

mod docs;
mod grpc_clients;
mod imports;
mod layers;
mod pages;
mod parentheses;
mod skips;
mod vocabulary;

use quoin_testkit::skip;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// External crates that only a part of a crate may use: the external crate, the directory of ours, and
/// the prefixes of the paths in it.
const QUARANTINED: &[(&str, &str, &[&str])] = &[
    ("io_uring", "storage/src/", &["disk/ring.rs"]),
    ("jsonwebtoken", "src/node/front/", &["access/login/jwt/"]),
    ("raft", "src/node/replica/", &["consensus/"]),
    ("glommio", "src/server/", &["runtime/async_io/"]),
    ("io_uring", "src/server/", &["runtime/async_io/ring.rs"]),
    ("quoin_http2", "src/node/front/", &["protocols/http2/"]),
    ("hyper", "src/server/", &["runtime/network/http1"]),
    (
        "rustls",
        "src/server/",
        &[
            "runtime/tls/",
            "runtime/network/tls/",
            "runtime/peers/stream.rs",
        ],
    ),
    (
        "tokio",
        "src/server/",
        &["runtime/async_io/", "runtime/machine/os.rs"],
    ),
];

/// Directories whose code receives time, randomness and I/O as inputs.
const PURE: &[&str] = &[
    "src/protocol",
    "src/etcd",
    "src/http2",
    "src/state",
    "src/data/etcd_file/write",
    "src/node",
    "storage/src/log",
    "storage/src/page",
    "storage/src/tree",
    "storage/src/mvcc",
    "storage/src/snapshot",
];

/// Names that must not occur in the directories above.
const IMPURE: &[&str] = &[
    "Instant::now",
    "SystemTime",
    "std::net",
    "std::fs",
    "std::thread",
    "thread_rng",
    "rand::random",
    "getrandom",
    "RandomState",
];

/// Maximum number of lines in a file.
const LINES_MAX: usize = 800;

/// Maximum number of lines in a function, without comments.
const FUNCTION_LINES_MAX: usize = 70;

/// Everything that the top directory of the repository may contain, apart from dotfiles.
const TOP: &[&str] = &[
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
    "bench",
    "docs",
    "src",
    "storage",
    "tests",
    "tools",
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the files with this extension in a directory and below it.
fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = all_files(dir);
    found.retain(|path| path.extension().is_some_and(|it| it == extension));
    found
}

/// Returns the files in a directory and below it, except those that were built or installed.
fn all_files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a readable directory") {
        let path = entry.expect("a readable directory").path();
        let hidden = path
            .file_name()
            .is_some_and(|n| n.to_string_lossy().starts_with('.'));
        if path.is_dir() && !hidden && !path.ends_with("target") && !path.ends_with("node_modules")
        {
            found.extend(all_files(&path));
        } else if path.is_file() {
            found.push(path);
        }
    }
    found
}

/// Returns every Rust file below the given directories: its path from the top, and its text.
fn sources(directories: &[&str]) -> Vec<(String, String)> {
    let paths = directories
        .iter()
        .flat_map(|directory| files(&root().join(directory), "rs"));
    let source = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("a source file is text");
        let name = path.strip_prefix(root()).expect("below the top");
        (name.display().to_string(), text)
    };
    let found: Vec<_> = paths.map(source).collect();
    assert!(!found.is_empty(), "no sources below {directories:?}");
    found
}

/// Like [`sources`], without tests and comments.
fn product_sources(directories: &[&str]) -> Vec<(String, String)> {
    let product = sources(directories)
        .into_iter()
        .filter(|(name, _)| !is_test_file(name));
    product
        .map(|(name, text)| (name, product_code(&text)))
        .collect()
}

/// Returns the text before the test module, without comment lines.
fn product_code(text: &str) -> String {
    // Skip a module of tests that has a file of its own: it is only declared here, often at the
    // top.
    let begins_tests = |(at, _): &(usize, &str)| {
        let line = text[*at..].lines().nth(1);
        line.is_some_and(|line| line.ends_with('{'))
    };
    let mut found = text.match_indices("#[cfg(test)]\nmod ");
    let body = found.find(begins_tests).map_or(text, |(at, _)| &text[..at]);
    body.lines()
        .filter(|l| !l.trim_start().starts_with("//"))
        .collect::<Vec<_>>()
        .join("\n")
}

/// Returns whether a file is only compiled for tests: because of its name, or because it is behind
/// a feature for tests.
fn is_test_file(name: &str) -> bool {
    let last = name.rsplit('/').next().unwrap_or(name);
    name.contains("/tests/") || last.contains("test") || last == "sim.rs" || last == "model.rs"
}

fn leading_name(text: &str) -> String {
    text.trim_start()
        .chars()
        .take_while(|c| c.is_alphanumeric() || *c == '_')
        .collect()
}

/// Returns whether the code names an external crate (and not a module whose name ends in the same
/// way).
fn names_crate(code: &str, krate: &str) -> bool {
    code.match_indices(&format!("{krate}::")).any(|(at, _)| {
        let before = code[..at].strip_suffix("::").unwrap_or(&code[..at]);
        before.len() == at && !before.ends_with(|c: char| c.is_alphanumeric() || c == '_')
    })
}

fn report(wrong: Vec<String>) {
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

/// Returns the name and the length of each function that is longer than `lines_max` lines.
fn long_functions(code: &str, lines_max: usize) -> Vec<(String, usize)> {
    let lines: Vec<&str> = code.lines().collect();
    let mut found = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let inner = line.trim_start();
        let Some((before, after)) = inner.split_once("fn ") else {
            continue;
        };
        let modifiers = ["pub", "const", "unsafe", "async", "extern", "\"C\""];
        let is_item = before
            .split_whitespace()
            .all(|word| modifiers.iter().any(|m| word.starts_with(m)));
        if !is_item || line.ends_with(';') || line.ends_with('}') {
            continue;
        }
        // Formatted code closes a function at the indentation at which it begins.
        let end = format!("{}}}", &line[..line.len() - inner.len()]);
        let length = lines[at..]
            .iter()
            .position(|l| **l == end)
            .map_or(0, |n| n + 1);
        if length > lines_max {
            found.push((leading_name(after), length));
        }
    }
    found
}

#[test]
fn functions_fit_on_a_screen() {
    let mut wrong = Vec::new();
    for (name, code) in product_sources(&[
        "src",
        "storage/src",
        "bench/src",
        "bench/compare/src",
        "bench/kit/src",
        "tools/clients/c/src",
        "tools/quoinctl/src",
    ]) {
        let long = long_functions(&code, FUNCTION_LINES_MAX).into_iter();
        wrong.extend(long.map(|(f, lines)| format!("{name}: `{f}` has {lines} lines")));
    }
    report(wrong);
}

#[test]
fn the_length_of_a_function_includes_its_signature() {
    let code =
        "impl A {\n    pub fn a(\n        b: B,\n    ) {\n        c();\n    }\n}\nfn d() {\n}";
    assert_eq!(long_functions(code, 4), [("a".to_owned(), 5)]);
}

#[test]
fn there_are_no_import_cycles() {
    let roots = files(&root().join("src"), "toml");
    let roots = roots
        .iter()
        .filter_map(|manifest| manifest.parent()?.strip_prefix(root()).ok()?.to_str());
    for base in roots.chain([
        "storage/src",
        "bench/src",
        "bench/compare/src",
        "bench/kit/src",
        "tools/clients/c/src",
        "tools/quoinctl/src",
    ]) {
        let cycles = imports::import_cycles(base, &product_sources(&[base]));
        report(cycles.into_iter().flatten().collect());
    }
}

#[test]
fn quarantined_crates_stay_in_their_directory() {
    let mut wrong = Vec::new();
    for (krate, directory, homes) in QUARANTINED {
        for (name, code) in product_sources(&[directory]) {
            let is_home = homes
                .iter()
                .any(|home| name[directory.len()..].starts_with(home));
            if names_crate(&code, krate) && !is_home {
                wrong.push(format!("{name}: `{krate}` belongs in {homes:?}"));
            }
        }
    }
    report(wrong);
}

#[test]
fn the_crate_check_tells_a_crate_from_a_module() {
    assert!(names_crate("use raft::Ready;", "raft"));
    assert!(!names_crate("use crate::raft::Ready;", "raft"));
    assert!(!names_crate("use my_raft::Ready;", "raft"));
}

#[test]
fn pure_directories_take_time_chance_and_io_as_inputs() {
    let mut wrong = Vec::new();
    for (name, code) in product_sources(PURE) {
        wrong.extend(
            IMPURE
                .iter()
                .filter(|word| code.contains(**word))
                .map(|w| format!("{name}: `{w}`")),
        );
    }
    report(wrong);
}

#[test]
fn every_file_says_what_it_is_and_can_be_read_in_one_sitting() {
    let mut wrong = Vec::new();
    for (name, text) in sources(&["src", "storage", "bench", "tools", "tests"]) {
        if !text.starts_with("//!") && !text.starts_with("#![") {
            wrong.push(format!("{name}: no module comment at the top"));
        }
        let lines = text.lines().count();
        if lines > LINES_MAX {
            wrong.push(format!("{name}: {lines} lines, at most {LINES_MAX}"));
        }
    }
    report(wrong);
}

#[test]
fn pages_about_the_code_name_files_and_functions_that_exist() {
    let pages = files(&root().join("docs/internals"), "md");
    let mut wrong = Vec::new();
    for path in pages {
        let page = fs::read_to_string(&path).expect("a page is text");
        let found = [
            pages::missing_paths(&root(), &page),
            pages::misplaced_functions(&root(), &page),
        ];
        let found = found.into_iter().flatten();
        wrong.extend(found.map(|error| format!("{}: {error}", path.display())));
    }
    report(wrong);
}

/// `tests/sim/drill/run` puts these bugs into the sources.
#[test]
fn the_bugs_of_the_drill_fit_the_sources() {
    let mut wrong = Vec::new();
    for entry in fs::read_dir(root().join("tests/sim/drill")).expect("the drill") {
        let path = entry.expect("a readable entry").path();
        let text = fs::read_to_string(&path).expect("a text");
        // The script has no such line.
        let Some((_, patch)) = text.split_once("\n+++ ") else {
            continue;
        };
        let (name, hunks) = patch.split_once('\n').expect("a patch has changes");
        let source = fs::read_to_string(root().join(name)).unwrap_or_default();
        let source: Vec<&str> = source.lines().collect();
        for hunk in hunks.split("@@ -").skip(1) {
            let before = hunk.lines().skip(1).filter(|line| !line.starts_with('+'));
            let before: Vec<&str> = before.map(|line| line.get(1..).unwrap_or("")).collect();
            // `patch` compares whole lines, also the first and the last.
            if !source.windows(before.len()).any(|lines| lines == before) {
                wrong.push(format!("{} does not fit {name}", path.display()));
            }
        }
    }
    report(wrong);
}

#[test]
fn the_top_directory_holds_only_the_house() {
    // Files that are not in the repository, such as the data of a server that was started here, do
    // not matter.
    if !root().join(".git").exists() {
        skip::skip("the sources are not in a git repository");
        return;
    }
    let listed = Command::new("git")
        // The sources may belong to another user.
        .args(["-c", "safe.directory=*", "ls-files"])
        .current_dir(root())
        .output()
        .expect("git is installed");
    assert!(listed.status.success(), "{listed:?}");
    for path in String::from_utf8_lossy(&listed.stdout).lines() {
        let name = path.split('/').next().unwrap_or(path);
        let known = TOP.contains(&name) || name.starts_with('.');
        assert!(known, "{name} does not belong at the top");
    }
}
