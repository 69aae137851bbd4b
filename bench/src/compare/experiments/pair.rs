//! Two quoin servers with the same keys: one gets an additional load, and the other shows the rate
//! of puts without it. The speed of the machine varies over time by more than the difference to be
//! measured. So the servers alternate about every second, and grow equally.

use std::net::SocketAddr;

use crate::compare::launch::Mode;
use crate::compare::load::DataSet;
use crate::compare::servers::Server;
use crate::compare::setup::Setup;
use crate::compare::tools::ours;
use crate::dialer::Dialer;
use crate::login::User;
use crate::options::{Options, Stop, Target, Workload};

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
        let pair = Pair {
            disturbed: setup.start(Target::Quoin, mode)?,
            undisturbed: setup.start_second()?,
            user: None,
        };
        for server in [&pair.disturbed, &pair.undisturbed] {
            ours::write_data_set(Target::Quoin, server.address(), DataSet::SMALL)?;
            load(
                &server.dialer()?,
                Workload::Put,
                setup.sizes.stalled_events / 4,
            )?;
        }
        Ok(pair)
    }

    /// Returns the puts per second on each server, with 50 x 32 in flight and `total` puts on each.
    pub fn put_in_turns(&self, total: u64) -> Result<(f64, f64), String> {
        self.load_in_turns(Workload::Put, total)
    }

    /// Like [`Pair::put_in_turns`], for any requests.
    pub fn load_in_turns(&self, workload: Workload, total: u64) -> Result<(f64, f64), String> {
        let (mut disturbed, undisturbed) = (self.disturbed.dialer()?, self.undisturbed.dialer()?);
        if let Some(user) = &self.user {
            disturbed.0.set_user(user.clone());
        }
        let part = total / PARTS;
        let mut seconds = (0.0, 0.0);
        for number in 0..PARTS {
            let part = match number {
                0 => total - part * (PARTS - 1),
                _ => part,
            };
            seconds.0 += part as f64 / load(&disturbed, workload, part)?;
            seconds.1 += part as f64 / load(&undisturbed, workload, part)?;
        }
        Ok((total as f64 / seconds.0, total as f64 / seconds.1))
    }
}

/// Returns the requests per second, with 50 x 32 in flight and `total` requests.
fn load(
    (dialer, address): &(Dialer, SocketAddr),
    workload: Workload,
    total: u64,
) -> Result<f64, String> {
    let options = Options {
        workload,
        dialer: dialer.clone(),
        stop: Stop::Total(total),
        ..ours::puts(Target::Quoin, *address, DataSet::SMALL, (50, 32))
    };
    ours::run(&options).map(|found| found.rate())
}
