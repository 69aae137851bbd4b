//! The files that were recorded from one release.
//!
//! A text is stored whole as `NAME.txt`, or as `NAME.changes`. That file has the line `since COMMIT`,
//! followed by the [`changes`] to the text of that release, if there are any.

use crate::programs::{root, succeed};
use crate::{LAST_RELEASE, RELEASES, changes};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The lines of a list, without order.
pub type Lines = BTreeSet<String>;

/// The directory of one release.
pub struct Fixtures {
    pub commit: String,
    dir: PathBuf,
}

fn parent() -> PathBuf {
    root().join("tests/releases/fixtures")
}

fn lines_of(text: &str) -> Vec<String> {
    text.lines().map(str::to_owned).collect()
}

fn read_lines(path: &Path) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap_or_default();
    assert!(!text.is_empty(), "{} is missing or empty", path.display());
    lines_of(&text)
}

impl Fixtures {
    pub fn of(commit: &str) -> Fixtures {
        Fixtures {
            commit: commit.to_owned(),
            dir: parent().join(commit),
        }
    }

    /// Returns the lists of what the last release accepts and answers.
    pub fn interface() -> Fixtures {
        Fixtures {
            commit: LAST_RELEASE.to_owned(),
            dir: root().join("tests/releases/last_release"),
        }
    }

    pub fn create(commit: &str) -> Fixtures {
        let fixtures = Fixtures::of(commit);
        fs::create_dir_all(&fixtures.dir).expect("a directory");
        fixtures
    }

    /// Returns the names of all directories, sorted.
    pub fn commits() -> Vec<String> {
        let entries = fs::read_dir(parent()).expect("the fixtures");
        let names = entries.map(|entry| entry.expect("a directory").file_name());
        let names: Lines = names.map(|name| name.display().to_string()).collect();
        names.into_iter().collect()
    }

    /// Returns the previous release. A release that is not listed yet follows the newest one.
    fn previous(&self) -> Option<Fixtures> {
        let earlier = RELEASES.iter().take_while(|it| **it != self.commit);
        earlier.last().copied().map(Fixtures::of)
    }

    fn next(&self) -> Option<Fixtures> {
        let mut from_here = RELEASES.iter().skip_while(|it| **it != self.commit);
        from_here.nth(1).copied().map(Fixtures::of)
    }

    fn changes_path(&self, name: &str) -> PathBuf {
        self.dir.join(name).with_extension("changes")
    }

    pub fn has(&self, name: &str) -> bool {
        self.dir.join(name).exists() || self.changes_path(name).exists()
    }

    /// Records a text.
    pub fn write(&self, name: &str, lines: impl IntoIterator<Item = String>) {
        // An item may hold several lines, and changes count single ones.
        let text: String = lines.into_iter().map(|line| line + "\n").collect();
        assert!(!text.is_empty(), "nothing was observed for {name}");
        // The next release's text may build on this one, and must stay as it is.
        let next = self.next().filter(|next| next.has(name));
        let next = next.map(|next| (next.read(name), next));
        self.store(name, &lines_of(&text));
        if let Some((lines, next)) = next {
            next.store(name, &lines);
        }
    }

    fn store(&self, name: &str, lines: &[String]) {
        for old in [self.dir.join(name), self.changes_path(name)] {
            if old.exists() {
                fs::remove_file(old).expect("a writable directory");
            }
        }
        let (path, lines) = self.stored_form(name, lines);
        fs::write(path, lines.join("\n") + "\n").expect("a new file");
    }

    /// Returns the file for a text, and its lines. Changes are harder to read than the whole text, so
    /// they are used only if they have fewer lines.
    fn stored_form(&self, name: &str, lines: &[String]) -> (PathBuf, Vec<String>) {
        if let Some(previous) = self.previous().filter(|previous| previous.has(name)) {
            let mut stored = vec![format!("since {}", previous.commit)];
            stored.extend(changes::between(&previous.read(name), lines));
            if stored.len() < lines.len() {
                return (self.changes_path(name), stored);
            }
        }
        (self.dir.join(name), lines.to_vec())
    }

    /// Returns the whole text, as the release has produced it.
    pub fn read(&self, name: &str) -> Vec<String> {
        let path = self.changes_path(name);
        if !path.exists() {
            return read_lines(&self.dir.join(name));
        }
        let stored = read_lines(&path);
        let base = stored[0].strip_prefix("since ").expect("a release");
        changes::apply(Fixtures::of(base).read(name), &stored[1..])
    }

    /// Fails unless today's programs show every line of a list.
    pub fn assert_kept(&self, name: &str, today: &Lines) {
        let mut lost = self.read(name);
        lost.retain(|line| !today.contains(line));
        self.assert_none_lost(name, &lost);
    }

    pub fn assert_none_lost(&self, name: &str, lost: &[String]) {
        assert!(
            lost.is_empty(),
            "this worked with the release {} ({name}), and must keep working: {lost:#?}",
            self.commit
        );
    }

    /// Stores the contents of a directory as `NAME.tar.gz`. Blocks of zeros take no space.
    pub fn pack(&self, name: &str, dir: &Path) {
        // tar looks for zeros only in files that have holes already.
        let sparse = tempfile::tempdir().expect("a temporary directory");
        let mut copy = Command::new("cp");
        copy.args(["--archive", "--sparse=always", "--reflink=never"]);
        succeed(copy.arg(dir.join(".")).arg(sparse.path()));
        let mut tar = self.tar("--create", name, sparse.path());
        tar.args(["--sparse", "--sort=name"]);
        succeed(tar.args(["--owner=0", "--group=0", "--numeric-owner", "."]));
    }

    /// Returns a new directory with the contents of `NAME.tar.gz`.
    pub fn unpack(&self, name: &str) -> TempDir {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut tar = self.tar("--extract", name, dir.path());
        succeed(tar.args(["--no-same-owner", "--touch"]));
        dir
    }

    fn tar(&self, action: &str, name: &str, dir: &Path) -> Command {
        let archive = self.dir.join(format!("{name}.tar.gz"));
        let mut tar = Command::new("tar");
        tar.args([action, "--gzip", "--file"]).arg(archive);
        tar.arg("--directory").arg(dir);
        tar
    }
}

#[test]
fn no_release_repeats_a_text_of_the_previous_one() {
    let mut texts = 0;
    for fixtures in RELEASES.iter().copied().map(Fixtures::of) {
        for entry in fs::read_dir(&fixtures.dir).expect("the fixtures") {
            let path = entry.expect("a file").path();
            if path.extension().is_some_and(|it| it != "gz") {
                let name = format!("{}.txt", path.file_stem().expect("a name").display());
                let expected = fixtures.stored_form(&name, &fixtures.read(&name));
                assert_eq!((path.clone(), read_lines(&path)), expected);
                texts += 1;
            }
        }
    }
    assert!(texts > 100, "only {texts} texts");
}
