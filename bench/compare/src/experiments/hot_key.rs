//! A key with ten million versions, such as a counter, against as many writes that are spread over
//! many keys. The writes take most of the time, so all rounds share the two servers, which take turns.

use super::cliffs::failures::{CALL_TIMEOUT, within};
use super::regressions::usage::cpu_time_of;
use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::grpc::{Client, Request, WatchOptions, response, runtime};
use quoin_bench::keys::write_key;
use quoin_bench::options::{Options, Stop, Target, Workload};
use quoin_bench::report::format_count;

/// The experiment. Its figures are those below, and the seconds of a restart.
pub const HOT_KEY: Experiment = Experiment::prepared("hot-key", |setup, _| prepare(setup));

/// The puts that write the history; only the first round has this figure.
pub const PUT: Figure = Figure::CpuTimeOf("put");
/// A get of the key.
pub const GET: Figure = Figure::CpuTimeOf("get");
/// A new watch of the key, until it has received the newest version with the previous one.
pub const WATCH: Figure = Figure::CpuTimeOf("watch");
/// The compaction of the whole history with its purge; only the first round has this figure.
pub const COMPACTION: Figure = Figure::CpuTimeOf("compaction");

const WRITES: u64 = 10_000_000;
/// The keys of the other server. Nearly all their versions are purged, too.
const MANY_KEYS: u64 = 100_000;
/// The length of a counter's value.
const VALUE_BYTES: usize = 8;
const GETS: u64 = 500_000;
const WATCHES: u32 = 2_000;
/// The puts that a restart replays: too few to begin a checkpoint.
const REPLAYED_PUTS: u64 = 100_000;

/// A server, and the keys that its puts choose from. Gets and watches use the first of them.
struct Store {
    server: Server,
    keys: u64,
}

type Measure = fn(&mut Store) -> Result<f64, String>;

/// Measures all rounds, one figure after the other: a restart would disturb the next gets, and the
/// compaction removes the versions.
fn prepare(setup: &Setup) -> Result<Round<'_>, String> {
    let mut hot = Store {
        server: setup.start(Target::Quoin, Mode::Usual)?,
        keys: 1,
    };
    let mut many = Store {
        server: setup.start_second()?,
        keys: MANY_KEYS,
    };
    let [writes, keys] = [WRITES, MANY_KEYS].map(|count| format_count(count as f64));
    let load = format!("one key after {writes} puts to it, and after as many to {keys} keys");
    let mut samples = vec![Sample::of(load); setup.rounds];
    let steps: [(Figure, usize, Measure); 5] = [
        (PUT, 1, Store::write_history),
        (GET, setup.rounds, Store::get),
        (WATCH, setup.rounds, Store::watch),
        (Figure::Seconds, setup.rounds, Store::restart),
        (COMPACTION, 1, Store::compact),
    ];
    for (figure, rounds, measure) in steps {
        for sample in samples.iter_mut().take(rounds) {
            sample.figures.insert(figure, measure(&mut hot)?);
            sample.undisturbed.insert(figure, measure(&mut many)?);
        }
    }
    let mut samples = samples.into_iter();
    Ok(Box::new(move || Ok(samples.next().unwrap_or_default())))
}

impl Store {
    fn puts(&self, total: u64) -> Options {
        let data = DataSet::new(self.keys, VALUE_BYTES);
        Options {
            stop: Stop::Total(total),
            ..self.server.puts(data, 50, 32)
        }
    }

    fn write_history(&mut self) -> Result<f64, String> {
        let cpu_time = cpu_time_of(&self.server, || {
            ours::run(&self.puts(WRITES))?;
            self.server.defragment()
        })?;
        Ok(cpu_time / WRITES as f64)
    }

    fn get(&mut self) -> Result<f64, String> {
        let gets = Options {
            workload: Workload::Get,
            keys: 1,
            ..self.puts(GETS)
        };
        Ok(cpu_time_of(&self.server, || ours::run(&gets))? / GETS as f64)
    }

    /// The watches end with their connection, when this returns.
    fn watch(&mut self) -> Result<f64, String> {
        let mut key = vec![0; self.puts(1).key_size];
        write_key(0, &mut key);
        let runtime = runtime()?;
        let (dialer, address) = self.server.dialer()?;
        let client = Client::open(&runtime, &dialer, address)?;
        // After this put, the watches of both servers have missed exactly one revision.
        let put = Request::put(&key, &[b'1'; VALUE_BYTES], 0);
        let written = runtime.block_on(within(CALL_TIMEOUT, client.call(&put)))?;
        let options = WatchOptions {
            start_revision: response::revision(&written)?,
            prev_kv: true,
            ..WatchOptions::default()
        };
        let watch = Request::watch(&key, b"", options);
        let cpu_time = cpu_time_of(&self.server, || {
            runtime.block_on(within(CALL_TIMEOUT, open_watches(&client, &watch)))
        })?;
        Ok(cpu_time / f64::from(WATCHES))
    }

    /// Kills the server at a fixed distance from its last checkpoint. Under a steady load, that
    /// distance would vary more than all other costs of a restart.
    fn restart(&mut self) -> Result<f64, String> {
        self.server.defragment()?;
        ours::run(&self.puts(REPLAYED_PUTS))?;
        Ok(self.server.kill_and_resume()?.as_secs_f64())
    }

    fn compact(&mut self) -> Result<f64, String> {
        // A restarted server reads its file in the background, which must not count.
        self.server.settle()?;
        cpu_time_of(&self.server, || {
            self.server.compact()?;
            self.server.defragment()
        })
    }
}

/// Opens the watches on one stream, each after the previous one has received its only event.
async fn open_watches(client: &Client, watch: &Request) -> Result<(), String> {
    let mut stream = client.stream(watch).await?;
    for number in 0..WATCHES {
        if number > 0 {
            stream.send(watch);
        }
        stream.receive_created().await?;
        let message = stream.receive().await?;
        let events = response::event_count(&message.ok_or("the server ended the stream")?)?;
        if events != 1 {
            return Err(format!("a watch received {events} events instead of 1"));
        }
    }
    Ok(())
}
