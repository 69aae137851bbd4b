//! Kills the server while leases expire under a watch. Over all restarts the watch must see each
//! key appear and disappear exactly once, and the keys of a lease disappear in one revision of
//! their own. No lease may end early, and each must end.

use crate::chaos::QUICK_ELECTIONS;
use crate::server::{Server, rounds_and_seed};
use quoin::api::{EventKind, LeaseGrantRequest, OwnedEvent, PutRequest, RangeRequest, WatchCreate};
use quoin::client::{BlockingClient, ClientError, WatchEnd, WatchMessage};
use quoin_state::rng::Rng;
use quoin_testkit::wait_until;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError::Timeout};
use std::thread;
use std::time::{Duration, Instant};

const HOLDERS: i64 = 3;

/// A lease may end at most one tick of the clock early.
const EARLY_TOLERANCE: Duration = Duration::from_millis(100);

/// A grant or a renewal: the time of the request, and the revision in the response.
type Renewal = (Instant, i64);

/// A lease according to the responses that its holder received.
#[derive(Debug, Clone)]
struct Lease {
    ttl: Duration,
    /// The acknowledged grant and renewals.
    renewals: Vec<Renewal>,

    /// The keys attached to the lease; each with the revision if its put was acknowledged.
    keys: BTreeMap<String, Option<i64>>,
    /// The response to a renewal reported that the lease is gone.
    gone: bool,
}

/// Grants leases, attaches keys to them and renews some, until it is stopped.
struct Holder {
    next: i64,
    rng: Rng,
    leases: BTreeMap<i64, Lease>,
}

impl Holder {
    fn run(&mut self, client: &BlockingClient, running: &Receiver<()>) {
        // The pause only sets the rate of the load.
        while running.recv_timeout(Duration::from_millis(self.rng.below(40))) == Err(Timeout) {
            // The checks allow every call to fail.
            let _ = self.grant(client).and_then(|()| self.renew(client));
        }
    }

    fn grant(&mut self, client: &BlockingClient) -> Result<(), ClientError> {
        let (id, asked) = (self.next, Instant::now());
        self.next += HOLDERS;
        // With these elections, 1 second is the shortest possible TTL.
        let ttl = 1 + self.rng.below(2) as i64;
        let granted = client.lease_grant_with(LeaseGrantRequest { ttl, id })?;
        assert_eq!((granted.body.id, granted.body.ttl), (id, ttl));
        let lease = Lease {
            ttl: Duration::from_secs(ttl as u64),
            renewals: vec![(asked, granted.header.revision)],
            keys: BTreeMap::new(),
            gone: false,
        };
        self.leases.insert(id, lease);
        for number in 0..self.rng.below(4) {
            let key = format!("{id}/{number}");
            let lease = self.leases.get_mut(&id).expect("just inserted");
            lease.keys.insert(key.clone(), None);
            let put = PutRequest {
                key: key.as_bytes(),
                lease: id,
                ..PutRequest::default()
            };
            let revision = client.put_with(put)?.header.revision;
            lease.keys.insert(key, Some(revision));
        }
        Ok(())
    }

    /// Renews one of the newest leases.
    fn renew(&mut self, client: &BlockingClient) -> Result<(), ClientError> {
        let back = self.rng.below(40) as usize;
        let Some((id, lease)) = self.leases.iter_mut().rev().nth(back) else {
            return Ok(());
        };
        let asked = Instant::now();

        let renewed = client.lease_keep_alive(*id)?;
        if renewed.body.ttl == 0 {
            lease.gone = true;
            return Ok(());
        }
        assert!(!lease.gone, "a lease that was gone is renewed");
        lease.renewals.push((asked, renewed.header.revision));
        Ok(())
    }
}

/// The time from one start of the server process until its end.
struct Incarnation {
    /// The time just before the process started.
    begun: Instant,

    /// The store's revision right after the start, before any lease could end.
    revision: i64,
}

