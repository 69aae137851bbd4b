//! A member's request meets a page that the disk cannot deliver. To the memory map, the end of a truncated
//! file is the same as a failed sector.

use quoin_testkit::{Cluster, retry, wait_until};
use std::fs::File;

#[test]
fn a_member_names_an_unreadable_page_and_repairs_itself() {
    let mut cluster = Cluster::direct(3)
        .with_flags(&["--snapshot-count=1"])
        .started();
    cluster.put(0, "key", "value");
    wait_until(
        "the value is read from the file, not replayed from the log",
        || {
            cluster.stop(0);
            cluster.restart(0);
            cluster.member(0).log().contains("recovered revision 2")
        },
    );
    wait_until("the first scrub", || {
        cluster.member(0).metric("quoin_scrub_passes_total") > 0
    });
    let store = cluster.data_dir(0).join("member");
    let tree = File::options().write(true).open(store.join("tree"));
    tree.and_then(|tree| tree.set_len(8_192))
        .expect("it is ours");
    retry(|| cluster.client(0).get("key"));
    cluster.member(0).wait_until_logged("cannot read", 1);
    cluster
        .member(0)
        .wait_until_logged("installed the snapshot", 1);
    cluster.assert_value(0, "key", "value");

    // A process that meets the page while it starts can only leave this file.
    cluster.kill(0);
    File::create_new(store.join("unreadable")).expect("the repair has removed it");
    cluster.restart(0);
    cluster
        .member(0)
        .wait_until_logged("installed the snapshot", 1);
}
