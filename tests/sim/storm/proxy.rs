//! Storms through a proxy: many clients share its connection, and some of them freeze. The promises hold for the others.

use super::calls::Call;
use super::link::Link;
use super::overload::storm_with;
use super::{GO, SLOW, Storm};
use crate::{SECOND, number};
use quoin_state::rng::Rng;

const PROXY: usize = 0;
const FROZEN: [Call; 5] = [
    Call::LargeEvent,
    Call::List,
    Call::ListTxn,
    Call::Upload(110_000),
    Call::Upload(500_000),
];

impl Storm {
    /// Starts a small server with a proxy, a client of its own, and a history of large values.
    fn with_proxy(link: Link) -> Storm {
        let mut storm = storm_with((512, 1), GO, link);
        storm.connect(GO, Link::FAST);
        storm.burst(1, Call::LargePut, 10, 0);
        storm.run_until_answered(1);
        storm
    }

    fn freeze(&mut self, call: Call, count: u64) {
        let proxy = self.clients[PROXY].grpc.as_mut().unwrap();
        (0..count).for_each(|_| proxy.begin_frozen(call));
    }

    /// Makes one call of each kind through the proxy, and beside it; returns how long they take.
    fn time_other_clients(&mut self) -> u64 {
        let began_ns = self.server.now_ns;
        for call in FROZEN {
            (0..2).for_each(|client| self.burst(client, call, 1, 0));
        }
        (0..2).for_each(|client| self.run_until_answered(client));
        self.server.now_ns - began_ns
    }
}

#[test]
fn frozen_clients_do_not_delay_the_others() {
    for call in [Call::LargeEvent, Call::List, Call::ListTxn] {
        let mut storm = Storm::with_proxy(Link::FAST);
        let alone_ns = storm.time_other_clients();
        storm.freeze(call, 120);
        storm.run_for(SECOND / 2);
        let beside_ns = storm.time_other_clients();
        assert!(beside_ns < 2 * alone_ns, "{call:?}: {beside_ns} ns");
        storm.end();
    }
}

#[test]
fn frozen_clients_are_reset_when_they_hold_too_much() {
    for call in FROZEN {
        let mut storm = Storm::with_proxy(Link::FAST);
        storm.freeze(call, 400);
        storm.run_for(SECOND / 2);
        let beside_ns = storm.time_other_clients();
        assert!(beside_ns < 10 * SECOND, "{call:?}: {beside_ns} ns");
        storm.end();
    }
}

#[test]
fn random_storms_through_a_proxy_keep_the_promises() {
    for seed in number("QUOIN_SIM_SEED").map_or(0..4, |seed| seed..seed + 1) {
        println!("QUOIN_SIM_SEED={seed}");
        let mut rng = Rng::new(seed);
        let mut storm = Storm::with_proxy([SLOW, Link::FAST][rng.below(2) as usize]);
        for _ in 0..6 {
            let frozen = FROZEN[rng.below(FROZEN.len() as u64) as usize];
            storm.freeze(frozen, [1, 10, 50][rng.below(3) as usize]);
            let (call, limit) = Call::BURSTS[rng.below(Call::BURSTS.len() as u64) as usize];
            storm.burst(
                PROXY,
                call,
                [1, limit / 4, limit + 1][rng.below(3) as usize],
                0,
            );
            storm.burst(rng.below(2) as usize, Call::LargeEvent, 1 + rng.below(5), 0);
            (0..rng.below(300)).for_each(|_| storm.step());
        }
        storm.end();
    }
}
