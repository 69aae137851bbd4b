//! The files that were recorded from one release.

use crate::programs::{root, succeed};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The lines of a list, without order.
pub type Lines = BTreeSet<String>;

/// The folder of one release.
pub struct Fixtures {
    pub commit: String,
    dir: PathBuf,
}

fn parent() -> PathBuf {
    root().join("tests/releases/fixtures")
}

impl Fixtures {
    pub fn of(commit: &str) -> Fixtures {
        Fixtures {
            commit: commit.to_owned(),
            dir: parent().join(commit),
        }
    }

    pub fn create(commit: &str) -> Fixtures {
        let fixtures = Fixtures::of(commit);
        fs::create_dir_all(&fixtures.dir).expect("a folder");
        fixtures
    }

    /// Returns the names of all folders, sorted.
    pub fn commits() -> Vec<String> {
        let entries = fs::read_dir(parent()).expect("the fixtures");
        let names = entries.map(|entry| entry.expect("a folder").file_name());
        let names: Lines = names.map(|name| name.display().to_string()).collect();
        names.into_iter().collect()
    }

    pub fn has(&self, name: &str) -> bool {
        self.dir.join(name).exists()
    }

    pub fn write(&self, name: &str, lines: impl IntoIterator<Item = String>) {
        let text: String = lines.into_iter().map(|line| line + "\n").collect();
        assert!(!text.is_empty(), "nothing was observed for {name}");
        fs::write(self.dir.join(name), text).expect("a new file");
    }

    pub fn read(&self, name: &str) -> Vec<String> {
        let path = self.dir.join(name);
        let text = fs::read_to_string(&path).unwrap_or_default();
        assert!(!text.is_empty(), "{} is missing or empty", path.display());
        text.lines().map(str::to_owned).collect()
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

    /// Stores the contents of a folder as `NAME.tar.gz`. Blocks of zeros take no space.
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

    /// Returns a new folder with the contents of `NAME.tar.gz`.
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
