//! Checks the references in the documentation: every link leads to a file and a heading that exist,
//! and every message of the server names a section that `quoin explain` can print.

use super::{all_files, files, report, root, sources};
use std::fs;
use std::path::Path;

/// Returns the text without blocks of code, in which brackets are no links and # begins a comment.
fn prose(text: &str) -> String {
    let parts = text.split("\n```");
    parts.step_by(2).collect::<Vec<_>>().join("\n")
}

/// Returns the targets of all links.
fn links(prose: &str) -> Vec<&str> {
    let ends = prose.split("](").skip(1);
    ends.filter_map(|end| end.split_once(')'))
        .map(|(target, _)| target)
        .filter(|target| !target.contains("://"))
        .collect()
}

/// Returns the anchor that a renderer gives to a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().chars();
    kept.filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c))
        .map(|c| {
            if c == ' ' {
                '-'
            } else {
                c.to_ascii_lowercase()
            }
        })
        .collect()
}

fn has_anchor(page: &Path, wanted: &str) -> bool {
    let text = fs::read_to_string(page).unwrap_or_default();
    let prose = prose(&text);
    let mut headings = prose.lines().filter(|line| line.starts_with('#'));
    headings.any(|heading| anchor(heading) == wanted)
}

#[test]
fn every_link_leads_somewhere() {
    let mut wrong = Vec::new();
    let mut all = files(&root().join("docs"), "md");
    all.push(root().join("README.md"));
    for page in all {
        let text = fs::read_to_string(&page).expect("a page is text");
        let name = page.strip_prefix(root()).expect("below the top").display();
        for link in links(&prose(&text)) {
            let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => page.clone(),
                file => page.with_file_name(file),
            };
            if !target.exists() {
                wrong.push(format!("{name}: there is no file {link}"));
            } else if !fragment.is_empty() && !has_anchor(&target, fragment) {
                wrong.push(format!("{name}: there is no heading {link}"));
            }
        }
    }
    report(wrong);
}

/// Messages, comments, scripts and packages name pages by their paths.
#[test]
fn every_path_of_a_page_exists() {
    let directories = ["src", "storage", "bench", "tools", "tests", "docs"];
    let mut all: Vec<_> = directories
        .iter()
        .flat_map(|directory| all_files(&root().join(directory)))
        .collect();
    all.extend(["README.md", "Cargo.toml"].map(|name| root().join(name)));
    // These describe releases, whose pages may have been elsewhere.
    let recorded = ["tests/releases/fixtures", "tests/releases/last_release"];
    all.retain(|file| {
        !recorded
            .iter()
            .any(|path| file.starts_with(root().join(path)))
    });
    let (mut wrong, mut found) = (Vec::new(), 0);
    for file in all {
        let text = fs::read_to_string(&file).unwrap_or_default();
        for word in text.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-".contains(c)) {
            let path = word
                .find("docs/")
                .map(|at| word[at..].trim_end_matches('.'));
            if let Some(path) = path.filter(|path| path.ends_with(".md")) {
                found += 1;
                if !root().join(path).exists() {
                    wrong.push(format!("{}: there is no {path}", file.display()));
                }
            }
        }
    }
    assert!(found > 100, "only {found} paths");
    report(wrong);
}

#[test]
fn every_page_is_on_a_map_and_has_a_name_in_lower_case() {
    let mut wrong = Vec::new();
    for page in files(&root().join("docs"), "md") {
        let is_listed = page.ancestors().skip(1).any(|directory| {
            let map = fs::read_to_string(directory.join("README.md")).unwrap_or_default();
            let mut targets = links(&map)
                .into_iter()
                .filter_map(|link| link.split('#').next());
            targets.any(|target| directory.join(target) == page)
        });
        let name = page.file_name().expect("a file").to_string_lossy();
        if !is_listed || name != "README.md" && name != name.to_lowercase() {
            wrong.push(page.display().to_string());
        }
    }
    report(wrong);
}

/// Each line that begins with "Test:" links the name of a test to that test's file.
#[test]
fn the_guarantees_name_tests_that_exist() {
    let path = root().join("docs/guide/guarantees.md");
    let page = fs::read_to_string(&path).expect("the page");
    let lines = page
        .lines()
        .filter_map(|line| line.strip_prefix("Test: [`"));
    let tests = Vec::from_iter(lines.map(|line| (line.split('`').next(), links(line)[0])));
    assert!(tests.len() > 5, "only {} tests", tests.len());
    for (name, file) in tests {
        let source = fs::read_to_string(path.with_file_name(file)).expect("the test's file");
        let definition = format!("fn {}(", name.expect("a name"));
        assert!(source.contains(&definition), "{file} has no {definition}");
    }
}

#[test]
fn anchors_are_made_as_renderers_make_them() {
    assert_eq!(anchor("## Put, get & more: v2"), "put-get--more-v2");
    assert_eq!(links("a [b](c.md#d) and [e](https://f)"), ["c.md#d"]);
    assert_eq!(prose("a\n```sh\n# b\n```\nc"), "a\n\nc");
}

#[test]
fn messages_name_sections_that_exist() {
    let page =
        fs::read_to_string(root().join("docs/operating/troubleshooting.md")).expect("the page");
    let mut wrong = Vec::new();
    let mut found = 0;
    for (name, text) in sources(&["src"]) {
        for after in text.split("quoin explain '").skip(1) {
            let title = after.split('\'').next().unwrap_or_default();
            // A title that the code inserts is checked where the code chooses it.
            if title.starts_with('{') {
                continue;
            }
            found += 1;
            if !page.contains(&format!("\n## {title}\n")) {
                wrong.push(format!(
                    "{name}: docs/operating/troubleshooting.md has no section '{title}'"
                ));
            }
        }
    }
    assert!(found > 5, "only {found} messages name a section");
    report(wrong);
}
