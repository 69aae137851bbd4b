//! Compares a front with a plain model of two queues that share their items.
//!
//! Items and marks come and go at random, whoever was woken. So the model includes consumers that claim late or never.

use super::*;
use quoin_state::rng::Rng;
use std::collections::{BTreeSet, VecDeque};

/// The number of different items.
const RESTS: u8 = 4;

struct Queue {
    marks: &'static [u8],
    /// Oldest first. Each has one wait, with the id 1.
    waiters: VecDeque<Client>,
    /// The items that were created or have lost a mark since the front's last turn, once for each such event.
    changed: Vec<u8>,
}

struct Model {
    bench: Bench,
    rng: Rng,
    seed: u64,
    keys: BTreeSet<Vec<u8>>,
    queues: [Queue; 2],
}

fn key_of(prefix: &[u8], rest: u8) -> Vec<u8> {
    [prefix, &[rest]].concat()
}

impl Model {
    fn new(seed: u64) -> Model {
        Model {
            bench: Bench::new(),
            rng: Rng::new(seed),
            seed,
            keys: BTreeSet::new(),
            queues: [MARKS, &b"n/"[..]].map(|marks| Queue {
                marks,
                waiters: VecDeque::new(),
                changed: Vec::new(),
            }),
        }
    }

    fn is_claimable(&self, queue: usize, rest: u8) -> bool {
        self.keys.contains(&key_of(ITEMS, rest))
            && !self.keys.contains(&key_of(self.queues[queue].marks, rest))
    }

    fn can_claim(&self, queue: usize) -> bool {
        (0..RESTS).any(|rest| self.is_claimable(queue, rest))
    }

    /// Removes the waiters that are ready, which must be the oldest; returns their number.
    fn take_woken(&mut self, queue: usize) -> usize {
        let (waiters, bench) = (&mut self.queues[queue].waiters, &mut self.bench);
        let mut woken = 0;
        for (at, client) in waiters.iter_mut().enumerate() {
            let replies = client.take(bench);
            if !replies.is_empty() {
                let expected = (woken, vec![response(1, true)]);
                assert_eq!((at, replies), expected, "seed {}", self.seed);
                woken += 1;
            }
        }
        for client in waiters.drain(..woken) {
            bench.front.disconnect(client.id);
        }
        woken
    }

    /// A request is answered at once only if it would be the first to wait.
    fn arrive(&mut self, queue: usize) {
        let is_ready = self.can_claim(queue) && self.queues[queue].waiters.is_empty();
        let mut client = consumer(&mut self.bench);
        let request = wait_request(self.queues[queue].marks, LONG_MS);
        client.raw.request(&request, 1).unwrap();
        client.send(&mut self.bench);
        settle(&mut self.bench);
        self.queues[queue].waiters.push_back(client);
        let woken = self.take_woken(queue);
        assert_eq!(woken, usize::from(is_ready), "seed {}", self.seed);
    }

    fn leave(&mut self, queue: usize) {
        let waiters = &mut self.queues[queue].waiters;
        let at = self.rng.below(waiters.len() as u64 + 1) as usize;
        if let Some(client) = waiters.remove(at) {
            self.bench.front.disconnect(client.id);
        }
    }

    /// Puts or deletes an item or a mark, in a revision of its own.
    fn change_key(&mut self) {
        let prefixes = [ITEMS, self.queues[0].marks, self.queues[1].marks];
        let prefix = prefixes[self.rng.below(3) as usize];
        let rest = self.rng.below(RESTS.into()) as u8;
        let key = key_of(prefix, rest);
        let (mut is_created, mut is_deleted) = (false, false);
        if self.rng.one_in(3) {
            self.bench.publish(&key, b"value");
            is_created = self.keys.insert(key);
        } else if self.keys.remove(&key) {
            self.bench.write(|write| write(&key, None));
            is_deleted = true;
        }
        for queue in &mut self.queues {
            if is_created && prefix == ITEMS || is_deleted && prefix == queue.marks {
                queue.changed.push(rest);
            }
        }
    }

    /// Each event that has left an item to claim wakes exactly one waiter.
    fn publish(&mut self) {
        for _ in 0..=self.rng.below(4) {
            self.change_key();
        }
        notify(&mut self.bench);
        for queue in [0, 1] {
            let mut items = std::mem::take(&mut self.queues[queue].changed);
            items.retain(|rest| self.is_claimable(queue, *rest));
            let expected = items.len().min(self.queues[queue].waiters.len());
            let woken = self.take_woken(queue);
            assert_eq!(woken, expected, "seed {}", self.seed);
        }
    }

    /// Two rechecks wake a further waiter if and only if an item remains.
    fn pass_time(&mut self) {
        pass(&mut self.bench, limits::CLAIM_RECHECK_MS);
        pass(&mut self.bench, limits::CLAIM_RECHECK_MS);
        for queue in [0, 1] {
            let must_wake = self.can_claim(queue) && !self.queues[queue].waiters.is_empty();
            let woken = self.take_woken(queue);
            assert_eq!(woken > 0, must_wake, "seed {}", self.seed);
        }
    }
}

#[test]
fn a_front_wakes_the_waiters_that_the_model_does() {
    for seed in 0..30 {
        let mut model = Model::new(seed);
        for _ in 0..400 {
            let queue = model.rng.below(2) as usize;
            match model.rng.below(12) {
                0 => model.leave(queue),
                1 => model.pass_time(),
                2..7 => model.arrive(queue),
                _ => model.publish(),
            }
            let waiters: usize = model.queues.iter().map(|it| it.waiters.len()).sum();
            let counted = model.bench.front.counts().claim_waits;
            assert_eq!(counted, waiters as u64, "seed {seed}");
        }
        for client in model.queues.iter().flat_map(|queue| &queue.waiters) {
            model.bench.front.disconnect(client.id);
        }
        assert_nothing_is_left(&mut model.bench);
    }
}
