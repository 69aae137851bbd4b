//! Refuses metaphors and private words where the field has a term: in Rust, the manual and the chart.

use super::{all_files, files, report, root};
use std::fs;

/// Each refused word or phrase, which includes its plural, and what to write instead.
const REFUSED: &[(&str, &str)] = &[
    ("caretaker", "monitor"),
    ("census", "statuses"),
    ("control group", "cgroup"),
    ("desk", "handler"),
    ("errand", "workflow"),
    ("folder", "directory, or prefix in a bucket"),
    ("founded", "bootstrapped"),
    ("founder", "initial member"),
    ("founding", "bootstrap"),
    ("founds", "bootstraps"),
    ("give way", "step down, or yield"),
    ("gives way", "steps down, or yields"),
    ("lost majority", "quorum loss"),
    ("news", "event or update"),
    ("premises", "context"),
    ("processor", "CPU"),
    ("reception", "acceptor"),
    ("room", "space, capacity or budget"),
    ("steward", "reconciler"),
    ("stranger", "unverified or unknown"),
    ("wish", "request"),
    ("wishes", "requests"),
];

/// Public names, which cannot change, and phrases in which a refused word is the usual one.
const KEPT: &[&str] = &[
    "founding-archive",
    "founding-restore",
    "\"founders\"",
    "`founders`",
    "FollowerNews",
    "WatchNews",
    "word processor",
    // A topic of `quoin explain`.
    "The folder member does not fit the data",
    "the-folder-member-does-not-fit-the-data",
];

/// Splits prose, `snake_case` and `CamelCase` into words in lower case, each between two spaces.
fn words(line: &str) -> String {
    let mut words = String::from(" ");
    let mut previous = ' ';
    for letter in line.chars() {
        if previous.is_lowercase() && letter.is_uppercase() {
            words.push(' ');
        }
        words.push(if letter.is_alphabetic() {
            letter.to_ascii_lowercase()
        } else {
            ' '
        });
        previous = letter;
    }
    words + " "
}

/// Returns the number of each line with a refused word, and the advice.
fn findings(text: &str) -> Vec<String> {
    let text = KEPT
        .iter()
        .fold(text.to_owned(), |text, kept| text.replace(kept, "_"));
    let lines = Vec::from_iter(text.lines().map(words)).join("\n");
    let mut found = Vec::new();
    for (refused, instead) in REFUSED {
        for (at, word) in lines.match_indices(&format!(" {refused}")) {
            let after = &lines[at + word.len()..];
            if after.starts_with(' ') || after.starts_with("s ") {
                let line = lines[..=at].lines().count();
                found.push(format!("{line}: instead of '{refused}', write {instead}"));
            }
        }
    }
    found
}

#[test]
fn names_and_texts_use_the_words_of_the_field() {
    let mut paths = all_files(&root().join("tools/chart"));
    paths.extend(files(&root().join("docs"), "md"));
    paths.push(root().join("README.md"));
    for directory in ["src", "storage", "bench", "tools", "tests"] {
        paths.extend(files(&root().join(directory), "rs"));
    }
    // The recorded code was written against releases.
    let exempt = ["tests/releases/last_release", "tests/tidy/vocabulary.rs"];
    paths.retain(|path| !exempt.iter().any(|it| path.starts_with(root().join(it))));
    let mut wrong = Vec::new();
    for path in paths {
        let text = fs::read_to_string(&path).expect("a text");
        wrong.extend(
            findings(&text)
                .iter()
                .map(|finding| format!("{}:{finding}", path.display())),
        );
    }
    report(wrong);
}

#[test]
fn a_word_is_found_in_every_form_of_a_name() {
    assert_eq!(
        findings("a\nstruct HelpDesk;"),
        ["2: instead of 'desk', write handler"]
    );
    for refused in ["mod waiting_room;", "STRANGERS_MAX", "// Gives way."] {
        assert_eq!(findings(refused).len(), 1, "{refused}");
    }
    assert!(findings("desktop, headroom, NewStore, --founding-archive").is_empty());
}
