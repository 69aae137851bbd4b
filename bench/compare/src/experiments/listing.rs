//! Listings of many keys, in one response or in the messages of a stream. The same client queries
//! both servers. What counts is how fast it receives everything, and how much the server's memory
//! grows meanwhile.

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::load::{Call, DataSet, Side};
use crate::setup::Setup;
use crate::tools::h2load;

/// The experiment with one response.
pub const LISTING_UNARY: Experiment = Experiment::prepared("listing-unary", |setup, side| {
    prepare(setup, side, Call::List)
})
.in_group("listing");

/// The experiment with a stream.
pub const LISTING_STREAM: Experiment = Experiment::prepared("listing-stream", |setup, side| {
    prepare(setup, side, Call::ListStream)
})
.in_group("listing");

const DATA: DataSet = DataSet::new(100_000, 1024);

fn prepare(setup: &Setup, side: Side, call: Call) -> Result<Round<'_>, String> {
    let program = setup.programs.h2load.as_ref();
    let program = program.ok_or("h2load is missing")?;
    let saved = setup.save(side.target().ok_or("no server to query")?, DATA)?;
    Ok(Box::new(move || {
        let server = saved.start()?;
        let before = server.anonymous_bytes()?;
        let (found, peak) = server.peak_memory(|| {
            // Eight lists, one after the other. With windows of 1 GiB, the server never waits for
            // the client.
            let flags = ["-c", "1", "-m", "1", "-w", "30", "-W", "30", "-n", "8"];
            h2load::run(program, &setup.data, server.address(), call, DATA, &flags)
        })?;
        // At least one page, because the ratio needs a number other than 0.
        let grown = peak.saturating_sub(before).max(4096);
        let load = format!(
            "both: h2load, {} of {} keys of {} B; growth of RssAnon from a fresh start",
            call.name(),
            DATA.keys,
            DATA.value_size
        );
        Ok(Sample::of(load)
            .with_all(found.figures)
            .with(Figure::Memory, grown as f64))
    }))
}
