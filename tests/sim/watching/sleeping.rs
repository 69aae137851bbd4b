//! A front whose watch matches nothing, beside others with random writes, watches and compactions.

use super::*;

const STREAM: u64 = 1;

/// A simulation whose last front runs only when the test says so.
struct WithSleeper {
    simulation: WatchSimulation,
    front: Front,
    watcher: Watcher,
}

impl WithSleeper {
    fn new(seed: u64) -> WithSleeper {
        let mut simulation = WatchSimulation::new(seed, draw_fronts(seed));
        simulation.front_count += 1;
        simulation.kills = false;
        simulation.cuts = false;
        simulation.start();
        let mut front = simulation.fronts.pop().expect("there are several");
        let mut watcher = Watcher::new(simulation.fronts.len());
        watcher.connect(&mut front, simulation.now_ns);
        WithSleeper {
            simulation,
            front,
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
        self.turn();
        while self.front.has_work() {
            self.turn();
        }
    }

    fn turn(&mut self) {
        let now_ns = self.simulation.now_ns;
        self.watcher
            .send_requests(&mut self.front, usize::MAX, now_ns);
        for input in self.simulation.held_inputs.drain(..) {
            self.front.step(input, now_ns);
        }
        self.front.begin_turn(now_ns);
        self.front.end_turn(now_ns, &mut Vec::new());
        while let Some(message) = self.front.take_message() {
            self.simulation.node().send(message);
        }
        self.watcher.receive_responses(
            &mut self.front,
            usize::MAX,
            now_ns,
            &self.simulation.history,
        );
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
            self.simulation.held_inputs.len(),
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
            self.freeze_until(|all| !all.held_inputs.is_empty());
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
        test.simulation.held_inputs.clear();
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
