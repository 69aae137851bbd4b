//! Writers on two fronts, and a watching client on a third one that gets too few turns.

use super::*;
use quoin_protocol::api::{RangeRequest, WatchCreate, WatchRequest, WatchResponse};
use quoin_state::limits;

const STEP_MS: u64 = 10;
/// Each of these connections has one put in flight, which takes a step unless it is paced.
const WRITERS: usize = 20;
/// The number of the watcher's front.
const STARVED: usize = 2;

#[derive(Clone, Copy)]
struct Scenario {
    seconds: u64,
    is_pacing_on: bool,
    /// The watcher's front has one turn in this many steps.
    steps_per_turn: u64,
    /// What the watcher reads after each.
    read_bytes: usize,
    /// Its watches besides the one that matches the writes.
    idle_watches: usize,
    /// When it begins to watch from the first revision.
    begins_at_second: u64,
}

const OVERLOAD: Scenario = Scenario {
    seconds: 15,
    is_pacing_on: true,
    steps_per_turn: 5,
    read_bytes: 50_000,
    idle_watches: 0,
    begins_at_second: 0,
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

struct Peer {
    front: usize,
    id: ConnectionId,
    raw: Connection,
    last_request: u64,
}

struct Server {
    node: Node,
    fronts: Vec<Front>,
    now_ns: u64,
}

impl Server {
    fn start(watches_slow_writers: bool) -> Server {
        let mut settings = rules::settings(1);
        (settings.fronts, settings.in_flight_bytes) = (3, 1 << 20);
        let node = Node::start(&SimDisk::new(1), &settings, 1, 0).unwrap();
        let new_front = |number| {
            let config = FrontConfig {
                watches_slow_writers,
                ..front_config(FrontId(number), 1, 1, 1)
            };
            Front::new(config, node.another_reader(), 0)
        };
        let fronts = (0..settings.fronts).map(new_front).collect();
        let mut server = Server {
            node,
            fronts,
            now_ns: 0,
        };
        server.run_replica();
        server
    }

    fn connect(&mut self, front: usize) -> Peer {
        let id = self.fronts[front].connect(None, self.now_ns).unwrap();
        Peer {
            front,
            id,
            raw: Connection::new(Options::default()),
            last_request: 0,
        }
    }

    fn send(&mut self, peer: &mut Peer) {
        let mut connection = self.fronts[peer.front].connection(peer.id).unwrap();
        connection.received(peer.raw.to_send(), self.now_ns);
        peer.raw.sent(peer.raw.to_send().len());
    }

    fn request(&mut self, peer: &mut Peer, request: &Request<'_>) {
        peer.last_request += 1;
        peer.raw.request(request, peer.last_request).unwrap();
        self.send(peer);
    }

    /// Returns the revision of each response: that of its last event, or 0.
    fn read(&mut self, peer: &mut Peer, bytes_max: usize) -> Vec<i64> {
        let mut connection = self.fronts[peer.front].connection(peer.id).unwrap();
        let count = connection.output().len().min(bytes_max);
        let mut revisions = Vec::new();
        receive(&mut peer.raw, &connection.output()[..count], |reply| {
            assert!(!matches!(reply.body, Reply::Refused(_)));
            revisions.push(match reply.body.to_watch() {
                Some(WatchResponse::Events { events, .. }) => {
                    events.last().unwrap().kv.mod_revision
                }
                _ => 0,
            });
        });
        connection.sent(count, self.now_ns);
        revisions
    }

    /// Creates a watch that matches all writes, and the idle ones.
    fn watch(&mut self, peer: &mut Peer, idle_watches: usize) {
        let idle = WatchCreate {
            key: b"idle",
            ..WatchCreate::default()
        };
        let matching = WatchCreate {
            key: b"key",
            start_revision: 1,
            ..WatchCreate::default()
        };
        for create in std::iter::repeat_n(idle, idle_watches).chain([matching]) {
            peer.raw.watch(&WatchRequest::Create(create), 1).unwrap();
        }
        self.send(peer);
    }

    fn run_front(&mut self, number: usize) {
        let front = &mut self.fronts[number];
        front.step(FrontInput::Tick, self.now_ns);
        front.begin_turn(self.now_ns);
        while let Some(message) = front.take_message() {
            self.node.send(message);
        }
        crate::node::end_front_turn(front, Some(&self.node), self.now_ns);
    }

    fn run_replica(&mut self) {
        while self.node.is_busy() || self.node.next.now {
            for output in self.node.turn(self.now_ns).unwrap() {
                if let ReplicaOutput::Front(front, input) = output {
                    self.fronts[usize::from(front.0)].step(input, self.now_ns);
                }
            }
            self.node.log_step(usize::MAX).unwrap();
            self.node.checkpoint_step().unwrap();
            self.node.load_step();
        }
    }
}

/// Runs a scenario, and checks that neither a light writer nor the reads of a heavy one ever wait.
fn run(scenario: Scenario) -> Figures {
    let put = Request::Put(PutRequest::new(b"key", &[7; 900]));
    let mut server = Server::start(scenario.is_pacing_on);
    let mut writers = Vec::from_iter((0..WRITERS).map(|at| server.connect(at % 2)));
    writers
        .iter_mut()
        .for_each(|writer| server.request(writer, &put));
    let (mut light, mut watcher) = (server.connect(0), server.connect(STARVED));
    // The server waits only a few seconds for a preamble.
    server.send(&mut watcher);
    let (mut figures, mut revisions) = (Figures::default(), Vec::new());
    for step in 0..scenario.seconds * 1_000 / STEP_MS {
        server.now_ns += STEP_MS * MS;
        if step * STEP_MS == scenario.begins_at_second * 1_000 {
            server.watch(&mut watcher, scenario.idle_watches);
        }
        let is_probed = step % 30 == 29;
        if is_probed {
            server.request(&mut light, &put);
            server.request(
                &mut writers[0],
                &Request::Range(RangeRequest::new(b"none", b"")),
            );
            assert_eq!(server.read(&mut writers[0], usize::MAX).len(), 1);
        }
        (0..STARVED).for_each(|front| server.run_front(front));
        server.run_replica();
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
        if step % scenario.steps_per_turn == 0 {
            server.run_front(STARVED);
            if let Some(seen) = server.read(&mut watcher, scenario.read_bytes).pop() {
                let written_step = revisions.partition_point(|revision| *revision < seen);
                figures.lag_ms = (step - written_step as u64) * STEP_MS;
            }
        }
    }
    figures
}

#[test]
fn writers_are_paced_evenly_so_that_a_watch_keeps_up() {
    let unpaced = run(Scenario {
        is_pacing_on: false,
        ..OVERLOAD
    });
    assert!(
        unpaced.percent() == 100 && unpaced.lag_ms > 3_000,
        "{unpaced:?}"
    );
    let paced = run(OVERLOAD);
    assert!(paced.percent() >= 25 && paced.lag_ms <= 1_000, "{paced:?}");
    assert!(!paced.writes.contains(&0), "{paced:?}");
}

#[test]
fn pacing_that_does_not_help_costs_less_than_a_tenth() {
    let figures = run(Scenario {
        seconds: 60,
        steps_per_turn: 12,
        ..OVERLOAD
    });
    assert!(
        (90..99).contains(&figures.percent()),
        "{}",
        figures.percent()
    );
    let slowest = figures
        .writes
        .chunks(100)
        .map(|second| second.iter().sum::<usize>())
        .min();
    assert!(slowest >= Some(100 * WRITERS / 4), "{slowest:?}");
}

#[test]
fn nobody_is_paced_for_a_slow_reader_a_replay_or_thousands_of_watches() {
    let short = Scenario {
        seconds: 9,
        ..OVERLOAD
    };
    let scenarios = [
        Scenario {
            steps_per_turn: 1,
            read_bytes: 2_000,
            ..short
        },
        Scenario {
            begins_at_second: 6,
            ..short
        },
        Scenario {
            idle_watches: 2 * limits::PACED_WATCHES_PER_CLIENT,
            ..short
        },
    ];
    for (at, scenario) in scenarios.into_iter().enumerate() {
        let figures = run(scenario);
        assert!(
            figures.percent() == 100 && figures.lag_ms > 1_000,
            "{at}: {figures:?}"
        );
    }
}
