//! Two quoin servers with the same keys: one gets an additional load, and the other shows the rate
//! of puts without it. The speed of the machine varies over time by more than the difference to be
//! measured. So the servers alternate about every second, and grow equally.

#![forbid(unsafe_code)]

use crate::compare::launch::Mode;
use crate::compare::load::DataSet;
use crate::compare::servers::Server;
use crate::compare::setup::Setup;
use crate::compare::tools::ours;
use crate::options::{Stop, Target};

/// The number of parts into which the puts on each server are divided.
const PARTS: u64 = 10;

/// Two servers.
pub struct Pair {
    /// The server with the additional load.
    pub disturbed: Server,
    /// The other server.
    pub undisturbed: Server,
}

impl Pair {
    /// Starts both servers and writes the same keys to them.
    pub fn start(setup: &Setup) -> Result<Pair, String> {
        Pair::start_in(setup, Mode::Usual)
    }

    /// Starts a pair like [`Pair::start`]; `mode` applies to the server that gets the additional
    /// load.
    pub fn start_in(setup: &Setup, mode: Mode) -> Result<Pair, String> {
        let pair = Pair {
            disturbed: setup.start(Target::Quoin, mode)?,
            undisturbed: setup.start_second()?,
        };
        for server in [&pair.disturbed, &pair.undisturbed] {
            ours::write_data_set(Target::Quoin, server.address(), DataSet::SMALL)?;
            put(server, setup.sizes.stalled_events / 4)?;
        }
        Ok(pair)
    }

    /// Returns the puts per second on each server, with 50 x 32 in flight and `total` puts on each.
    pub fn put_in_turns(&self, total: u64) -> Result<(f64, f64), String> {
        let part = total / PARTS;
        let mut seconds = (0.0, 0.0);
        for number in 0..PARTS {
            let part = match number {
                0 => total - part * (PARTS - 1),
                _ => part,
            };
            seconds.0 += part as f64 / put(&self.disturbed, part)?;
            seconds.1 += part as f64 / put(&self.undisturbed, part)?;
        }
        Ok((total as f64 / seconds.0, total as f64 / seconds.1))
    }
}

/// Returns the puts per second, with 50 x 32 in flight and `total` puts.
fn put(server: &Server, total: u64) -> Result<f64, String> {
    let (dialer, address) = server.dialer()?;
    let mut options = ours::puts(Target::Quoin, address, DataSet::SMALL, (50, 32));
    options.dialer = dialer;
    options.stop = Stop::Total(total);
    ours::run(&options).map(|found| found.rate())
}
