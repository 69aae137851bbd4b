//! The time and the memory that `quoinctl undo` needs for one delete of many keys.

use serde_json::json;

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::quoinctl;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::options::Target;

pub const MILLION: Experiment =
    Experiment::alone("undo-million", |setup| measure(setup, 1_000_000));

/// Ten times the data.
pub const LARGE: Experiment = Experiment::once("undo-large", |setup| measure(setup, 10_000_000));

/// The prefix of all keys of a data set, which are numbers with leading zeros.
const PREFIX: &str = "0";
/// The range of that prefix in base64.
const START: &str = "MA==";
const END: &str = "MQ==";

fn measure(setup: &Setup, keys: u64) -> Result<Sample, String> {
    let server = setup.start_with(Target::Quoin, Mode::Usual, DataSet::new(keys, 256))?;
    // A delete that outlasts the time limit of its request continues, and later writes wait for
    // it.
    let delete = || server.call("kv/deleterange", &json!({"key": START, "range_end": END}));
    (0..20).fold(delete(), |result, _| result.or_else(|_| delete()))?;
    expect_keys(&server, 0)?;
    let revision = server.revision()?.to_string();
    server.settle()?;
    let mut command = quoinctl::command(setup, &server)?;
    command.args(["undo", PREFIX, "--prefix", "--revision", &revision, "--yes"]);
    let undo = quoinctl::measure(&mut command)?;
    expect_keys(&server, keys)?;
    let load = format!("'quoinctl undo' of one delete of {keys} keys with values of 256 B");
    Ok(Sample::of(load)
        .with(Figure::Seconds, undo.seconds)
        .with(Figure::Memory, undo.memory))
}

/// Fails unless that many keys have the prefix.
fn expect_keys(server: &Server, keys: u64) -> Result<(), String> {
    let request = json!({"key": START, "range_end": END, "count_only": true});
    let response = server.call("kv/range", &request)?;
    // The gateway omits zeros.
    let count = response["count"].as_str().unwrap_or("0");
    if count.parse::<u64>() != Ok(keys) {
        return Err(format!("the store has {count} keys, not {keys}"));
    }
    Ok(())
}