/// The events that the watch has received, with the time of each.
#[derive(Default)]
struct ReceivedEvents {
    events: Vec<(Instant, OwnedEvent)>,
}

impl ReceivedEvents {
    /// Returns the first revision that has not been received.
    fn next(&self) -> i64 {
        let last = self.events.last();
        last.map_or(1, |(_, event)| event.kv.mod_revision + 1)
    }

    /// Watches until `done`, continuing like a client that has lost its connection.
    fn receive_until(
        &mut self,
        address: SocketAddr,
        mut done: impl FnMut(&ReceivedEvents) -> bool,
    ) {
        let client = crate::server::client([address.to_string()]);
        let mut stream = client.watch_stream();
        stream.watch(&WatchCreate {
            key: b"\0",
            range_end: b"\0",
            start_revision: self.next(),
            ..WatchCreate::default()
        });
        wait_until("the watch has received enough", || {
            while let Some(message) = stream.next(Duration::ZERO).expect("a stream") {
                match message {
                    WatchMessage::Events { events, .. } => {
                        let now = Instant::now();
                        self.events.extend(events.into_iter().map(|it| (now, it)));
                    }
                    WatchMessage::Ended { reason, .. } => {
                        assert_eq!(reason, WatchEnd::Cancelled, "nobody compacts");
                    }
                    _ => {}
                }
            }
            done(self)
        });
    }
}

/// Compares the events with the responses that the holders received; returns the number of ended
/// leases that had keys.
fn check(
    received: &ReceivedEvents,
    leases: &BTreeMap<i64, Lease>,
    incarnations: &[Incarnation],
) -> usize {
    let mut live: BTreeMap<i64, BTreeSet<&str>> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let mut ended = BTreeSet::new();
    let by_revision = received
        .events
        .chunk_by(|a, b| a.1.kv.mod_revision == b.1.kv.mod_revision);
    let mut before = 0;
    for events in by_revision {
        let revision = events[0].1.kv.mod_revision;
        assert!(revision > before, "revision {revision} after {before}");
        before = revision;
        let mut owners = BTreeSet::new();
        for (_, event) in events {
            let key = std::str::from_utf8(&event.kv.key).expect("a key of ours");
            let (id, _) = key.split_once('/').expect("a key of ours");
            let id: i64 = id.parse().expect("a key of ours");
            let lease = leases.get(&id).expect("a lease of ours");
            owners.insert(id);
            if event.kind == EventKind::Put {
                let acknowledged = lease.keys.get(key).expect("a key that was sent");
                assert!(acknowledged.is_none_or(|at| at == revision), "{key}");
                assert!(seen.insert(key), "{key} came twice");
                assert!(!ended.contains(&id), "{key} came after its lease was over");
                live.entry(id).or_default().insert(key);
            } else {
                let here = live.get_mut(&id).is_some_and(|keys| keys.remove(key));
                assert!(here, "{key} went and was not there, or twice");
            }
        }
        assert_eq!(
            owners.len(),
            1,
            "leases {owners:?} share revision {revision}"
        );
        let (at, event) = &events[0];
        if event.kind == EventKind::Delete {
            let id = *owners.first().expect("it has one");
            assert!(
                live.remove(&id).is_some_and(|keys| keys.is_empty()),
                "{id}: not all keys"
            );
            assert!(ended.insert(id), "{id} ended twice");
            check_time(&leases[&id], *at, revision, incarnations);
        }
    }
    assert_eq!(live, BTreeMap::new(), "keys that never went");
    for lease in leases.values() {
        let lost = lease
            .keys
            .iter()
            .find(|(key, at)| at.is_some() && !seen.contains(key.as_str()));
        assert_eq!(lost, None, "a put that was acknowledged and never told");
    }
    ended.len()
}

