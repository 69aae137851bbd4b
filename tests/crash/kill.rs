//! Kills the server under load again and again. After each restart every acknowledged write must be
//! there, nothing may have been invented, and the revision must not have fallen.

use crate::journal::Journal;
use crate::link::{Link, OpenLink as _, Response};
use crate::sandbox::{command_with, start_after};
use crate::server::{Server, flags_of_round, rounds_and_seed};
use quoin::api::{DeleteRangeRequest, Error, PutRequest, Request};
use quoin_state::rng::Rng;
use quoin_testkit::wait_until;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use tempfile::TempDir;

const WRITERS: usize = 4;
const IN_FLIGHT: usize = 16;
const KEYS: u64 = 200;

/// One client: writes to its own keys until its connection breaks.
struct Writer {
    number: usize,
    journal: Journal,
    rng: Rng,
    written: u64,
}

impl Writer {
    fn prefix(&self) -> Vec<u8> {
        format!("w{}/", self.number).into_bytes()
    }

    fn key(&mut self) -> Vec<u8> {
        let number = self.rng.below(KEYS);
        format!("w{}/{number:05}", self.number).into_bytes()
    }

    /// Writes until the server is gone, and counts the acknowledgements.
    fn run(&mut self, address: SocketAddr, acknowledged: &AtomicU64) {
        let Ok(mut link) = Link::open(address) else {
            return;
        };
        let mut open: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
        let mut next = 1;
        loop {
            while open.len() < IN_FLIGHT {
                let key = self.key();
                if self.journal.is_pending(&key) {
                    continue;
                }
                self.write(&mut link, &key, next);
                open.insert(next, key);
                next += 1;
            }
            match link.response() {
                Ok((id, revision, response)) => {
                    let key = open.remove(&id).expect("an answer to a request of ours");
                    match response {
                        Response::Written => {
                            self.journal.acknowledged(&key, revision);
                            acknowledged.fetch_add(1, Ordering::Relaxed);
                        }
                        // The outcome stays unknown until the next check.
                        Response::Refused(Some(Error::Timeout)) => {}
                        Response::Refused(Some(error)) if !error.has_unknown_outcome() => {
                            self.journal.refused(&key);
                        }
                        other => panic!("{other:?}"),
                    }
                }
                Err(_) => return,
            }
        }
    }

    fn write(&mut self, link: &mut Link, key: &[u8], id: u64) {
        self.written += 1;
        if self.rng.below(8) == 0 {
            let delete = DeleteRangeRequest::new(key, b"");
            link.request(&Request::DeleteRange(delete), id);
            self.journal.sent(key, None);
            return;
        }
        // Mostly small values, some that need several pages.
        let padding = match self.rng.below(50) {
            0 => self.rng.below(20_000),
            _ => self.rng.below(300),
        };
        let mut value = format!("{}:{}:", self.number, self.written).into_bytes();
        if self.rng.one_in(2) {
            value.resize(value.len() + padding as usize, b'x');
        } else {
            // Only a value that does not compress takes its whole length in the files.
            value.extend((0..padding).map(|_| self.rng.next_u64() as u8));
        }
        let put = PutRequest::new(key, &value);
        link.request(&Request::Put(put), id);
        self.journal.sent(key, Some(value));
    }
}

/// The server, its data and all writers.
struct CrashTest {
    parent: TempDir,
    dir: PathBuf,
    rng: Rng,
    writers: Vec<Writer>,
}

impl CrashTest {
    fn new(seed: u64) -> CrashTest {
        let parent = tempfile::tempdir().expect("a directory");
        CrashTest {
            dir: parent.path().join("node"),
            parent,
            rng: Rng::new(seed),
            writers: (0..WRITERS)
                .map(|number| Writer {
                    number,
                    journal: Journal::default(),
                    rng: Rng::new(seed ^ (number as u64 + 1)),
                    written: 0,
                })
                .collect(),
        }
    }

    /// Checks the state of a server that has just started, and ends it with `end` while it is under load.
    fn round(&mut self, server: Server, end: impl FnOnce(Server)) {
        self.check(&server);
        let address = server.address;
        let (enough, acknowledged) = (20 + self.rng.below(1_500), &AtomicU64::new(0));
        thread::scope(|scope| {
            for writer in &mut self.writers {
                scope.spawn(move || writer.run(address, acknowledged));
            }
            wait_until("enough writes", || {
                acknowledged.load(Ordering::Relaxed) >= enough
            });
            end(server);
        });
    }

    fn check(&mut self, server: &Server) {
        let mut reader = server.link();
        for writer in &mut self.writers {
            let (pairs, revision) = reader.all(&writer.prefix()).expect("it serves");
            writer.journal.check(&pairs, revision);
        }
    }

    /// Checks a last time; returns the total number of acknowledged writes.
    fn finish(mut self) -> u64 {
        let server = Server::start(&self.dir);
        self.check(&server);
        server.stop();
        let journals = self.writers.iter().map(|writer| &writer.journal);
        journals.map(|journal| journal.acknowledged).sum()
    }
}

#[test]
fn what_was_acknowledged_survives_every_kill() {
    let (rounds, seed) = rounds_and_seed();
    let mut crash_test = CrashTest::new(seed);
    for round in 0..rounds {
        let server = Server::start_with(&crash_test.dir, &flags_of_round(round));
        crash_test.round(server, Server::kill);
    }
    let acknowledged = crash_test.finish();
    println!("{acknowledged} acknowledged writes survived {rounds} kills");
}

/// The ring writes with `RWF_DSYNC` if sysfs says that the device has FUA, and syncs if it says nothing.
#[test]
fn what_was_acknowledged_survives_kills_with_each_method_of_syncing() {
    let (rounds, seed) = rounds_and_seed();
    let mut crash_test = CrashTest::new(seed);
    let device = fs::metadata(crash_test.parent.path())
        .expect("it exists")
        .dev();
    let queue = format!(
        "/sys/dev/block/{}:{}/queue",
        libc::major(device),
        libc::minor(device)
    );
    let unknown = "mount -t tmpfs none /sys/dev/block".to_owned();
    let with_fua = format!("{unknown} && mkdir -p {queue} && echo 1 >{queue}/fua");
    let methods = [
        (&with_fua, "io_uring"),
        (&unknown, "io_uring"),
        (&unknown, "epoll"),
    ];
    for (script, backend) in methods
        .iter()
        .cycle()
        .take(methods.len().max(rounds as usize / 2))
    {
        let Some(server) = start_after(script, &command_with(&crash_test.dir, backend)) else {
            return;
        };
        crash_test.round(server, Server::kill);
    }
    crash_test.finish();
}

#[test]
fn a_stop_under_load_answers_what_it_took_and_loses_nothing() {
    let mut crash_test = CrashTest::new(rounds_and_seed().1);
    for flags in [&[][..], &["--fronts", "2"]] {
        crash_test.round(Server::start_with(&crash_test.dir, flags), Server::stop);
    }
    crash_test.finish();
}
