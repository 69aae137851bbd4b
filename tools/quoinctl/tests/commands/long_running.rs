//! Commands that run for long, or until the user stops them.

mod lock;

use super::workplace::Workplace;
use quoin_testkit::limits::{assert_in_time, with_growing_limit};
use std::time::Instant;

#[test]
fn a_lease_is_kept_alive_while_its_server_restarts() {
    with_growing_limit(4_000, |ttl| {
        let mut place = Workplace::with_server("--election-timeout 1000");
        let lease = format!("$(quoinctl lease grant {} | cut -d' ' -f2)", ttl.as_secs());
        let granted = Instant::now();
        let keeper = place.start(&format!(
            "quoinctl lease keep-alive {lease} --command-timeout {:?} >&2",
            ttl / 10
        ));
        place.processes[keeper].wait_for_log("keepalived");
        place.kill(0);
        place.processes[keeper].wait_for_log("the lease was not renewed");
        place.serve_quoin("--election-timeout 1000");
        let renewed = place.processes[keeper].wait_for_log_or_end("keepalived");
        let has_expired = renewed.is_none() && granted.elapsed() >= ttl;
        assert_in_time(!has_expired, "the server is back within the TTL");
        renewed.expect("the lease is renewed");
    });
}

/// If the waiter's key stayed, the next waiter would have to wait until the lease of that key
/// expires.
#[test]
fn ctrl_c_removes_a_waiter_from_the_queue_of_a_lock() {
    let mut place = Workplace::with_server("");
    let count = "quoinctl get own/ --prefix --count-only";
    let [holder, waiter] = ["1", "2"].map(|keys| {
        let at = place.start("quoinctl lock own --ttl 600 >&2");
        place.wait_for(count, keys);
        at
    });
    for (at, left) in [(waiter, "1\n"), (holder, "0\n")] {
        place.run(&format!("kill -INT {}", place.processes[at].id()));
        place.wait_for_end(at);
        assert_eq!(place.run(count), left);
    }
}

#[test]
fn a_check_deletes_only_its_own_keys() {
    let place = Workplace::with_server("");
    // The first line appears after the prefix was found empty.
    place.run(
        "set -o pipefail
        quoinctl check datascale --prefix app/ | { read; quoinctl put app/key value; cat; }",
    );
    assert_eq!(place.ctl("get app/ --prefix"), "app/key\nvalue\n");
}
