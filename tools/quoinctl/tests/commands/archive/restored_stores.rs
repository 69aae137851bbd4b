//! A store that was restored from an archive finds its past there.

use crate::store::Store;
use crate::workplace::assert_says;

#[test]
fn an_undo_reads_the_parent_up_to_the_restored_revision() {
    for undo in ["k --revision 3", "k"] {
        let mut store = Store::start("");
        let archiver = store.archive();
        store.wait_for_archive();
        store.ctl("put k first; del k; put k second; del k");
        store.stop(archiver);
        store.kill(0);
        // With another token, the cluster's id differs, too.
        store
            .ctl("archive restore archive --data-dir new --revision 3 --initial-cluster-token new");
        store.serve_dir("new");
        let plan = store.ctl(&format!("undo {undo} --from archive --dry-run"));
        assert_says(&plan, &["revision 3:", "1 to restore"]);

        let archiver = store.archive();
        store.wait_for_log(archiver, "saved a snapshot", 1);
        store.ctl("put own 1; del own; put other 1");
        store.stop(archiver);
        store.ctl("compaction $(quoinctl put other 2 -w fields | awk '/Revision/ { print $3 }')");
        store.ctl(&format!(
            "undo {undo} --from archive -y --allow-inexact; undo own --from archive -y --allow-inexact"
        ));
        assert_eq!(store.all(), "k first other 2 own 1");
    }
}
