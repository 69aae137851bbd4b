//! `history` and the other commands that read old revisions, at the edges of a compaction.

use super::workplace::Workplace;

/// Returns the revisions that `history` lists; a deletion is negative.
fn versions(place: &Workplace, key: &str) -> Vec<i64> {
    let output = place.attempt(&format!("quoinctl history {key}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() || errors.contains("never written"),
        "{key}: {errors}"
    );
    let version = |line: &str| {
        let (revision, what) = line.strip_prefix("revision ")?.split_once(": ")?;
        let revision: i64 = revision.parse().ok()?;
        Some(if what == "deleted" {
            -revision
        } else {
            revision
        })
    };
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().filter_map(version).collect()
}

#[test]
fn the_history_begins_at_the_compacted_revision() {
    let place = Workplace::with_server("");
    assert!(versions(&place, "a").is_empty());
    for (lines, expected) in [
        ("compaction 1", &[][..]),
        ("put a 1", &[2]),
        ("compaction 2", &[2]),
        ("put b 1; compaction 3 --physical", &[2]),
        ("put a 2; put a 3; del a; put b 2", &[2, 4, 5, -6]),
        ("compaction 4", &[4, 5, -6]),
        ("compaction 6 --physical", &[-6]),
        ("compaction 7", &[]),
        ("put a 4; del a --prefix; compaction 9", &[-9]),
        ("put a 5", &[-9, 10]),
    ] {
        place.ctl(lines);
        assert_eq!(versions(&place, "a"), expected, "after {lines}");
    }
    assert_eq!(versions(&place, "a --limit 1"), [10]);
    assert_eq!(versions(&place, "b"), [7]);
    assert!(versions(&place, "never").is_empty());
    for line in ["history a", "history never -w json"] {
        let said = place.run(&format!("quoinctl {line} 2>&1 >/dev/null || true"));
        assert!(said.contains("before revision 9 is compacted"), "{said}");
    }
}

/// Here the compacted revision is the newest one, and no change has it.
#[test]
fn a_restored_store_can_be_read_from_its_first_revision() {
    let mut place = Workplace::with_server("");
    place.ctl("put a 1; snapshot save backup.db");
    place.kill(0);
    place.ctl("snapshot restore backup.db --data-dir data --bump-revision 98 --mark-compacted");
    place.serve_quoin("--data-dir data");
    assert_eq!(versions(&place, "a"), [2]);
    assert_eq!(place.run("quoinctl get a --rev 100"), "a\n1\n");
    assert!(place.run("quoinctl export").ends_with("{\"keys\":1}\n"));
    for command in [
        "get a --rev 99",
        "watch a --rev 99",
        "compaction 100",
        "endpoint hashkv --rev 99",
    ] {
        place.refusal(&format!("quoinctl {command}"), &["has been compacted"]);
    }
}
