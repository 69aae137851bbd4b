//! Watches that read nothing while many events are written: how much the server's memory grows, and
//! whether puts get slower. Then the watches continue, and must receive every event.

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quoin_client::{BlockingClient, ClientOptions};
use quoin_protocol::api::CompactRequest;
use quoin_protocol::wire::Reply;

use super::Experiment;
use super::pair::Pair;
use crate::figure::{Figure, Sample};
use crate::load::DataSet;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::os::{Poll, connect_with_small_buffer, enlarge_receive_buffer};
use quoin_bench::report::{format_count, time};
use quoin_bench::watching::{Connection, Layout, ReplyHandler};

pub const STALLED_WATCHES: Experiment = Experiment::alone("stalled-watches", round);

/// The number of watches, each on its own connection.
const WATCHES: usize = 1000;

/// The number of watches that receive the whole history when they continue.
const SEE_ALL: usize = 5;

fn round(setup: &Setup) -> Result<Sample, String> {
    let events = setup.sizes.stalled_events;
    let pair = Pair::start(setup)?;
    let server = &pair.disturbed;
    let mut watches = StalledWatches::open(server.address(), WATCHES)?;
    let (memory, sockets) = memory_with_sockets(server)?;
    let load = format!(
        "growth of RssAnon and of all TCP buffers by {WATCHES} watches, each on a connection, \
         beyond {} KiB of each; {} puts 50x32, and as many on a server without watches, in turns",
        smallest_buffers() >> 10,
        format_count(events as f64)
    );
    let sample = pair.put_in_turns(events, &load)?;
    drop(pair.undisturbed);
    let (memory_after, sockets_after) = memory_with_sockets(server)?;
    eprintln!(
        "RssAnon grew from {} to {} MiB, TCP buffers from {} to {} MiB",
        memory >> 20,
        memory_after >> 20,
        sockets >> 20,
        sockets_after >> 20
    );
    let grown = memory_after.saturating_sub(memory) + sockets_after.saturating_sub(sockets);
    // Some watches receive all events. A compaction ends the others before they have caught up.
    eprintln!("{}", watches.resume(server.address(), events)?);
    let beyond = grown.saturating_sub(WATCHES as u64 * smallest_buffers());
    // The ratio needs a number other than 0.
    Ok(sample.with(Figure::Memory, beyond.max(1) as f64))
}

/// Returns the anonymous memory of a server, and the bytes in the buffers of all TCP sockets of
/// this machine.
fn memory_with_sockets(server: &Server) -> Result<(u64, u64), String> {
    let file = "/proc/net/sockstat";
    let text = fs::read_to_string(file).map_err(|error| format!("{file}: {error}"))?;
    let line = text.lines().find(|line| line.starts_with("TCP:"));
    let pages = line.and_then(|line| line.rsplit_once(" mem ")?.1.parse::<u64>().ok());
    let pages = pages.ok_or_else(|| format!("{file}: no memory of TCP"))?;
    Ok((server.anonymous_bytes()?, pages * 4096))
}

/// Returns the least memory that the kernel uses for a connection, in bytes: the smallest send
/// buffer of one end and the smallest receive buffer of the other.
fn smallest_buffers() -> u64 {
    let least = |name: &str| {
        let text = fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).unwrap_or_default();
        let first = text
            .split_whitespace()
            .next()
            .and_then(|it| it.parse().ok());
        first.unwrap_or(4096)
    };
    least("tcp_wmem") + least("tcp_rmem")
}

/// Watches of all keys that read nothing for now.
struct StalledWatches {
    connections: Vec<StalledWatch>,
}

struct StalledWatch {
    connection: Connection,
    received: Received,
}

/// The changes that a stalled watch has received since it continued.
#[derive(Default)]
struct Received {
    /// The newest revision.
    newest: i64,
    events: u64,
    /// The revision at which to start again, once a compaction has ended the watch.
    compacted: Option<i64>,
}

