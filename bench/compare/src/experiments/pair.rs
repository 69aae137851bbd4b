//! Two quoin servers with the same keys: one gets an additional load, and the other shows the rate
//! of puts without it. The speed of the machine varies over time by more than the difference to be
//! measured. So the servers alternate about every second, and grow equally.

use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::login::User;
use quoin_bench::options::{Options, Stop, Target, Workload};

/// The number of parts into which the requests to each server are divided.
const PARTS: u64 = 10;

/// Two servers.
pub struct Pair {
    /// The server with the additional load.
    pub disturbed: Server,
    /// The other server.
    pub undisturbed: Server,
    /// The user of the loads on `disturbed`.
    pub user: Option<User>,
}

impl Pair {
    /// Starts both servers and writes the same keys to them.
    pub fn start(setup: &Setup) -> Result<Pair, String> {
        Pair::start_in(setup, Mode::Usual)
    }

    /// Starts a pair like [`Pair::start`]; `mode` applies to the server that gets the additional
    /// load.
    pub fn start_in(setup: &Setup, mode: Mode) -> Result<Pair, String> {
        Pair::start_beside(setup, mode, setup)
    }

    /// Like [`Pair::start_in`], with `other` for the other server.
    pub fn start_beside(setup: &Setup, mode: Mode, other: &Setup) -> Result<Pair, String> {
        let pair = Pair {
            disturbed: setup.start(Target::Quoin, mode)?,
            undisturbed: other.start_second()?,
            user: None,
        };
        for server in [&pair.disturbed, &pair.undisturbed] {
            ours::write_data_set(Target::Quoin, server.address(), DataSet::SMALL)?;
            let puts = requests(server, Workload::Put)?;
            rate(&puts, setup.sizes.stalled_events / 4)?;
        }
        Ok(pair)
    }

    /// Returns the puts per second on each server, with `total` puts on each. `load` describes the
    /// sample.
    pub fn put_in_turns(&self, total: u64, load: &str) -> Result<Sample, String> {
        self.load_in_turns(Workload::Put, total, load)
    }

    /// Like [`Pair::put_in_turns`], for any requests.
    pub fn load_in_turns(
        &self,
        workload: Workload,
        total: u64,
        load: &str,
    ) -> Result<Sample, String> {
        self.load_with_pauses(workload, total, load, || Ok(()))
    }

    /// Like [`Pair::load_in_turns`], but calls `pause` after each turn of the server with the
    /// additional load. Its time does not count.
    pub fn load_with_pauses(
        &self,
        workload: Workload,
        total: u64,
        load: &str,
        pause: impl Fn() -> Result<(), String>,
    ) -> Result<Sample, String> {
        let mut disturbed = requests(&self.disturbed, workload)?;
        let undisturbed = requests(&self.undisturbed, workload)?;
        if let Some(user) = &self.user {
            disturbed.dialer.set_user(user.clone());
        }
        let part = total / PARTS;
        let mut seconds = (0.0, 0.0);
        for number in 0..PARTS {
            let part = match number {
                0 => total - part * (PARTS - 1),
                _ => part,
            };
            seconds.0 += part as f64 / rate(&disturbed, part)?;
            pause()?;
            seconds.1 += part as f64 / rate(&undisturbed, part)?;
        }
        let total = total as f64;
        Ok(Sample::of(load).compared(Figure::Rate, total / seconds.0, total / seconds.1))
    }
}

/// Returns a load with 50 x 32 requests in flight, over TLS if the server has it.
fn requests(server: &Server, workload: Workload) -> Result<Options, String> {
    let (dialer, address) = server.dialer()?;
    Ok(Options {
        workload,
        dialer,
        ..ours::puts(Target::Quoin, address, DataSet::SMALL, 50, 32)
    })
}

/// Sends `total` requests; returns the requests per second.
fn rate(requests: &Options, total: u64) -> Result<f64, String> {
    let mut options = requests.clone();
    options.stop = Stop::Total(total);
    ours::run(&options).map(|found| found.rate())
}
