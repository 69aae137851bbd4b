//! A front whose watch matches nothing, beside others with random writes, watches and compactions.

use super::*;
use quoin_node_base::messages::FrontInput;

const STREAM: u64 = 1;

impl WatchSimulation {
    fn sleeper(&self) -> FrontId {
        FrontId(self.front_count)
    }

    fn held_inputs(&mut self) -> &mut Vec<FrontInput> {
        let id = self.sleeper();
        self.node().mail.inbox(id)
    }
}

/// A simulation whose last front runs only when the test says so.
struct WithSleeper {
    simulation: WatchSimulation,
    watcher: Watcher,
}

impl WithSleeper {
    fn new(seed: u64) -> WithSleeper {
        let mut simulation = WatchSimulation::new(seed, draw_fronts(seed));
        simulation.has_sleeper = true;
        simulation.inbox_capacity = usize::MAX;
        simulation.kills = false;
        simulation.cuts = false;
        simulation.start();
        let (id, now_ns) = (simulation.sleeper(), simulation.now_ns);
        let mut watcher = Watcher::new(usize::from(id.0));
        watcher.connect(simulation.node().front(id), now_ns);
        WithSleeper {
            simulation,
            watcher,
        }
    }

    fn watch(&mut self, key: &[u8], range_end: &[u8]) {
        let spec = Spec {
            key: key.to_vec(),
            range_end: range_end.to_vec(),
            prev_kv: false,
            no_put: false,
            no_delete: false,
            fragment: false,
            progress: false,
        };
        self.watcher.watch(spec, None, STREAM);
    }

    /// Runs the sleeper until it has nothing left to do.
    fn wake(&mut self) {
        while self.turn() {}
    }

    /// Returns whether the sleeper has needed the turn.
    fn turn(&mut self) -> bool {
        let (id, now_ns) = (self.simulation.sleeper(), self.simulation.now_ns);
        let node = self.simulation.node.as_mut().expect("the node runs");
        self.watcher
            .send_requests(node.front(id), usize::MAX, now_ns);
        let has_run = node.run_front(id, now_ns);
        let history = &self.simulation.history;
        self.watcher
            .receive_responses(node.front(id), usize::MAX, now_ns, history);
        has_run
    }

    /// Runs all fronts.
    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            self.simulation.step();
            self.turn();
        }
    }

    /// Runs the other fronts until a condition holds. Returns the number of compactions.
    fn freeze_until(&mut self, is_reached: impl Fn(&mut WatchSimulation) -> bool) -> usize {
        let mut compactions = 0;
        for _ in 0..100_000 {
            if is_reached(&mut self.simulation) {
                return compactions;
            }
            let compacted = self.simulation.history.compacted;
            self.simulation.step();
            compactions += usize::from(self.simulation.history.compacted != compacted);
        }
        panic!("the sleeping front holds something back");
    }

    /// Lets the front fall asleep, and freezes it until all revisions that it has seen, and more, are purged.
    fn sleep_through_a_purge(&mut self) {
        self.run(1_000);
        let seen = self.simulation.history.revision;
        let compactions = self.freeze_until(|all| all.node().published().1.kept > seen + 20);
        assert_eq!(
            self.simulation.held_inputs().len(),
            compactions,
            "nothing else wakes it"
        );
    }

    /// Puts a key, and checks that the replica wakes the front for it.
    fn expect_event(&mut self, key: &[u8]) {
        let events = self.watcher.counts.events;
        self.simulation
            .send(&Request::Put(PutRequest::new(key, b"value")), None);
        while self.watcher.counts.events == events {
            self.freeze_until(|all| !all.held_inputs().is_empty());
            self.wake();
            self.watcher.check_all(&self.simulation.history);
        }
    }
}

#[test]
fn a_sleeping_front_reports_the_newest_revision_and_loses_no_watch_to_a_purge() {
    for seed in 0..6 {
        let mut test = WithSleeper::new(seed);
        test.run(500);
        test.watch(b"quiet/", b"quiet0");
        test.sleep_through_a_purge();
        test.simulation.held_inputs().clear();
        test.watcher.request_progress(STREAM);
        test.turn();
        let newest = test.simulation.history.revision;
        assert_eq!(
            test.watcher.confirmed_revision(),
            Some(newest),
            "seed {seed}"
        );

        test.sleep_through_a_purge();
        test.expect_event(b"quiet/key");

        test.sleep_through_a_purge();
        test.watch(b"later", b"");
        test.turn();
        test.expect_event(b"later");
        assert_eq!(test.watcher.counts.compacted, 0, "seed {seed}");
    }
}
