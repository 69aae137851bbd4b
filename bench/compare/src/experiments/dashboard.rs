//! Puts while a client makes the requests of the dashboard, and puts without one. The requests are
//! those of the two views that cost most, as if both were open: src/server/dashboard/page/load.js and
//! changes.js.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Experiment;
use super::pair::Pair;
use crate::figure::Sample;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::background::while_running;

pub const DASHBOARD: Experiment = Experiment::alone("dashboard", round);

/// The number of puts on each server.
const WRITES: u64 = 2_000_000;

/// How often the page repeats its requests.
const INTERVAL: Duration = Duration::from_secs(2);

/// The page closes a watch that has sent more events than this within a second.
const EVENTS_MAX: usize = 200;

const ALL_KEYS: &str = r#""key":"AA==","range_end":"AA==""#;

fn round(setup: &Setup) -> Result<Sample, String> {
    let pair = Pair::start(setup)?;
    let load = "puts 50x32 with the requests of the dashboard's load and keys, and as many on a \
            server without them, in turns";
    let (sample, events) = while_running(
        |ended| show(&pair.disturbed, ended),
        || pair.put_in_turns(WRITES, load),
    )?;
    if events == 0 {
        return Err("the page's watch has received no event".into());
    }
    Ok(sample)
}

/// Makes the requests until the end; returns the number of events that the watches have received.
fn show(server: &Server, ended: &AtomicBool) -> Result<usize, String> {
    let mut events = 0;
    while !ended.load(Ordering::Relaxed) {
        let began = Instant::now();
        for page in ["GET /quoin/overview", "GET /metrics", "GET /quoin/prefixes"] {
            server.http_request(page, "")?;
        }
        let count = format!(r#"{{{ALL_KEYS},"count_only":true}}"#);
        server.http_request("POST /v3/kv/range", &count)?;
        events += sample_changes(server).map_err(|error| format!("the watch: {error}"))?;
        std::thread::sleep(INTERVAL.saturating_sub(began.elapsed()));
    }
    Ok(events)
}

/// Watches all keys until there are too many changes, or none for an interval; returns their number.
fn sample_changes(server: &Server) -> io::Result<usize> {
    let mut stream = TcpStream::connect(server.address())?;
    stream.set_read_timeout(Some(INTERVAL))?;
    let body = format!(r#"{{"create_request":{{{ALL_KEYS},"fragment":true}}}}"#);
    let length = body.len();
    write!(
        stream,
        "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
    )?;
    let mut events = 0;
    for line in BufReader::new(stream).lines() {
        match line {
            Ok(line) => events += line.matches("\"kv\"").count(),
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
        if events > EVENTS_MAX {
            break;
        }
    }
    Ok(events)
}
