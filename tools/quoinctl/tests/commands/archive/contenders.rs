//! Two archivers on one bucket.
//!
//! The random test reads the same variables as `model`. `QUOIN_OTHER_QUOINCTL` names the program of its
//! second archiver, such as that of the last release; without it, both are today's.

use super::buckets::{ARCHIVE, with_bucket};
use super::contents::restored;
use crate::store::Store;
use quoin_state::rng::Rng;
use quoin_testkit::server::from_env;

fn start(store: &mut Store, which: usize) -> usize {
    let program = ["quoinctl", "${QUOIN_OTHER_QUOINCTL:-quoinctl}"][which];
    (**store).start(&format!(
        "{program} archive run {ARCHIVE} --interval 50ms --keep 2s"
    ))
}

#[test]
fn two_archivers_that_delete_never_lose_a_restorable_state() {
    let Some(mut store) = with_bucket("") else {
        return;
    };
    let seed = from_env("QUOIN_CRASH_SEED", 20261230);
    println!("QUOIN_CRASH_SEED={seed}");
    let mut rng = Rng::new(seed);
    let mut archivers = [0, 1].map(|which| start(&mut store, which));
    for round in 0..from_env("QUOIN_CRASH_ROUNDS", 12) / 2 {
        let (which, is_frozen) = (rng.below(2) as usize, rng.one_in(2));
        if is_frozen {
            store.processes[archivers[which]].freeze();
        } else {
            store.kill(archivers[which]);
        }
        store.ctl("put a early; put a late");
        let revision = store
            .client
            .put("a", round.to_string())
            .unwrap()
            .header
            .revision;
        if rng.one_in(3) {
            // The next archiver may have to begin another chain.
            store.ctl(&format!("compaction {revision}"));
        }
        store.wait_for_archive();
        if is_frozen {
            store.processes[archivers[which]].resume();
        } else {
            archivers[which] = start(&mut store, which);
        }
        // While both are frozen, the archive is as a crash of both would leave it.
        store.client.put("b", "").unwrap();
        std::thread::sleep(std::time::Duration::from_millis(rng.below(1500)));
        archivers
            .iter()
            .for_each(|at| store.processes[*at].freeze());
        assert_eq!(restored(&store, "").keys["a"].0, round.to_string());
        archivers
            .iter()
            .for_each(|at| store.processes[*at].resume());
    }
    store.wait_for(&format!("quoinctl archive check {ARCHIVE}"), "same hash");
}
