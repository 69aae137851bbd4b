//! Work that needs pages which are not in memory.

use super::{Bench, Client};
use crate::{FrontOutput, Part};
use quoin_node_base::messages::FrontInput;
use quoin_protocol::api::{RangeRequest, Request, WatchCreate, WatchRequest, WatchResponse};
use quoin_state::limits;
use quoin_storage::disk::Disk;

const KEYS: usize = 2_000;

fn key(number: usize) -> Vec<u8> {
    format!("k{number:05}").into_bytes()
}

impl Bench {
    /// Creates a front whose store is only in its file. The keys are not written in their order.
    fn cold() -> Bench {
        let mut bench = Bench::new();
        for step in 0..KEYS {
            bench.publish(&key(step * 7 % KEYS), &[b'v'; 1024]);
        }
        assert!(bench.writer.checkpoint_now().unwrap());
        bench.disk.evict();
        bench
    }

    /// Carries out the next load; returns its number of pages.
    fn load(&mut self) -> u64 {
        let Some(pages) = self.begin_load() else {
            return 0;
        };
        let file = self.disk.open_pages("other", 1 << 20).unwrap();
        for range in &pages {
            assert!(file.load(range.start.offset(), range.bytes()));
        }
        self.front
            .at(self.now_ns)
            .step(FrontInput::PagesLoaded(true));
        pages.iter().map(|range| range.len()).sum()
    }

    /// Runs turns until the front has nothing to do but wait.
    fn run_until_idle(&mut self) {
        for _ in 0..1_000 {
            self.turn();
            self.batches();
            while self.front.take_message().is_some() {}
            if !self.front.has_work() {
                return;
            }
        }
        panic!("the front spins");
    }

    /// Runs turns and loads, and calls `read` after each. Returns the numbers of loads and pages.
    fn load_all(&mut self, mut read: impl FnMut(&mut Bench)) -> (u64, u64) {
        let (mut loads, mut pages, mut idle) = (0, 0, 0);
        while idle < 50 {
            self.run_until_idle();
            read(self);
            match self.load() {
                0 => idle += 1,
                count => (loads, pages, idle) = (loads + 1, pages + count, 0),
            }
        }
        (loads, pages)
    }
}

impl Client {
    /// Reads all events; returns whether each has a previous pair.
    fn events(&mut self, bench: &mut Bench) -> Vec<bool> {
        let mut found = Vec::new();
        let read = self.read(bench, usize::MAX, |reply| {
            if let Some(WatchResponse::Events { events, .. }) = reply.body.to_watch() {
                found.extend(events.iter().map(|event| event.prev_kv.is_some()));
            }
        });
        read.unwrap();
        found
    }

    fn watch_all(&mut self, bench: &mut Bench, start_revision: i64) {
        let create = WatchCreate {
            key: b"k",
            range_end: b"l",
            start_revision,
            prev_kv: true,
            ..WatchCreate::default()
        };
        self.raw.watch(&WatchRequest::Create(create), 1).unwrap();
        self.send(bench);
    }
}

#[test]
fn gets_wait_for_their_pages_together_while_others_are_served() {
    let mut bench = Bench::cold();
    let (mut client, mut neighbour) = (bench.connect(), bench.connect());
    neighbour.get(&key(0), 1);
    neighbour.send(&mut bench);
    bench.load_all(|_| {});
    assert_eq!(neighbour.take(&mut bench).len(), 1);

    (1..=20).for_each(|number| client.get(&key(number * 90), number as u64));
    client.send(&mut bench);
    bench.run_until_idle();
    neighbour.get(&key(0), 2);
    neighbour.send(&mut bench);
    assert_eq!(neighbour.take(&mut bench).len(), 1);
    assert_eq!(client.take(&mut bench), []);
    let (loads, pages) = bench.load_all(|_| {});
    assert!(loads <= 5 && (20..100).contains(&pages), "{loads} {pages}");
    let responses = client.take(&mut bench);
    assert_eq!(responses.len(), 20);
    assert!(
        responses
            .iter()
            .all(|(_, said)| said.starts_with("range [") && said != "range []")
    );
}