impl ReplyHandler for Received {
    fn handle(&mut self, _first: u64, reply: &Reply<'_>) -> Result<(), String> {
        match reply {
            Reply::WatchEvents { events, .. } => {
                for event in events.iter() {
                    let revision = event.kv.mod_revision;
                    // Each put is a revision of its own.
                    if self.newest != 0 && revision != self.newest + 1 {
                        return Err(format!(
                            "revision {revision} follows {} on a watch: events are missing",
                            self.newest
                        ));
                    }
                    self.newest = revision;
                    self.events += 1;
                }
                Ok(())
            }
            Reply::WatchCancelled {
                compact_revision, ..
            } if *compact_revision > self.newest => {
                self.compacted = Some(*compact_revision);
                Ok(())
            }
            other => Err(format!("unexpected reply to a watch: {other:?}")),
        }
    }
}

impl StalledWatches {
    /// Opens `count` watches of all keys that the puts write.
    fn open(server: SocketAddr, count: usize) -> Result<StalledWatches, String> {
        let SocketAddr::V4(narrow) = server else {
            return Err("the address of quoin is not an IPv4 address".into());
        };
        quoin_bench::os::raise_open_file_limit();
        let keys = DataSet::SMALL.keys;
        let layout = Layout {
            prefix: String::new(),
            key_size: 24,
            keys,
            keys_per_watch: keys,
            single_key: false,
            previous_values: false,
        };
        let mut connections = Vec::with_capacity(count);
        for number in 0..count {
            let socket = connect_with_small_buffer(narrow)
                .map_err(|error| format!("cannot reach quoin at {server}: {error}"))?;
            let mut connection =
                Connection::begin(socket.into(), server, None, &layout, number as u64, 1)?;
            let mut received = Received::default();
            let limit = Instant::now() + Duration::from_secs(10);
            while connection.created == 0 {
                connection.advance(&mut received)?;
                if Instant::now() > limit {
                    return Err("quoin did not confirm a watch within 10 s".into());
                }
            }
            connections.push(StalledWatch {
                connection,
                received,
            });
        }
        Ok(StalledWatches { connections })
    }

    /// Lets all watches continue, some of them before a compaction. Each must receive `events`
    /// events without a gap, or a gapless beginning followed by a cancellation. Returns a
    /// description of what they received.
    fn resume(&mut self, server: SocketAddr, events: u64) -> Result<String, String> {
        let (some, others) = self.connections.split_at_mut(SEE_ALL);
        let begin = Instant::now();
        read_until(some, |received| {
            received.events == events && received.compacted.is_none()
        })?;
        let took = begin.elapsed();
        let client = BlockingClient::new([server.to_string()], ClientOptions::default());
        let revision = some[0].received.newest;
        client
            .compact(CompactRequest {
                revision,
                physical: false,
            })
            .map_err(|error| format!("the compaction failed: {error}"))?;
        read_until(others, |received| {
            received.events == events || received.compacted.is_some()
        })?;
        let cancelled = others.iter().filter(|one| one.received.compacted.is_some());
        Ok(format!(
            "{SEE_ALL} watches received all {} events in {}; of {} others {} were cancelled by a \
             compaction",
            format_count(events as f64),
            time(took.as_nanos() as u64),
            others.len(),
            cancelled.count()
        ))
    }
}

/// Reads until each watch is done, or until nothing has arrived for a while.
fn read_until(
    watches: &mut [StalledWatch],
    done: impl Fn(&Received) -> bool,
) -> Result<(), String> {
    let mut poll = Poll::new()?;
    for (number, watch) in watches.iter().enumerate() {
        let socket = watch.connection.socket();
        enlarge_receive_buffer(socket)
            .map_err(|error| format!("the receive buffer of a watch: {error}"))?;
        poll.add(socket, number)?;
    }
    let mut limit = Instant::now() + Duration::from_secs(20);
    let mut left = watches.len();
    while left > 0 {
        if Instant::now() > limit {
            let last = watches.iter().find(|one| !done(&one.received));
            let events = last.map_or(0, |one| one.received.events);
            return Err(format!(
                "{left} watches received nothing for 20 s, one of them after {events} events"
            ));
        }
        for &number in poll.wait(Duration::from_millis(50))? {
            let watch = &mut watches[number];
            let was = done(&watch.received);
            watch.connection.advance(&mut watch.received)?;
            left -= usize::from(!was && done(&watch.received));
            limit = Instant::now() + Duration::from_secs(20);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_sockets_is_that_of_the_kernel() {
        // The smallest buffers are pages, not megabytes.
        assert!(
            (4096..1 << 20).contains(&smallest_buffers()),
            "{}",
            smallest_buffers()
        );
    }
}
