//! Writers on two fronts, and a watching client on a third one that gets too few turns.

use super::*;
use crate::server::{Server, ServerConfig};
use quoin_protocol::api::RangeRequest;
use quoin_state::limits;

const STEP_MS: u64 = 10;
/// Each of these connections has one put in flight, which takes a step unless it is paced.
const WRITERS: usize = 80;
/// The number of the watcher's front.
const STARVED: usize = 2;

#[derive(Clone, Copy)]
struct Scenario {
    seconds: u64,
    is_pacing_on: bool,
    /// The turns of the watcher's front in ten steps.
    turns: u64,
    /// What the watcher reads after each.
    read_bytes: usize,
    /// Its watches besides the one that matches the writes.
    idle_watches: usize,
    /// It reads nothing before this time.
    reads_from_second: u64,
}

const OVERLOAD: Scenario = Scenario {
    seconds: 6,
    is_pacing_on: true,
    turns: 6,
    read_bytes: usize::MAX,
    idle_watches: 0,
    reads_from_second: 0,
};

#[derive(Debug, Default)]
struct Figures {
    /// The acknowledged puts of the heavy writers in each step.
    writes: Vec<usize>,
    /// The age of the last event.
    lag_ms: u64,
}

impl Figures {
    /// Returns the part of their throughput that the writers have kept.
    fn percent(&self) -> usize {
        100 * self.writes.iter().sum::<usize>() / (WRITERS * self.writes.len())
    }
}

/// Runs a scenario, and checks that neither a light writer nor the reads of a heavy one ever wait.
fn run(scenario: Scenario) -> Figures {
    let put = Request::Put(PutRequest::new(b"key", &[7; 5_000]));
    let mut server = Server::start(ServerConfig {
        fronts: 3,
        watches_slow_writers: scenario.is_pacing_on,
        ..ServerConfig::PLAIN
    });
    let mut writers = Vec::from_iter((0..WRITERS).map(|at| server.connect(at % 2)));
    writers
        .iter_mut()
        .for_each(|writer| server.request(writer, &put));
    let (mut light, mut watcher) = (server.connect(0), server.connect(STARVED));
    server.watch(&mut watcher, scenario.idle_watches);
    let (mut figures, mut revisions) = (Figures::default(), Vec::new());
    for step in 0..scenario.seconds * 1_000 / STEP_MS {
        server.now_ns += STEP_MS * MS;
        let is_probed = step % 30 == 29;
        if is_probed {
            server.request(&mut light, &put);
            server.request(
                &mut writers[0],
                &Request::Range(RangeRequest::new(b"none", b"")),
            );
            assert_eq!(server.read(&mut writers[0], usize::MAX).len(), 1);
        }
        // These fronts have time for all their work.
        for turn in 0..20 {
            server.run_front(turn % STARVED);
        }
        server.run_replica();
        for front in 0..STARVED {
            server.run_front(front);
        }
        revisions.push(server.node.published().1.revision);
        assert_eq!(
            server.read(&mut light, usize::MAX).len(),
            usize::from(is_probed)
        );
        let mut writes = 0;
        for writer in &mut writers {
            if !server.read(writer, usize::MAX).is_empty() {
                writes += 1;
                server.request(writer, &put);
            }
        }
        figures.writes.push(writes);
        for _ in step * scenario.turns / 10..(step + 1) * scenario.turns / 10 {
            server.force_front(STARVED);
            if server.now_ns >= scenario.reads_from_second * crate::SECOND
                && let Some(seen) = server.read(&mut watcher, scenario.read_bytes).pop()
            {
                let written_step = revisions.partition_point(|revision| *revision < seen);
                figures.lag_ms = (step - written_step as u64) * STEP_MS;
            }
        }
    }
    figures
}

#[test]
fn writers_wait_so_that_a_watch_keeps_up() {
    let unpaced = run(Scenario {
        is_pacing_on: false,
        ..OVERLOAD
    });
    assert!(
        unpaced.percent() == 100 && unpaced.lag_ms > 2_000,
        "{unpaced:?}"
    );
    let paced = run(OVERLOAD);
    assert!(paced.percent() >= 30 && paced.lag_ms <= 250, "{paced:?}");
}

#[test]
fn writers_keep_at_least_a_quarter_of_the_time_however_slow_the_front_is() {
    let figures = run(Scenario {
        turns: 1,
        ..OVERLOAD
    });
    assert!((25..60).contains(&figures.percent()), "{figures:?}");
}

#[test]
fn nobody_waits_for_a_slow_link_a_paused_reader_or_thousands_of_watches() {
    let ample = Scenario {
        seconds: 3,
        turns: 200,
        ..OVERLOAD
    };
    let scenarios = [
        // 100 Mbit/s.
        Scenario {
            read_bytes: 6_250,
            ..ample
        },
        Scenario {
            reads_from_second: 2,
            ..ample
        },
        Scenario {
            idle_watches: 2 * limits::PACED_WATCHES_PER_CLIENT,
            ..OVERLOAD
        },
    ];
    for (at, scenario) in scenarios.into_iter().enumerate() {
        let figures = run(scenario);
        assert_eq!(figures.percent(), 100, "{at}: {figures:?}");
    }
}