#[test]
fn probes_end_when_many_gets_have_found_their_pages_and_no_work_waits() {
    const PIPELINE: u64 = 64;
    let mut bench = Bench::cold();
    let (mut client, mut neighbour) = (bench.connect(), bench.connect());
    let mut number = 0;
    let mut get = |bench: &mut Bench, gets: u64| {
        for _ in 0..gets.div_ceil(PIPELINE) {
            for _ in 0..PIPELINE {
                number += 1;
                neighbour.get(&key(0), number);
            }
            neighbour.send(bench);
            let mut responses = 0;
            for _ in 0..1_000 {
                bench.run_until_idle();
                responses += neighbour.take(bench).len() as u64;
                if responses == PIPELINE {
                    break;
                }
                bench.load();
            }
            assert_eq!(responses, PIPELINE);
        }
    };
    let probes_all = |bench: &Bench| {
        let loading = &bench.front.clients.shared.loading;
        loading.is_probe_due(bench.now_ns)
    };
    // Each get visits a page of the key tree and one of the revision tree, at least.
    let many = limits::PROBE_ALL_VISITS / 2;
    get(&mut bench, 1);
    client.get(&key(1_000), 1);
    client.send(&mut bench);
    bench.run_until_idle();
    let pages = bench.begin_load();
    assert!(pages.is_some());
    get(&mut bench, many);
    assert!(probes_all(&bench), "a load has not ended");

    bench
        .front
        .at(bench.now_ns)
        .step(FrontInput::PagesLoaded(true));
    bench.load_all(|_| {});
    assert_eq!(client.take(&mut bench).len(), 1);
    assert!(probes_all(&bench), "a page was missing just now");
    get(&mut bench, many);
    assert!(!probes_all(&bench));
}

#[test]
fn a_long_range_reads_many_pages_in_each_load() {
    let mut bench = Bench::cold();
    let (mut client, mut responses) = (bench.connect(), Vec::new());
    let range = Request::Range(RangeRequest::new(b"k", b"l"));
    client.raw.request(&range, 1).unwrap();
    client.send(&mut bench);
    let (loads, pages) = bench.load_all(|bench| responses.extend(client.take(bench)));
    assert!(matches!(&responses[..], [(1, said)] if said.starts_with("range [")));
    // All values were loaded, so none was read by blocking.
    assert!(pages >= KEYS as u64 / 4 && loads < 30, "{loads} {pages}");
}

#[test]
fn a_range_at_an_old_revision_reads_many_pages_in_each_load() {
    let mut bench = Bench::cold();
    for number in 0..KEYS {
        bench.publish(&key(number), b"");
    }
    assert!(bench.writer.checkpoint_now().unwrap());
    bench.disk.evict();
    let (mut client, mut responses) = (bench.connect(), Vec::new());
    let range = RangeRequest {
        revision: KEYS as i64,
        ..RangeRequest::new(b"k", b"l")
    };
    client.raw.request(&Request::Range(range), 1).unwrap();
    client.send(&mut bench);
    let (loads, pages) = bench.load_all(|bench| responses.extend(client.take(bench)));
    assert!(matches!(&responses[..], [(1, said)] if said.starts_with("range [")));
    assert!(pages >= KEYS as u64 / 4 && loads < 100, "{loads} {pages}");
}

#[test]
fn a_lagging_watch_waits_for_its_history() {
    let mut bench = Bench::cold();
    let (mut client, mut events) = (bench.connect(), 0);
    client.watch_all(&mut bench, 1);
    bench.run_until_idle();
    assert!(client.events(&mut bench).is_empty());
    let (loads, pages) = bench.load_all(|bench| events += client.events(bench).len());
    assert_eq!(events, KEYS);
    assert!(pages >= KEYS as u64 / 4 && loads < 30, "{loads} {pages}");
}

