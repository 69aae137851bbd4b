//! Commands for the data directory of a stopped server.

use super::server::QUOINCTL;
use crate::ports::free_address;
use std::process::Command;

/// `data` also abbreviates `datascale`, which would write to a server.
#[test]
fn a_directory_that_has_lost_its_files_is_checked_whatever_its_name() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    for name in ["data", "d", "p"] {
        std::fs::create_dir(parent.path().join(name)).expect("created");
        let output = Command::new(QUOINCTL)
            .args(["check", name])
            .current_dir(parent.path())
            .env("ETCDCTL_ENDPOINTS", free_address().to_string())
            .output()
            .expect("the program starts");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            said.contains("contains no files of quoin"),
            "{name}: {said}"
        );
        assert!(!output.status.success(), "{name}");
    }
}
