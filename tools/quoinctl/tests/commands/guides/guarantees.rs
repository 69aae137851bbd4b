//! The examples of docs/guide/guarantees.md.

use super::first_steps::follow;
use crate::workplace::{Workplace, assert_says, sh_blocks};

#[test]
fn the_examples_show_what_their_comments_say() {
    let blocks = sh_blocks(include_str!("../../../../../docs/guide/guarantees.md"));
    let [
        start,
        revisions,
        transaction,
        watch,
        compaction,
        lease,
        lock,
    ] = blocks[..]
    else {
        panic!("this test must run every block: {blocks:?}");
    };
    let mut place = Workplace::new();
    let start = start.replace("127.0.0.1:23790", "$a");
    let (server, exports) = start
        .split_once(" &\n")
        .expect("a server in the background");
    place.exports = exports.to_owned();
    place.serve(server);
    assert_eq!(place.run(revisions), "OK\nOK\n10\n");
    assert_says(&place.run(transaction), &["SUCCESS"]);
    assert_says(&follow(&mut place, watch.trim(), "15"), &["\n12\n"]);
    place.refusal(compaction, &["required revision has been compacted"]);
    place.run(lease);
    assert_says(&place.ctl("lease list"), &["found 1 leases"]);
    let [first, second] = [(); 2].map(|()| place.run(lock).trim().parse::<i64>().unwrap());
    assert!(
        first < second,
        "the fencing tokens are {first} and {second}"
    );
}
