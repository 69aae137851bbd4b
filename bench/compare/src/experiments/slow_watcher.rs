//! Writers beside a client that writes nothing, and watches their keys over a slow link.

use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quoin_protocol::wire::Reply;

use super::{Experiment, watch_lag};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::background::{sleep_until, while_running};
use quoin_bench::options::{Options, Stop, Target};
use quoin_bench::watching::{Connection, Layout, ReplyHandler};

pub const SLOW_WATCHER: Experiment =
    Experiment::alone("watch-slow-link", round).in_group(watch_lag::GROUP);

/// The time for one byte at 100 Mbit/s.
const BYTE_TIME: Duration = Duration::from_nanos(80);
const DATA: DataSet = DataSet::new(10_000, 2_000);

fn round(setup: &Setup) -> Result<Sample, String> {
    let server = setup.start(Target::Quoin, Mode::Usual)?;
    let puts = Options {
        stop: Stop::After(setup.span),
        ..server.puts(DATA, 8, 1)
    };
    let rate = || ours::run(&puts).map(|found| found.rate());
    let address = server.address();
    let before = rate()?;
    let (beside, ()) = while_running(|ended| watch_slowly(address, ended), rate)?;
    let load = "puts 8x1 of 2000 B beside a watch that receives 100 Mbit/s";
    Ok(Sample::of(load).compared(Figure::Rate, beside, before.midpoint(rate()?)))
}

/// Watches all keys, and discards the events at the speed of the link.
fn watch_slowly(server: SocketAddr, ended: &AtomicBool) -> Result<(), String> {
    let failed = |error| format!("the slow watch has failed: {error}");
    let layout = Layout {
        prefix: String::new(),
        key_size: 24,
        keys: DATA.keys,
        keys_per_watch: DATA.keys,
        single_key: false,
        previous_values: false,
    };
    let socket = TcpStream::connect(server).map_err(failed)?;
    let mut watch = Connection::begin(socket.into(), server, None, &layout, 0, 1)?;
    // This sends the request.
    watch.advance(&mut Discard)?;
    let (began, mut received, mut buffer) = (Instant::now(), 0, vec![0; 64 << 10]);
    let mut due = began;
    while !ended.load(Ordering::Relaxed) {
        match watch.socket().read(&mut buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            read => received += read.map_err(failed)?,
        }
        due += BYTE_TIME * buffer.len() as u32;
        sleep_until(due, ended);
    }
    if BYTE_TIME.mul_f64(received as f64) < began.elapsed() / 2 {
        return Err(format!("the slow watch has received only {received} bytes"));
    }
    Ok(())
}

struct Discard;

impl ReplyHandler for Discard {
    fn handle(&mut self, _first: u64, _reply: &Reply<'_>) -> Result<(), String> {
        Ok(())
    }
}