/// Checks that a lease did not end early: at the revision `revision`, which the watch received at the
/// time `at`.
fn check_time(lease: &Lease, at: Instant, revision: i64, incarnations: &[Incarnation]) {
    for (asked, answered) in &lease.renewals {
        assert!(
            *answered < revision,
            "renewed after its end at {revision}: {lease:?}"
        );
        let lived = at - *asked;
        assert!(
            lived + EARLY_TOLERANCE >= lease.ttl,
            "{lived:?}: too early: {lease:?}"
        );
    }
    // Each restart gives a short lease its full TTL again.
    let granted = lease.renewals[0].0;
    let incarnation = incarnations
        .iter()
        .rfind(|incarnation| incarnation.revision < revision);
    let incarnation = incarnation.expect("the first begins with nothing");
    if granted < incarnation.begun {
        let lived = at - incarnation.begun;
        assert!(
            lived + EARLY_TOLERANCE >= lease.ttl,
            "{lived:?} after a restart: too early: {lease:?}"
        );
    }
}

fn start(data: &Path, incarnations: &mut Vec<Incarnation>) -> (Server, BlockingClient) {
    let begun = Instant::now();
    let server = Server::start_with(data, QUICK_ELECTIONS);

    let client = server.client();
    let revision = all(&client).0;
    incarnations.push(Incarnation { begun, revision });
    (server, client)
}

/// Returns the store's revision, and the number of keys.
fn all(client: &BlockingClient) -> (i64, i64) {
    let all = RangeRequest {
        key: b"\0",
        range_end: b"\0",
        count_only: true,
        ..RangeRequest::default()
    };
    let response = client.range(all).expect("a read");
    (response.header.revision, response.body.count)
}

#[test]
fn leases_that_run_out_between_kills_end_once_and_not_early() {
    let (rounds, seed) = rounds_and_seed();
    let rounds_min = rounds.div_ceil(3);
    let leases_min = 25 * rounds_min as usize;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let mut rng = Rng::new(seed);
    let mut holders: Vec<Holder> = (0..HOLDERS)
        .map(|number| Holder {
            next: number + 1,
            rng: Rng::new(seed ^ (number as u64 + 1)),
            leases: BTreeMap::new(),
        })
        .collect();
    let (mut received, mut incarnations) = (ReceivedEvents::default(), Vec::new());
    // A slow machine needs more rounds for the same number of leases.
    for round in 0.. {
        let leases = holders.iter().flat_map(|holder| holder.leases.values());
        let with_keys = leases.filter(|lease| lease.keys.values().any(Option::is_some));
        if round >= rounds_min && with_keys.count() > leases_min {
            break;
        }
        assert!(round < 200 * rounds_min, "no keys are written");
        let (server, client) = start(&data, &mut incarnations);
        // After the kill, a call ends only at its deadline.
        let client = client.with_deadline(Duration::from_millis(300));

        // Half of the rounds are long enough for leases to expire.
        let longest = if round % 2 == 0 { 1_500 } else { 400 };
        let pause = Duration::from_millis(longest / 2 + rng.below(longest));
        thread::scope(|scope| {
            let mut senders = Vec::new();
            for holder in &mut holders {
                // A holder ends when the channel closes, also if the test fails.
                let (sender, running) = mpsc::channel();
                senders.push(sender);
                let client = client.clone();
                scope.spawn(move || holder.run(&client, &running));
            }
            // The time until the kill is the input.
            let begun = Instant::now();
            received.receive_until(server.address, |_| begun.elapsed() >= pause);
            server.kill();
        });
    }
    // All remaining leases expire now.
    let (server, client) = start(&data, &mut incarnations);
    wait_until("all leases end", || {
        client.leases().expect("a list").body.is_empty()
    });
    let (revision, _) = all(&client);
    received.receive_until(server.address, |received| received.next() > revision);
    assert_eq!(all(&client), (revision, 0));
    let leases = holders
        .into_iter()
        .flat_map(|holder| holder.leases)
        .collect();
    let ended = check(&received, &leases, &incarnations);
    let kills = incarnations.len() - 1;
    println!("{ended} leases with keys ended once and not early, over {kills} kills");
    assert!(ended > leases_min, "only {ended}: the test tests nothing");
}
