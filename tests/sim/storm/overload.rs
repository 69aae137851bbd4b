//! Storms on one gRPC connection that reach a limit of HTTP/2, or of a server with little memory.

use super::calls::Call;
use super::client::Protocol;
use super::http2::Stack;
use super::link::Link;
use super::{GO, Storm};
use crate::{MS, SECOND};
use quoin_state::limits::MemoryPlan;

const STACKS: [Protocol; 2] = [GO, Protocol::Grpc(Stack::Java)];

/// Starts a server with this much memory for this many fronts, and connects a client to one of them.
pub fn storm_with((mib, fronts): (u64, usize), protocol: Protocol, link: Link) -> Storm {
    let mut storm = Storm::new(1, true);
    storm
        .server
        .front(0)
        .limit_memory(MemoryPlan::new(mib << 20, fronts).front);
    storm.connect(protocol, link);
    // The client learns the server's settings.
    storm.run_for(10 * MS);
    storm
}

fn small_storm(protocol: Protocol, link: Link) -> Storm {
    storm_with((512, 1), protocol, link)
}

impl Storm {
    fn lose_quorum_for(&mut self, ns: u64) {
        self.has_quorum = false;
        self.replica_pauses_until_ns = self.server.now_ns + ns;
    }
}

#[test]
fn watchers_retry_until_there_is_a_leader() {
    for protocol in STACKS {
        let mut storm = small_storm(protocol, Link::down(100_000));
        storm.lose_quorum_for(4 * SECOND);
        storm.server.announce_leader(false);
        storm.run_for(SECOND);
        storm.burst(0, Call::Watch, 1_000, 0);
        storm.run_for(3 * SECOND);
        assert!(storm.clients[0].grpc.as_ref().unwrap().refusals >= 5_000);
        storm.server.announce_leader(true);
        storm.end();
    }
}

#[test]
fn thousands_of_renewals_wait_for_the_quorum() {
    for protocol in STACKS {
        let mut storm = small_storm(protocol, Link::FAST);
        storm.lose_quorum_for(3 * SECOND);
        storm.burst(0, Call::Renew, 30_000, 0);
        storm.end();
    }
}

#[test]
fn an_upload_that_makes_progress_is_not_cut_off() {
    let mut storm = storm_with((4_096, 1), GO, Link::up(3_200));
    // The client itself sends a frame of each upload before the renewal.
    storm.renewal_ns_max = 3 * SECOND;
    storm.burst(0, Call::Upload(500_000), 40, 0);
    storm.run_until_answered(0);
    assert!(storm.server.now_ns > 45 * SECOND);
}

#[test]
fn cancelled_reads_do_not_hold_up_one_that_needs_no_quorum() {
    let mut storm = small_storm(GO, Link::FAST);
    storm.lose_quorum_for(5 * SECOND);
    storm.burst(0, Call::Get, 4_200, 100);
    storm.run_for(150 * MS);
    storm.burst(0, Call::SerializableGet, 1, 0);
    storm.run_for(5 * MS);
    assert!(storm.clients[0].open.is_empty());
}

#[test]
fn a_renewal_passes_lists_on_a_slow_link() {
    for protocol in STACKS {
        let mut storm = storm_with((4_096, 1), protocol, Link::down(20_000));
        storm.burst(0, Call::LargeGet, 1_000, 0);
        storm.run_for(5 * SECOND);
        assert!(storm.clients[0].open.len() > 800);
        storm.disconnect();
    }
}

#[test]
fn a_renewal_passes_puts_that_wait_behind_lists() {
    for protocol in STACKS {
        let mut storm = small_storm(protocol, Link::down(20_000));
        storm.burst(0, Call::LargeGet, 4_200, 0);
        storm.burst(0, Call::Upload(16_000), 2_000, 0);
        // The client itself sends the puts before the renewal.
        let usual_ns = std::mem::replace(&mut storm.renewal_ns_max, 2 * SECOND);
        storm.run_for(2 * SECOND);
        storm.renewal_ns_max = usual_ns;
        storm.run_for(4 * SECOND);
        let open = Vec::from_iter(storm.clients[0].open.values().map(|it| it.call));
        assert!(open.len() > 3_000 && !open.contains(&Call::Upload(16_000)));
        storm.disconnect();
    }
}

#[test]
fn a_connection_holds_a_hundred_thousand_watch_streams() {
    let mut storm = storm_with((2_048, 2), GO, Link::FAST);
    // The client sends all their headers before the renewal.
    storm.renewal_ns_max = 3 * SECOND;
    storm.burst(0, Call::Upload(500_000), 40, 0);
    storm.burst(0, Call::Watch, 100_000, 0);
    storm.run_until_answered(0);
    assert_eq!(
        storm.clients[0]
            .grpc
            .as_ref()
            .unwrap()
            .client
            .stream_updates,
        40
    );
    assert_eq!(storm.server.front(0).counts().watches, 100_000);
    storm.burst(0, Call::Put(0), 1, 0);
    storm.end();
}

#[test]
fn a_long_put_loses_one_round_trip() {
    let time_with = |delay_ns| {
        let mut storm = storm_with(
            (4_096, 1),
            GO,
            Link {
                delay_ns,
                ..Link::FAST
            },
        );
        storm.run_for(100 * MS);
        let began_ns = storm.server.now_ns;
        storm.burst(0, Call::Upload(500_000), 1, 0);
        storm.run_until_answered(0);
        storm.server.now_ns - began_ns
    };
    assert!(time_with(10 * MS) <= time_with(0) + 2 * 20 * MS + MS);
}

#[test]
fn hundreds_of_long_puts_share_the_memory_of_a_small_server() {
    for protocol in STACKS {
        let mut storm = small_storm(protocol, Link::FAST);
        storm.burst(0, Call::Upload(200_000), 600, 0);
        storm.end();
    }
}

#[test]
fn clients_that_stay_after_a_burst_hold_no_budget() {
    let mut storm = small_storm(GO, Link::FAST);
    for client in 1..=40 {
        storm.connect(GO, Link::FAST);
        storm.burst(client, Call::Get, 8_000, 0);
        storm.run_until_answered(client);
    }
    storm.burst(0, Call::List, 40, 0);
    storm.end();
}