#[test]
fn a_live_watch_waits_for_the_previous_pair() {
    let mut bench = Bench::cold();
    let mut client = bench.connect();
    client.watch_all(&mut bench, 0);
    bench.run_until_idle();
    bench.publish(&key(7), b"new");
    bench.later(limits::SAMPLE_MS);
    bench.front.at(bench.now_ns).step(FrontInput::Published);
    bench.run_until_idle();
    assert!(client.events(&mut bench).is_empty());
    bench.load_all(|_| {});
    assert_eq!(client.events(&mut bench), [true]);
}

#[test]
fn the_pages_of_a_write_are_asked_for_while_it_is_on_its_way() {
    let mut bench = Bench::cold();
    let mut client = bench.connect();
    client.put(&key(7), 1);
    client.send(&mut bench);
    assert_eq!(bench.batches().len(), 1);
    assert!(bench.load() > 0);
}

#[test]
fn a_read_goes_on_if_its_pages_cannot_be_loaded_or_do_not_stay() {
    for (is_read, loads) in [(false, 1), (true, limits::LOADS_PER_WAIT)] {
        let mut bench = Bench::cold();
        let mut client = bench.connect();
        client.get(&key(7), 1);
        client.send(&mut bench);
        for _ in 0..loads {
            assert_eq!(client.take(&mut bench), []);
            assert!(bench.begin_load().is_some());
            bench.front.at(0).step(FrontInput::PagesLoaded(is_read));
            bench.run_until_idle();
        }
        assert_eq!(client.take(&mut bench).len(), 1);
    }
}

#[test]
fn watches_go_on_if_their_pages_do_not_stay_and_do_not_spin_meanwhile() {
    for (start, loads) in [
        (0, limits::LOADS_PER_HEAD),
        (2 + KEYS as i64, limits::LOADS_PER_LAGGARD),
    ] {
        let mut bench = Bench::cold();
        let mut client = bench.connect();
        if start == 0 {
            client.watch_all(&mut bench, start);
            bench.run_until_idle();
        }
        bench.publish(&key(7), b"new");
        bench.later(limits::SAMPLE_MS);
        bench.front.at(bench.now_ns).step(FrontInput::Published);
        if start > 0 {
            client.watch_all(&mut bench, start);
        }
        client.raw.watch(&WatchRequest::Progress, 1).unwrap();
        client.send(&mut bench);
        let (mut events, mut waited) = (Vec::new(), 0);
        while events.is_empty() && waited <= loads {
            bench.run_until_idle();
            events = client.events(&mut bench);
            if bench.begin_load().is_some() {
                bench
                    .front
                    .at(bench.now_ns)
                    .step(FrontInput::PagesLoaded(true));
                waited += 1;
            }
        }
        assert!(
            events == [true] && waited > 1,
            "{start}: {waited} {events:?}"
        );
    }
}

#[test]
fn the_waits_for_pages_are_a_part_of_a_read() {
    for range_end in [&b""[..], b"l"] {
        let mut bench = Bench::cold();
        let (mut client, began_ns) = (bench.connect(), bench.now_ns);
        client
            .raw
            .request(&Request::Range(RangeRequest::new(&key(0), range_end)), 1)
            .unwrap();
        client.send(&mut bench);
        for _ in 0..1_000 {
            // Only loads take time.
            bench.now_ns += 1_000 * bench.load().min(1);
            bench.turn();
        }
        let Some(FrontOutput::Timed(_, timing)) = bench.outputs.last() else {
            panic!("the read is not timed")
        };
        let cold = (Part::ColdPages, bench.now_ns - began_ns);
        assert_eq!(
            timing.parts(began_ns, bench.now_ns),
            [(Part::Queue, 0), cold, (Part::Serve, 0)]
        );
    }
}
