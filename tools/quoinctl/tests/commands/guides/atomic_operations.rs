//! The examples of docs/guide/atomic-operations.md.

use crate::workplace::{Workplace, assert_says, sh_blocks};

/// Runs each line, which must print what its comment says.
fn assert_comments_hold(place: &Workplace, lines: &str) {
    for line in lines.lines() {
        let (_, comment) = line.split_once("# ").expect("a comment");
        assert_eq!(place.run(line).trim(), comment);
    }
}

#[test]
fn the_examples_show_what_their_comments_say() {
    let blocks = sh_blocks(include_str!(
        "../../../../../docs/guide/atomic-operations.md"
    ));
    let [add, append, claim, transaction, gateway] = blocks[..] else {
        panic!("this test must run every block: {blocks:?}");
    };
    let mut place = Workplace::with_server("");
    place.exports = "export QUOINCTL_ENDPOINTS=http://$a no_proxy='*'".to_owned();
    let (sums, refused) = add.trim_end().rsplit_once('\n').expect("several lines");
    assert_comments_hold(&place, sums);
    assert_eq!(place.attempt(refused).status.code(), Some(6));
    assert_comments_hold(&place, append);
    assert_eq!(
        place.run(claim),
        "jobs/items/0000000000000006\nresize\njobs/items/0000000000000007\nencode\n"
    );
    assert_eq!(place.run(transaction), "SUCCESS\n\n1\n\n1\n\n1\n");
    let printed = place.run(gateway);
    let comments = gateway.lines().filter_map(|line| line.split_once("# "));
    assert_says(&printed, &Vec::from_iter(comments.map(|(_, it)| it)));
    // The claim returns `upload` and `notify`.
    assert_says(&printed, &["dXBsb2Fk", "bm90aWZ5", r#""succeeded":true"#]);
    assert_eq!(
        place.ctl("get '' --prefix"),
        "jobs/done\n1\nseats\n5\nvisits\n0\n"
    );
}
