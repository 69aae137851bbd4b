//! Commands that run until the user stops them.

use super::workplace::Workplace;

/// Returns whether a lease was renewed after a restart of its server.
fn outlives_a_restart(ttl: u32) -> bool {
    let mut place = Workplace::with_server("--election-timeout 1000");
    let keeper = place.start(&format!(
        "quoinctl lease keep-alive $(quoinctl lease grant {ttl} | cut -d' ' -f2) --command-timeout 200ms >&2"
    ));
    let logs =
        |place: &Workplace, text| place.processes[keeper].wait_for_log_or_end(text).is_some();
    logs(&place, "keepalived");
    place.kill(0);
    logs(&place, "the lease was not renewed");
    place.serve_quoin("--election-timeout 1000");
    logs(&place, "keepalived")
}

#[test]
fn a_lease_is_kept_alive_while_its_server_restarts() {
    // If the restart takes longer than the TTL, a longer one is tried.
    assert!([4, 20, 100].into_iter().any(outlives_a_restart));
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
