//! Commands for the data directory of a stopped server.

use super::workplace::Workplace;

/// Puts the store in `d` beside the directory `member`, where the first releases have kept it.
const MOVE_OUT: &str = "rm -f d/member/stopped.wal
find d/member/ -maxdepth 1 ! -type d ! -name snap ! -name identity -exec mv -t d {} +
mv d/member/identity d";

/// `data` also abbreviates `datascale`, which would write to a server.
#[test]
fn a_directory_that_has_lost_its_files_is_checked_whatever_its_name() {
    let place = Workplace::with_endpoint();
    for name in ["data", "d", "p"] {
        place.refusal(
            &format!("mkdir {name}; quoinctl check {name}"),
            &["contains no quoin files"],
        );
    }
}

#[test]
fn a_store_beside_member_is_served_and_moved_into_it() {
    let mut place = Workplace::with_endpoint();
    let mut serve = |flags, script: &str| {
        let server = place.serve_quoin(flags);
        let said = place.run(script);
        place.stop(server);
        if server == 0 {
            place.run(MOVE_OUT);
        }
        said
    };
    serve("--data-dir d --wal-dir log", "quoinctl put a 1");
    let said = serve(
        "--data-dir d --wal-dir log",
        "quoinctl put b 2; quoinctl data move d 2>&1 || true; test -e d/tree",
    );
    assert!(said.contains("in use"), "{said}");
    place.run("quoinctl data check d --wal-dir log; ! quoinctl data move d --wal-dir nowhere");
    place.run("test -e d/tree; mv d/tree .; ln -s ../tree d/tree");
    place.refusal("quoinctl data move d", &["relative"]);
    place.run("mv tree d; touch d/member/tree");
    place.refusal("quoinctl data move d", &["has a file"]);

    // If root moves the store of another user, all files must belong to that user.
    place.run("rm -r d/member; if [ $UID = 0 ]; then chown -R 20001 d; fi");
    let said = place.run("quoinctl data move d 2>&1");
    assert!(
        said.contains("moved") && said.contains("--wal-dir"),
        "{said}"
    );
    let said = place.run("quoinctl data move d --wal-dir log 2>&1");
    assert_eq!(said, "the store is in d/member already\n");
    assert_eq!(place.run("find d ! -uid $(stat -c %u d)"), "");
    place.run("quoinctl data check d --wal-dir log; mkdir copy; cp -r d/member copy");
    assert!(
        place
            .run("quoinctl data check copy")
            .contains("NOT CHECKED")
    );
    let said = place.run("quoinctl data meta copy; quoinctl data save copy backup.db");
    assert!(said.contains("saved revision 3"), "{said}");
    place.serve_quoin("--data-dir copy");
    assert_eq!(place.run("quoinctl get a c"), "a\n1\nb\n2\n");
}
